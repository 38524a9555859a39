//! `drey issuer`: identity providers, whose JSON Web Tokens serve as tokens and passwords.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use drey_client::proto::{ClaimRule, Issuer, NewClaimRule, SetIssuerRequest};
use serde_json::json;

use super::failed;
use super::homes::{self, HomeArgs, HomeLine};
use crate::output::printable;
use crate::{Context, Exit, Failure};

const CA_FILE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Subcommand)]
pub enum IssuerCommand {
    /// Accept the tokens of an identity provider, such as the service accounts of Kubernetes
    ///
    /// Its tokens have no rights until `drey issuer allow` gives them some.
    #[command(mut_arg("url", |url| url.required(true)), mut_arg("audience", |audience| audience.required(true)))]
    Create(Settings),
    /// Change the settings of an issuer
    #[command(group = ArgGroup::new("change").args(SETTINGS).required(true).multiple(true))]
    Update(Settings),
    /// Give roles and a home to the tokens that have certain claims
    Allow(AllowArgs),
    /// Remove the rule with exactly these claims, also for open connections
    Disallow(RuleName),
    /// List the issuers with their rules
    Ls,
    /// Refuse the tokens of an issuer, at once, on open connections, too
    Rm {
        /// Name of the issuer
        name: String,
    },
}

const SETTINGS: [&str; 6] = ["url", "audience", "name_claim", "keys_url", "keys_file", "ca_file"];

#[derive(Debug, Args)]
pub struct Settings {
    /// Name of the issuer, which begins the names of its users in logs
    name: String,
    /// The claim `iss` of its tokens, below which its discovery document is
    #[arg(long)]
    url: Option<String>,
    /// What the claim `aud` must name, such as drey
    #[arg(long)]
    audience: Option<String>,
    /// The claim that names the holder of a token, if it is not `sub`
    #[arg(long, value_name = "CLAIM")]
    name_claim: Option<String>,
    /// Address of its discovery document or its key set, if that is not below --url
    #[arg(long, value_name = "URL")]
    keys_url: Option<String>,
    /// File on the nodes with its JSON Web Key Set, which they read again when it changes
    #[arg(long, value_name = "FILE", conflicts_with_all = ["keys_url", "ca_file"])]
    keys_file: Option<PathBuf>,
    /// File with the certificate authority of its server, if the nodes' system does not know that
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct RuleName {
    /// Name of the issuer
    name: String,
    /// A claim that a token must have, such as `sub=system:serviceaccount:shop:*`; can be given several times
    ///
    /// The value can end with *. A list matches if one of its items does. A claim that begins with a slash is a JSON
    /// pointer, such as `/kubernetes.io/namespace=shop`.
    #[arg(long = "claim", value_name = "CLAIM=VALUE", required = true)]
    claims: Vec<String>,
}

#[derive(Debug, Args)]
pub struct AllowArgs {
    #[command(flatten)]
    rule: RuleName,
    /// A role that such a token has; can be given several times
    #[arg(long = "role", value_name = "ROLE", required_unless_present = "admin")]
    roles: Vec<String>,
    /// Allow such a token everything
    #[arg(long)]
    admin: bool,
    #[command(flatten)]
    home: HomeArgs,
}

impl Settings {
    fn request(self, create: bool) -> Result<SetIssuerRequest, Failure> {
        let Settings { name, url, audience, name_claim, keys_url, keys_file, ca_file } = self;
        let unusable = |path: &Path, why: String| {
            Failure::usage(&format!("cannot use {}", path.display()), &why, "drey issuer create --help")
        };
        let read = |path| drey_text::read_file(path, CA_FILE_BYTES_MAX).map_err(|it| unusable(path, it.to_string()));
        let absolute = |path| std::path::absolute(path).map_err(|error| unusable(path, error.to_string()));
        let keys_file = keys_file.as_deref().map(absolute).transpose()?;
        Ok(SetIssuerRequest {
            name,
            create,
            url,
            audience,
            name_claim,
            keys_url,
            keys_file: keys_file.map(|path| path.to_string_lossy().into_owned()),
            authorities: ca_file.as_deref().map(read).transpose()?,
            ..SetIssuerRequest::default()
        })
    }
}

impl IssuerCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let request = match self {
            IssuerCommand::Create(settings) => settings.request(true)?,
            IssuerCommand::Update(settings) => settings.request(false)?,
            IssuerCommand::Allow(AllowArgs { rule: RuleName { name, claims }, roles, admin, home }) => {
                let rule = NewClaimRule { claims, roles, admin, home: home.home, redis_home: home.redis_home };
                SetIssuerRequest { name, allow: Some(rule), ..SetIssuerRequest::default() }
            }
            IssuerCommand::Disallow(RuleName { name, claims }) => {
                SetIssuerRequest { name, disallow: claims, ..SetIssuerRequest::default() }
            }
            IssuerCommand::Ls => {
                let issuers = context.client.list_issuers().await;
                let issuers = issuers.map_err(|error| failed(context, "issuer", "cannot list the issuers", &error))?;
                return print_all(context, &issuers);
            }
            IssuerCommand::Rm { name } => return remove(context, &name).await,
        };
        let what = if request.create { "cannot create the issuer" } else { "cannot change the issuer" };
        let issuer =
            context.client.set_issuer(request).await.map_err(|error| failed(context, "issuer", what, &error))?;
        print_all(context, &[issuer])
    }
}

