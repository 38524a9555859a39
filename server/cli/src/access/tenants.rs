//! `drey tenant create`: a bucket with a bound quota, and an identity that has it as its home.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use drey_client::proto::{CreateBucketRequest, CreateTokenRequest, UpdateBucketRequest};
use drey_client::{Code, Credentials, Error};
use drey_core::name::BucketName;
use drey_service::text::numbers::format_bytes;
use drey_service::text::size;
use serde::Serialize;

use super::tokens::read_password;
use crate::output::shell_word;
use crate::{Context, Exit, Failure};

#[derive(Debug, Subcommand)]
pub enum TenantCommand {
    /// Create a team's bucket, quota and token, and print the settings of its clients
    ///
    /// The team administers its bucket, but cannot change the quota. `drey token` and `drey update` change a tenant later.
    Create(CreateArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of both its bucket and its identity
    name: String,
    /// Maximum size of its keys and values, such as 10GiB
    #[arg(long, value_name = "BYTES", value_parser = size::parse, visible_alias = "quota")]
    max_bytes: u64,
    /// Give its Redis clients a second bucket with the same quota
    ///
    /// A team needs that if it uses etcd or Consul, and also the lists, hashes, sets or streams of Redis.
    #[arg(long, value_name = "BUCKET")]
    redis_bucket: Option<String>,
    /// Also accept NAME with the password in this file; - means stdin
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// The new tenant. The settings are the variables that the usual tools of each store read.
#[derive(Serialize)]
struct Tenant<'a> {
    name: &'a str,
    bucket: &'a str,
    redis_bucket: &'a str,
    max_bytes: u64,
    token: &'a str,
    settings: Settings,
}

#[derive(Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
struct Settings {
    drey_server: String,
    etcdctl_endpoints: String,
    etcdctl_user: String,
    redis_url: String,
    consul_http_addr: String,
    consul_http_token: String,
}

impl TenantCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let TenantCommand::Create(CreateArgs { name, max_bytes, redis_bucket, password_file }) = self;
        let what = format!("cannot create the tenant {name}");
        let failed = |error: Error| {
            Failure::of_call(&what, &error, |code| match code {
                Code::InvalidArgument => "drey tenant create --help".to_owned(),
                code => context.suggest_for(code),
            })
        };
        let password = password_file.as_deref().map(read_password).transpose()?;
        let redis_bucket = redis_bucket.unwrap_or_else(|| name.clone());
        let mut buckets = vec![name.as_str(), redis_bucket.as_str()];
        buckets.dedup();
        check(context, &what, &buckets, max_bytes).await?;
        let endpoints = context.client.status().await.map_err(failed)?.members;
        for bucket in &buckets {
            create_bucket(context, bucket, max_bytes).await.map_err(failed)?;
        }
        let request = CreateTokenRequest {
            name: name.clone(),
            grants: buckets.iter().map(|bucket| format!("{bucket}:admin")).collect(),
            password,
            home: Some(name.clone()),
            redis_home: Some(redis_bucket.clone()),
            ..CreateTokenRequest::default()
        };
        let token = &context.client.create_token(request).await.map_err(failed)?.unwrap_or_default();
        let addresses: Vec<String> = endpoints.into_iter().map(|member| member.address).collect();
        let has_tls = matches!(context.login.credentials, Some(Credentials::Certificates(_)));
        let settings = Settings::new(&name, token, &addresses, has_tls);
        print(context, &Tenant { name: &name, bucket: &name, redis_bucket: &redis_bucket, max_bytes, token, settings })
    }
}

