//! Finds the credentials, the region and the server where Amazon's tools do: in the variables `AWS_*`, and then
//! in the files `~/.aws/credentials` and `~/.aws/config`. object_store knows the variables, and the roles of
//! pods, containers and machines.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use drey_tls::{CertificateFiles, ForeignTls};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};

use super::connector::{self, Connector};

/// The variables that object_store gets, without `AWS_`.
pub(super) const VARIABLES: [&str; 17] = [
    "access_key_id",
    "secret_access_key",
    "session_token",
    "region",
    "web_identity_token_file",
    "role_arn",
    "role_session_name",
    "endpoint_url_sts",
    "container_credentials_relative_uri",
    "container_credentials_full_uri",
    "container_authorization_token_file",
    "server_side_encryption",
    "sse_kms_key_id",
    "checksum_algorithm",
    "disable_bulk_delete",
    "virtual_hosted_style_request",
    "request_payer",
];
/// The variables that name another server than Amazon's. Other tools use the last two.
const ENDPOINT_VARIABLES: [&str; 4] = ["endpoint_url_s3", "endpoint_url", "s3_endpoint", "endpoint"];
/// With one of these, object_store does not ask the machine's metadata address for credentials.
const SOURCES: [&[&str]; 4] = [
    &["access_key_id"],
    &["web_identity_token_file", "role_arn"],
    &["container_credentials_relative_uri"],
    &["container_credentials_full_uri", "container_authorization_token_file"],
];
/// What a profile can have that needs other programs or requests.
const UNSUPPORTED: [&str; 4] = ["credential_process", "role_arn", "sso_session", "sso_start_url"];

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

type Values = BTreeMap<String, String>;

/// It has secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub values: Values,
    pub endpoint: Option<String>,
    tls: ForeignTls,
}

impl Settings {
    pub(super) fn read(variable: &dyn Fn(&str) -> Option<String>) -> Result<Settings, String> {
        let aws = |name: &str| variable(&format!("AWS_{}", name.to_uppercase())).filter(|value| !value.is_empty());
        let chosen = aws("profile").or_else(|| aws("default_profile"));
        let name = chosen.clone().unwrap_or_else(|| "default".to_owned());
        let in_home = |file| variable("HOME").map(|home| format!("{home}/.aws/{file}"));
        let config = |section: &str| read_section(aws("config_file"), in_home("config"), section);
        let mut profile = if name == "default" { config(&name)? } else { Values::new() };
        profile.extend(config(&format!("profile {name}"))?);
        profile.extend(read_section(aws("shared_credentials_file"), in_home("credentials"), &name)?);

        let mut values: Values = VARIABLES.iter().filter_map(|name| Some(((*name).to_owned(), aws(name)?))).collect();
        if !values.contains_key("access_key_id") {
            for name in ["access_key_id", "secret_access_key", "session_token"] {
                values.remove(name);
                values.extend(profile.get(&format!("aws_{name}")).map(|value| (name.to_owned(), value.clone())));
            }
        }
        let region = aws("region").or_else(|| aws("default_region")).or_else(|| profile.remove("region"));
        values.extend(region.map(|region| ("region".to_owned(), region)));
        // A header cannot have other characters, and object_store panics at them.
        if let Some((name, _)) = values.iter().find(|(_, value)| value.chars().any(char::is_control)) {
            return Err(format!("AWS_{} has a line break or another control character", name.to_uppercase()));
        }
        if values.contains_key("access_key_id") && !values.contains_key("secret_access_key") {
            return Err("there is an AWS_ACCESS_KEY_ID, but no AWS_SECRET_ACCESS_KEY".to_owned());
        }
        if !SOURCES.iter().any(|names| names.iter().all(|name| values.contains_key(*name))) {
            if let Some(setting) = UNSUPPORTED.iter().find(|setting| profile.contains_key(**setting)) {
                return Err(format!(
                    "drey cannot use {setting} of the profile {name}: `aws configure export-credentials --format env` \
                     prints variables that it can"
                ));
            }
            let is_disabled = aws("ec2_metadata_disabled").is_some_and(|value| value.eq_ignore_ascii_case("true"));
            if is_disabled || chosen.is_some() {
                return Err(super::errors::NO_CREDENTIALS.to_owned());
            }
        }
        let mut endpoint = ENDPOINT_VARIABLES.into_iter().find_map(aws);
        if let (None, Some(services)) = (&endpoint, profile.get("services")) {
            let mut section = config(&format!("services {services}"))?;
            if section.is_empty() {
                return Err(format!("the profile {name} names the services {services}, which are not configured"));
            }
            endpoint = section.remove("s3.endpoint_url");
        }
        let endpoint =
            endpoint.or_else(|| profile.remove("s3.endpoint_url")).or_else(|| profile.remove("endpoint_url"));
        let is_plain = |url: reqwest::Url| {
            matches!(url.scheme(), "http" | "https") && !url.authority().contains('@') && url.query().is_none()
        };
        if endpoint.as_ref().is_some_and(|url| url.contains(char::is_whitespace) || !url.parse().is_ok_and(is_plain)) {
            return Err(
                "AWS_ENDPOINT_URL, AWS_ENDPOINT or endpoint_url must look like https://HOST or http://HOST:PORT"
                    .to_owned(),
            );
        }
        let ca = aws("ca_bundle").or_else(|| profile.remove("ca_bundle")).map(Into::into);
        let options = connector::VARIABLES;
        let tls = ForeignTls {
            files: CertificateFiles { ca, ..CertificateFiles::default() },
            server_name: variable(options.server_name).filter(|value| !value.is_empty()),
            fingerprints: variable(options.fingerprint).filter(|value| !value.is_empty()),
            options,
        };
        Ok(Settings { values, endpoint, tls })
    }

