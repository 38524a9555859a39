//! The subcommands of `drey token` that change an identity.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use drey_client::proto::{RevokeCertificateRequest, RotateTokenRequest, UpdateTokenRequest};
use drey_service::text::duration;
use drey_tls::serial_and_name_in;
use serde_json::json;

use super::failed;
use super::tokens::{print_all, print_new, read_password};
use crate::buckets::update::parse_ttl_or_none;
use crate::{Context, Failure};

#[derive(Debug, Subcommand)]
pub enum TokenChange {
    /// Change what an identity may do, also on its open connections
    Update(ChangeArgs),
    /// Give an identity a new token or password, and print the token
    ///
    /// The former ones keep working. Once `drey token ls` shows that nobody uses them, end them with --finish.
    Rotate(RotateArgs),
    /// Refuse one client certificate; others with the same name keep their rights
    RevokeCertificate(CertificateArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct ChangeArgs {
    /// Name of the identity
    name: String,
    /// A further grant, as for `drey token create`; can be given several times
    #[arg(long, group = "change")]
    grant: Vec<String>,
    /// A grant that it loses; can be given several times
    #[arg(long, value_name = "GRANT", group = "change")]
    remove_grant: Vec<String>,
    /// A further role; can be given several times
    #[arg(long, group = "change")]
    role: Vec<String>,
    /// A role that it loses; can be given several times
    #[arg(long, value_name = "ROLE", group = "change")]
    remove_role: Vec<String>,
    /// Make it an administrator
    #[arg(long, group = "change")]
    admin: bool,
    /// Leave it only its grants and roles
    #[arg(long, group = "change", conflicts_with = "admin")]
    no_admin: bool,
    /// Refuse it, but keep its secrets and grants
    #[arg(long, group = "change")]
    disable: bool,
    /// Accept it again
    #[arg(long, group = "change", conflicts_with = "disable")]
    enable: bool,
    /// Refuse it this long from now, such as 90d, or `never`
    #[arg(long, value_name = "TIME", value_parser = parse_ttl_or_none, group = "change")]
    expires: Option<u64>,
    /// Move its clients of etcd and Consul to this bucket; its keys stay where they are
    #[arg(long, value_name = "BUCKET", group = "change")]
    home: Option<String>,
    /// Make the home, or this bucket, its only Redis database; `default` gives it the shared ones
    #[arg(long, value_name = "BUCKET", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(group = "change")]
    redis_home: Option<String>,
}

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Name of the identity
    name: String,
    /// Take the new password from this file; - means stdin
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// End the former secrets after this time, such as 1h
    #[arg(long, value_name = "TIME", value_parser = duration::parse_ttl_ms)]
    grace: Option<u64>,
    /// Add no secret, and end all but the newest
    #[arg(long, conflicts_with_all = ["password_file", "grace"])]
    finish: bool,
}

#[derive(Debug, Args)]
pub struct CertificateArgs {
    /// The certificate, in PEM
    #[arg(required_unless_present = "serial", conflicts_with_all = ["serial", "name"])]
    file: Option<PathBuf>,
    /// Its serial number, if the file is lost
    #[arg(long, value_name = "HEX", requires = "name")]
    serial: Option<String>,
    /// Its common name, with --serial
    #[arg(long)]
    name: Option<String>,
    /// Accept it again
    #[arg(long)]
    undo: bool,
}

impl TokenChange {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            TokenChange::Update(args) => update(context, args).await,
            TokenChange::Rotate(args) => rotate(context, args).await,
            TokenChange::RevokeCertificate(args) => revoke_certificate(context, args).await,
        }
    }
}

async fn update(context: &mut Context, args: ChangeArgs) -> Result<(), Failure> {
    let what = format!("cannot change {}", args.name);
    let request = UpdateTokenRequest {
        name: args.name,
        add_grants: args.grant,
        remove_grants: args.remove_grant,
        add_roles: args.role,
        remove_roles: args.remove_role,
        admin: (args.admin || args.no_admin).then_some(args.admin),
        disabled: (args.disable || args.enable).then_some(args.disable),
        ttl_ms: args.expires,
        home: args.home,
        redis_home: args.redis_home,
    };
    let token = context.client.update_token(request).await.map_err(|error| failed(context, "token", &what, &error))?;
    print_all(context, &[token])
}

async fn rotate(
    context: &mut Context,
    RotateArgs { name, password_file, grace, finish }: RotateArgs,
) -> Result<(), Failure> {
    let password = password_file.as_deref().map(read_password).transpose()?;
    let rotated =
        context.client.rotate_token(RotateTokenRequest { name: name.clone(), password, grace_ms: grace, finish }).await;
    let token =
        rotated.map_err(|error| failed(context, "token", &format!("cannot rotate the secret of {name}"), &error))?;
    print_new(context, &name, token.as_deref(), &format!("only the newest secret of {name} is accepted now"))
}

async fn revoke_certificate(context: &mut Context, args: CertificateArgs) -> Result<(), Failure> {
    let read = args.file.as_deref().map(serial_and_name_in).transpose().map_err(|error| {
        Failure::usage("cannot read the certificate", &error.to_string(), "drey token revoke-certificate --help")
    })?;
    let (serial, name) = read.or(args.serial.zip(args.name)).unwrap_or_default();
    let request = RevokeCertificateRequest { name: name.clone(), serial: serial.clone(), lift: args.undo };
    let changed = context.client.revoke_certificate(request).await;
    let changed =
        changed.map_err(|error| failed(context, "token", "cannot change the revoked certificates", &error))?;
    if context.output.is_json() {
        return Ok(context
            .output
            .json(&json!({ "name": name, "serial": serial, "is_revoked": !args.undo, "changed": changed }))?);
    }
    let state = if args.undo { "not revoked" } else { "revoked" };
    Ok(context
        .output
        .line(&format!("the certificate {serial} of {} is {state}", crate::output::printable(name.as_bytes())))?)
}
