//! `drey token`: creates, lists and revokes tokens.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use drey_client::Code;
use drey_client::internal::Cause;
use drey_client::proto::{CreateTokenRequest, Token};
use drey_core::system::Grant;
use drey_service::text::duration;
use serde::Serialize;

use crate::{Context, Exit, Failure};

const PASSWORD_FILE_BYTES_MAX: usize = 8 << 10;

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
}

/// Arguments of `drey token create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Who will use the token
    name: String,
    /// What the token allows, such as `app-*:write` or `*:read`; can be given several times
    ///
    /// Without a grant, it gives access only to the state of the cluster and its metrics.
    ///
    /// Before the colon is the name of a bucket, or a prefix of names followed by *.
    /// `write` includes `read`, and `admin` includes both: it creates and drops buckets.
    #[arg(long = "grant", value_name = "BUCKETS:PERMISSION")]
    grants: Vec<Grant>,
    /// Allow everything: all buckets, and changes of the cluster
    #[arg(long)]
    admin: bool,
    /// Create no token, and accept a client certificate with this name instead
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
}

impl TokenCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            TokenCommand::Create(args) => create(context, args).await,
            TokenCommand::Ls => ls(context).await,
            TokenCommand::Revoke(args) => revoke(context, &args).await,
        }
    }
}

/// A password can have spaces, also at its ends, and only lacks the file's last line break.
fn read_password(path: &Path) -> Result<String, Failure> {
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
    let CreateArgs { name, grants, admin, certificate, password_file, expires } = args;
    let password = password_file.as_deref().map(read_password).transpose()?;
    let grants = grants.iter().map(ToString::to_string).collect();
    let request = CreateTokenRequest { name: name.clone(), grants, admin, certificate, ttl_ms: expires, password };
    let created = context.client.create_token(request).await;
    let what = format!("cannot create a token for {name}");
    let token = created.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::Refused if Cause::of(&error) == Some(Cause::NoAdministrator) => {
                context.suggest("token create admin --admin")
            }
            Code::Refused => context.suggest("token ls"),
            code => context.suggest_for(code),
        })
    })?;
    if context.output.is_json_explicit() {
        return Ok(context.output.json(&Created { name: &name, token: token.as_deref() })?);
    }
    match token {
        // The token is alone on stdout, so that the output can be redirected to a file.
        Some(token) => context.output.line(&token)?,
        None => context.output.line(&format!("a client's certificate with the name {name} is accepted now"))?,
    }
    Ok(())
}

async fn ls(context: &mut Context) -> Result<(), Failure> {
    let listed = context.client.list_tokens().await;
    let tokens =
        listed.map_err(|error| Failure::of_call("cannot list the tokens", &error, |code| context.suggest_for(code)))?;
    if context.output.is_json() {
        return Ok(tokens.iter().try_for_each(|token| {
            let Token { name, grants, admin, certificate, created_ms, expires_ms } = token;
            context.output.json(&TokenLine {
                name,
                grants,
                admin: *admin,
                certificate: *certificate,
                created_ms: *created_ms,
                expires_ms: *expires_ms,
            })
        })?);
    }
    if tokens.is_empty() {
        return Ok(context.output.line("no tokens: everybody whom the nodes serve may use all buckets")?);
    }
    let rows = tokens.iter().map(row).collect();
    Ok(context.output.table(&["NAME", "PROOF", "EXPIRES", "ALLOWS"], &[], rows)?)
}

fn row(token: &Token) -> Vec<String> {
    let proof = if token.certificate { "certificate" } else { "token" };
    let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_millis() as u64;
    let expires = match token.expires_ms {
        None => "never".to_owned(),
        Some(expires_ms) if expires_ms <= now_ms => "expired".to_owned(),
        Some(expires_ms) => format!("in {}", duration::format(expires_ms - now_ms)),
    };
    let allows = match (token.admin, &token.grants[..]) {
        (true, _) => "everything".to_owned(),
        (false, []) => "status and metrics".to_owned(),
        (false, grants) => grants.join(", "),
    };
    vec![token.name.clone(), proof.to_owned(), expires, allows]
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