    pub(super) fn connect(&self, bucket: &str) -> Result<AmazonS3, String> {
        let is_http = self.endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        let options =
            ClientOptions::new().with_allow_http(is_http).with_connect_timeout(CONNECT_TIMEOUT).with_timeout_disabled();
        // Callers try again anyway, and should say soon why they wait.
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(1), ..BackoffConfig::default() };
        let retry = RetryConfig { backoff, max_retries: 5, retry_timeout: Duration::from_secs(10) };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_client_options(options)
            .with_retry(retry)
            .with_http_connector(Connector::new(&self.tls)?);
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.trim_end_matches('/'));
        }
        for (name, value) in &self.values {
            let key = format!("aws_{name}").parse().map_err(|_| format!("the client of S3 has no setting {name}"))?;
            builder = builder.with_config(key, value);
        }
        builder.build().map_err(|error| format!("cannot make a client of S3: {error}"))
    }
}

/// Reads a section of a file that a variable has named, or else of the usual one, if that is there. A setting
/// that is indented below `s3 =` gets a name such as `s3.endpoint_url`.
fn read_section(named: Option<String>, usual: Option<String>, section: &str) -> Result<Values, String> {
    let is_named = named.is_some();
    let Some(path) = named.or(usual) else { return Ok(Values::new()) };
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if !is_named || error.kind() == ErrorKind::NotFound => return Ok(Values::new()),
        Err(error) => return Err(format!("cannot read {path}: {error}")),
    };
    let mut values = Values::new();
    let mut is_inside = false;
    // The last setting without a value, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    for line in text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().starts_with(['#', ';'])) {
        let indentation = line.len() - line.trim_start().len();
        if let Some((name, _)) = line.trim().strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_inside = name.split_whitespace().eq(section.split_whitespace());
            parent = None;
        } else if is_inside && let Some((name, value)) = line.split_once('=') {
            let mut name = name.trim().to_lowercase();
            match &parent {
                Some((parent, outer)) if indentation > *outer => name = format!("{parent}.{name}"),
                _ => parent = value.trim().is_empty().then(|| (name.clone(), indentation)),
            }
            values.insert(name, value.trim().to_owned());
        }
    }
    values.retain(|_, value| !value.is_empty());
    Ok(values)
}
