//! `drey token`: creates, lists and revokes tokens.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use drey_client::proto::{CreateTokenRequest, Token, TokenSecret};
use drey_client::{Cause, Code};
use drey_core::system::access::KeyGrant;
use drey_service::access::users::UNCONFIRMED;
use drey_service::text::duration;
use serde::Serialize;

use super::homes::{self, HomeArgs, HomeLine};
use crate::output::printable;
use crate::{Context, Exit, Failure};

const PASSWORD_FILE_BYTES_MAX: usize = 8 << 10;

/// Explains users that were added through the API of etcd or Redis, on a cluster without tokens.
pub(crate) const NOT_ENFORCED: &str =
    "clients need no credentials until `drey token create NAME --admin` or `etcdctl auth enable`";

/// The commands about tokens.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token, and print it
    ///
    /// Nobody can read it later: the cluster stores only its hash. Once there is a token, all calls
    /// need one. So the first must be an administrator's (--admin).
    Create(CreateArgs),
    /// List the tokens, without their secret part
    Ls,
    /// Revoke a token, at once, on open connections, too
    Revoke(RevokeArgs),
    /// The commands that change an identity.
    #[command(flatten)]
    Change(super::changes::TokenChange),
}

/// Arguments of `drey token create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Who will use the token
    name: String,
    /// What the token allows, such as `app-*:write` or `config/payments/*:read`; can be given several times
    ///
    /// Without a grant, it gives access only to the state of the cluster and its metrics.
    ///
    /// Before the colon is the name of a bucket, or a prefix of names followed by *.
    /// A slash and a key, a prefix with * or a range FROM..TO can follow.
    /// `write` includes `read`, and `admin` includes both: it creates and drops buckets.
    #[arg(long = "grant", value_name = "BUCKETS:PERMISSION")]
    grants: Vec<KeyGrant>,
    /// A role whose grants it has, too; can be given several times
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Allow everything: all buckets, and changes of the cluster
    #[arg(long)]
    admin: bool,
    /// Create no token, and accept a client certificate with this name or SPIFFE ID instead
    #[arg(long)]
    certificate: bool,
    /// Also accept NAME with the password in this file, for Redis, etcd and HTTP; - means stdin
    ///
    /// A client of Redis that sends no user name is the identity `default`.
    #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
    password_file: Option<PathBuf>,
    /// Refuse the token after this time, such as 12h or 90d
    #[arg(long, value_name = "TIME", value_parser = duration::parse_ttl_ms, allow_hyphen_values = true)]
    expires: Option<u64>,
    #[command(flatten)]
    home: HomeArgs,
}

/// Arguments of `drey token revoke`.
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// Name of the token
    name: String,
}

#[derive(Serialize)]
struct Created<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
}

#[derive(Serialize)]
struct TokenLine<'a> {
    name: &'a str,
    grants: &'a [String],
    admin: bool,
    certificate: bool,
    created_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    roles: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    last_used_ms: Option<u64>,
    secrets: Vec<SecretLine>,
    disabled: bool,
    commands: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<HomeLine<'a>>,
}

#[derive(Serialize)]
struct SecretLine {
    created_ms: u64,
    expires_ms: Option<u64>,
    last_used_ms: Option<u64>,
}

impl<'a> From<&'a Token> for TokenLine<'a> {
    fn from(token: &'a Token) -> TokenLine<'a> {
        let secret =
            |&TokenSecret { created_ms, expires_ms, last_used_ms }| SecretLine { created_ms, expires_ms, last_used_ms };
        TokenLine {
            name: &token.name,
            grants: &token.grants,
            admin: token.admin,
            certificate: token.certificate,
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
            roles: &token.roles,
            last_used_ms: token.last_used_ms,
            secrets: token.secrets.iter().map(secret).collect(),
            disabled: token.disabled,
            commands: &token.commands,
            home: token.home.as_ref().map(HomeLine::from),
        }
    }
}

impl TokenCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            TokenCommand::Change(command) => command.run(context).await,
            TokenCommand::Create(args) => create(context, args).await,
            TokenCommand::Ls => ls(context).await,
            TokenCommand::Revoke(args) => revoke(context, &args).await,
        }
    }
}

/// A password can have spaces, also at its ends, and only lacks the file's last line break.
pub(super) fn read_password(path: &Path) -> Result<String, Failure> {
    let failed = |why: &str| {
        Failure::usage(&format!("cannot read a password from {}", path.display()), why, "drey token create --help")
    };
    let file = if path.as_os_str() == "-" { Path::new("/dev/stdin") } else { path };
    let text = drey_text::read_file(file, PASSWORD_FILE_BYTES_MAX).map_err(|error| failed(&error.to_string()))?;
    match text.trim_end_matches(['\r', '\n']) {
        password if password.contains('\n') => Err(failed("it has more than one line")),
        password => Ok(password.to_owned()),
    }
}