fn print_all(context: &mut Context, issuers: &[Issuer]) -> Result<(), Failure> {
    if context.output.is_json() {
        return Ok(issuers.iter().try_for_each(|issuer| context.output.json(&json_of(issuer)))?);
    }
    if issuers.is_empty() {
        return Ok(context.output.line("no issuers")?);
    }
    issuers.iter().try_for_each(|issuer| print(context, issuer))
}

fn json_of(issuer: &Issuer) -> serde_json::Value {
    let Issuer { name, url, audience, name_claim, key_source, key_ids, rules, failure } = issuer;
    let rule = |ClaimRule { claims, roles, admin, home }: &ClaimRule| json!({ "claims": claims, "roles": roles, "admin": admin, "home": home.as_ref().map(HomeLine::from) });
    json!({
        "name": name, "url": url, "audience": audience, "name_claim": name_claim, "key_source": key_source,
        "key_ids": key_ids, "rules": rules.iter().map(rule).collect::<Vec<_>>(), "failure": failure,
    })
}

fn print(context: &mut Context, issuer: &Issuer) -> Result<(), Failure> {
    let Issuer { name, url, audience, key_source, key_ids, rules, failure, .. } = issuer;
    let keys = drey_service::text::numbers::format_quantity(key_ids.len() as u64, "key");
    let summary = format!("issuer {name}: {url}, for the audience {audience}, with {keys} from {key_source}");
    context.output.line(&printable(summary.as_bytes()))?;
    if let Some(failure) = failure {
        context.output.line(&format!("  the known keys stay in use: {}", printable(failure.as_bytes())))?;
    }
    if rules.is_empty() {
        let command = context.suggest(&format!("issuer allow {name} --claim sub=SUBJECT --role ROLE"));
        return Ok(context.output.line(&format!("  its tokens have no rights yet: {command}"))?);
    }
    let row = |rule: &ClaimRule| {
        let roles: Vec<String> = rule.roles.iter().map(|role| format!("role {role}")).collect();
        let allows = match (rule.admin, roles.is_empty()) {
            (true, _) => "everything".to_owned(),
            (false, true) => "status and metrics".to_owned(),
            (false, false) => roles.join(", "),
        };
        vec![printable(rule.claims.join(" ").as_bytes()), homes::cell(rule.home.as_ref()), allows]
    };
    Ok(context.output.table(&["CLAIMS", "HOME", "ALLOWS"], &[], rules.iter().map(row).collect())?)
}

async fn remove(context: &mut Context, name: &str) -> Result<(), Failure> {
    let what = format!("cannot delete the issuer {name}");
    if !context.client.delete_issuer(name).await.map_err(|error| failed(context, "issuer", &what, &error))? {
        return Err(Failure::new(Exit::NotFound, what, "there is none", context.suggest("issuer ls")));
    }
    if context.output.is_json() {
        return Ok(context.output.json(&json!({ "name": name }))?);
    }
    Ok(context.output.line(&format!("deleted the issuer {name}"))?)
}