/// Refuses what would fail halfway, or give the team a bucket of others. An earlier attempt that has failed leaves empty
/// buckets with the same quota, which this one takes over.
async fn check(context: &Context, what: &str, buckets: &[&str], max_bytes: u64) -> Result<(), Failure> {
    let failed = |error: Error| Failure::of_call(what, &error, |code| context.suggest_for(code));
    let refused = |why: String, next: &str| Failure::new(Exit::Refused, what, why, context.suggest(next));
    let name = buckets[0];
    for bucket in buckets {
        match BucketName::new((*bucket).to_owned()) {
            Ok(bucket)
                if bucket == BucketName::DEFAULT || crate::habits::homes::all().contains(&bucket.to_string()) =>
            {
                let why = format!("bucket `{bucket}` is shared by all clients without a home");
                return Err(Failure::usage(what, &why, "another name"));
            }
            Ok(_) => {}
            Err(error) => return Err(Failure::usage(what, &error.to_string(), "another name")),
        }
    }
    if max_bytes == 0 {
        return Err(Failure::usage(what, "the quota is 0 bytes", "--max-bytes 1GiB"));
    }
    let access = context.client.list_access().await.map_err(failed)?;
    if access.tokens.is_empty() || access.is_pending {
        return Err(refused("the cluster has no administrator yet".to_owned(), "token create admin --admin"));
    }
    if access.tokens.iter().any(|token| token.name == name) {
        return Err(refused(format!("the identity {name} exists already"), "token ls"));
    }
    for bucket in buckets {
        let is_home = |home: &drey_client::proto::Home| home.etcd == *bucket || home.redis.as_deref() == Some(bucket);
        let has_residents = access.tokens.iter().flat_map(|token| &token.home).any(is_home);
        let existing = context.client.list_buckets(bucket).await.map_err(failed)?;
        let is_in_use = existing
            .iter()
            .filter(|it| it.name == *bucket)
            .any(|it| it.keys_estimate > 0 || it.history.is_some() || it.max_bytes != Some(max_bytes));
        if is_in_use || has_residents {
            let next = format!("token create {name} --grant {bucket}:admin --home {bucket} --redis-home");
            return Err(refused(format!("bucket `{bucket}` is in use"), &next));
        }
    }
    Ok(())
}

async fn create_bucket(context: &Context, name: &str, max_bytes: u64) -> Result<(), Error> {
    let name = name.to_owned();
    let max_bytes = Some(max_bytes);
    let request = CreateBucketRequest { name: name.clone(), max_bytes, if_not_exists: true, ..Default::default() };
    context.client.create_bucket_with(request).await?;
    let request = UpdateBucketRequest { name, binds_quota: Some(true), ..UpdateBucketRequest::default() };
    context.client.update_bucket(request).await.map(drop)
}

impl Settings {
    fn new(name: &str, token: &str, addresses: &[String], has_tls: bool) -> Settings {
        let (http, redis) = if has_tls { ("https", "rediss") } else { ("http", "redis") };
        let first = addresses.first().map_or("", String::as_str);
        let urls: Vec<String> = addresses.iter().map(|address| format!("{http}://{address}")).collect();
        // The name of a bucket has no character that a URL would have to escape.
        Settings {
            drey_server: addresses.join(","),
            etcdctl_endpoints: urls.join(","),
            etcdctl_user: format!("{name}:{token}"),
            redis_url: format!("{redis}://{name}:{token}@{first}/0"),
            consul_http_addr: format!("{http}://{first}"),
            consul_http_token: token.to_owned(),
        }
    }
}

/// The text is a file that a shell can read with `source`.
fn print(context: &mut Context, tenant: &Tenant<'_>) -> Result<(), Failure> {
    context.output.make_private();
    if context.output.is_json_explicit() {
        return Ok(context.output.json(tenant)?);
    }
    let Tenant { name, bucket, redis_bucket, max_bytes, token, settings } = tenant;
    let buckets = match bucket == redis_bucket {
        true => format!("bucket `{bucket}`"),
        false => format!("buckets `{bucket}` and `{redis_bucket}`, each"),
    };
    let export = |variable: &str, value: &str| format!("export {variable}={}", shell_word(value.as_bytes(), "VALUE"));
    let lines = [
        format!("# The tenant {name} has the {buckets} with a quota of {}.", format_bytes(*max_bytes)),
        "# Its token cannot be shown again.".to_owned(),
        "# With a private CA, also set DREY_TLS_CA, ETCDCTL_CACERT and CONSUL_CACERT to its file.".to_owned(),
        "# If the nodes require client certificates, also set DREY_TLS_CERT and DREY_TLS_KEY, ETCDCTL_CERT and"
            .to_owned(),
        "# ETCDCTL_KEY, and CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY.".to_owned(),
        export("DREY_SERVER", &settings.drey_server),
        export("DREY_TOKEN", token),
        "# etcd".to_owned(),
        export("ETCDCTL_ENDPOINTS", &settings.etcdctl_endpoints),
        export("ETCDCTL_USER", &settings.etcdctl_user),
        "# Redis".to_owned(),
        export("REDIS_URL", &settings.redis_url),
        "# Consul".to_owned(),
        export("CONSUL_HTTP_ADDR", &settings.consul_http_addr),
        export("CONSUL_HTTP_TOKEN", &settings.consul_http_token),
    ];
    Ok(lines.iter().try_for_each(|line| context.output.line(line))?)
}