async fn create(context: &mut Context, args: CreateArgs) -> Result<(), Failure> {
    let CreateArgs { name, grants, roles, admin, certificate, password_file, expires, home } = args;
    let HomeArgs { home, redis_home } = home;
    let password = password_file.as_deref().map(read_password).transpose()?;
    let grants = grants.iter().map(ToString::to_string).collect();
    let request = CreateTokenRequest {
        name: name.clone(),
        grants,
        admin,
        certificate,
        ttl_ms: expires,
        password,
        roles,
        home,
        redis_home,
    };
    let created = context.client.create_identity(request).await;
    let what = format!("cannot create a token for {name}");
    let created = created.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::Refused if Cause::of(&error) == Some(Cause::NoAdministrator) => {
                context.suggest("token create admin --admin")
            }
            Code::Refused => context.suggest("token ls"),
            code => context.suggest_for(code),
        })
    })?;
    if !created.unconfirmed_members.is_empty() {
        // The token is alone on stdout.
        let members = printable(created.unconfirmed_members.join(", ").as_bytes());
        _ = writeln!(
            std::io::stderr(),
            "warning: these members have not confirmed the first token: {members}\n  {UNCONFIRMED}"
        );
    }
    print_new(
        context,
        &name,
        created.token.as_deref(),
        &format!("a client's certificate with the name {name} is accepted now"),
    )
}

pub(super) fn print_new(
    context: &mut Context,
    name: &str,
    token: Option<&str>,
    otherwise: &str,
) -> Result<(), Failure> {
    if token.is_some() {
        context.output.make_private();
    }
    if context.output.is_json_explicit() {
        return Ok(context.output.json(&Created { name, token })?);
    }
    // The token is alone on stdout, so that the output can be redirected to a file.
    Ok(context.output.line(token.unwrap_or(otherwise))?)
}

async fn ls(context: &mut Context) -> Result<(), Failure> {
    let listed = context.client.list_access().await;
    let listed =
        listed.map_err(|error| Failure::of_call("cannot list the tokens", &error, |code| context.suggest_for(code)))?;
    print_all(context, &listed.tokens)?;
    if context.output.is_json() {
        return Ok(());
    }
    let revoked =
        listed.revoked_certificates.iter().map(|it| format!("revoked certificate: {}", printable(it.as_bytes())));
    let admitted = listed.admitted_nodes.iter().map(|it| format!("admitted node: {}", printable(it.as_bytes())));
    Ok(revoked
        .chain(admitted)
        .chain(listed.is_pending.then(|| NOT_ENFORCED.to_owned()))
        .try_for_each(|line| context.output.line(&line))?)
}

pub(super) fn print_all(context: &mut Context, tokens: &[Token]) -> Result<(), Failure> {
    if context.output.is_json() {
        return Ok(tokens.iter().try_for_each(|token| context.output.json(&TokenLine::from(token)))?);
    }
    if tokens.is_empty() {
        return Ok(context.output.line("no tokens: everybody whom the nodes serve may use all buckets")?);
    }
    let rows = tokens.iter().flat_map(rows).collect();
    Ok(context.output.table(&["NAME", "PROOF", "EXPIRES", "LAST USED", "HOME", "ALLOWS"], &[], rows)?)
}

/// Returns a row for the identity, and one for each of its older secrets.
fn rows(token: &Token) -> Vec<Vec<String>> {
    let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_millis() as u64;
    let row = |proof: &str, end_ms: Option<u64>, used_ms: Option<u64>| {
        let expires = match end_ms.into_iter().chain(token.expires_ms).min() {
            _ if token.disabled => "disabled".to_owned(),
            None => "never".to_owned(),
            Some(expires_ms) if expires_ms <= now_ms => "expired".to_owned(),
            Some(expires_ms) => format!("in {}", duration::format(expires_ms - now_ms)),
        };
        let age = |used_ms| {
            format!("{} ago", duration::format(now_ms.saturating_sub(used_ms).max(1).next_multiple_of(1_000)))
        };
        let home = homes::cell(token.home.as_ref());
        vec![token.name.clone(), proof.to_owned(), expires, used_ms.map_or("-".to_owned(), age), home, allows(token)]
    };
    match &token.secrets[..] {
        [] if token.certificate => vec![row("certificate", None, token.last_used_ms)],
        [] | [_] => vec![row("token", None, token.last_used_ms)],
        secrets => {
            let proofs = std::iter::once("token").chain(std::iter::repeat("older token"));
            proofs.zip(secrets.iter().rev()).map(|(proof, it)| row(proof, it.expires_ms, it.last_used_ms)).collect()
        }
    }
}

fn allows(token: &Token) -> String {
    let mut parts = token.grants.clone();
    parts.extend(token.roles.iter().map(|role| format!("role {role}")));
    parts.extend((!token.commands.is_empty()).then(|| token.commands.join(" ")));
    match (token.admin, parts.is_empty()) {
        (true, _) => "everything".to_owned(),
        (false, true) => "status and metrics".to_owned(),
        (false, false) => parts.join(", "),
    }
}

async fn revoke(context: &mut Context, args: &RevokeArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Revoked<'a> {
        name: &'a str,
    }
    let name = &args.name;
    let revoked = context.client.revoke_token(name).await;
    let what = format!("cannot revoke the token of {name}");
    let existed = revoked.map_err(|error| Failure::of_call(&what, &error, |_| context.suggest("token ls")))?;
    if !existed {
        return Err(Failure::new(Exit::NotFound, what, "there is none", context.suggest("token ls")));
    }
    if context.output.is_json() {
        return Ok(context.output.json(&Revoked { name })?);
    }
    Ok(context.output.line(&format!("revoked the token of {name}"))?)
}
