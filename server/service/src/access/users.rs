//! drey's own calls on users, which its interfaces call tokens.

use std::time::Instant;

use drey_client::proto::{
    CreateTokenRequest, CreateTokenResponse, ImportUserRequest, ImportUserResponse, ListTokensRequest,
    ListTokensResponse, RevokeCertificateRequest, RevokeCertificateResponse, RevokeTokenRequest, RevokeTokenResponse,
    RotateTokenRequest, Token, TokenSecret, UpdateTokenRequest,
};
use drey_core::Error;
use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::name::BucketName;
use drey_core::operation::Write;
use drey_core::system::access::{
    Home, KEY_GRANTS_MAX, KeyGrant, Level, NAME_BYTES_MAX, Privileges, ROLES_MAX, Record, RecordName, Secret,
    SecretKind, User,
};
use drey_core::system::{Identities, SystemWrite};
use drey_node::auth::last_uses::{LastUses, UseTimes};
use drey_node::runtime;
use drey_tls::{generate_token, hash_token, revocation_of};

use super::acl;
use super::homes::{self, HomeRequest};
use super::roles::{describe_edits, edit_grants};
use crate::call::lists::reserved_list;
use crate::members::Administration;
use crate::{Budgets, Call};
use drey_core::printable::printable;

/// What the members do that have missed the first identity, and what an operator can do about it.
pub const UNCONFIRMED: &str = "a member that is down refuses clients after its start, until it has caught up. One that \
                               runs without a quorum may still answer local reads without credentials: restart it";

pub(super) fn no_token(error: impl std::fmt::Display) -> Error {
    Error::NotReady(format!("no token can be made: {error}"))
}

fn existing(identities: &Identities, name: &str) -> Result<User, Error> {
    let user = identities.user(name).map(|user| User::clone(user));
    user.ok_or_else(|| Error::NotFound(format!("there is no identity {:?}", printable(name, NAME_BYTES_MAX))))
}

/// Adds the secret for a token, as the newest one.
pub fn add_secret(user: &mut User, token: &str, kind: SecretKind) {
    let hash = hash_token(token.as_bytes());
    let created_ms = runtime::now().wall_ms;
    user.secrets.retain(|old| old.hash != hash && old.expires_ms.is_none_or(|at_ms| at_ms > created_ms));
    user.secrets.push(Secret { hash, kind, created_ms, expires_ms: None });
}

/// Returns a user as etcd's API creates it. As in etcd, a client certificate with its name also authenticates it.
pub fn new_etcd_user(name: String) -> User {
    User { by_certificate: true, has_expiring_logins: true, ..User::new(name, runtime::now().wall_ms) }
}

/// Gives a user further roles.
pub fn add_roles(user: &mut User, roles: &[String]) {
    // One more than the maximum is enough for the refusal.
    user.roles.extend(roles.iter().take(ROLES_MAX + 1).cloned());
    user.roles.sort();
    user.roles.dedup();
}

impl Administration<'_> {
    /// Adds a random token or a password to a user, and returns the token.
    pub async fn add_token(&self, user: &mut User, password: Option<&str>) -> Result<String, Error> {
        let token = match password {
            None => generate_token().map_err(no_token)?,
            Some(password) => self.call().token_of_password(password, user).await?,
        };
        user.secrets.retain(|secret| secret.kind != SecretKind::AnyPassword);
        add_secret(user, &token, SecretKind::Plain);
        Ok(token)
    }

    pub(crate) async fn create_user(&self, request: CreateTokenRequest) -> Result<CreateTokenResponse, Error> {
        let CreateTokenRequest { name, grants, admin, certificate, ttl_ms, password, roles, home, redis_home } =
            request;
        let home = HomeRequest { home: home.as_deref(), redis_home: redis_home.as_deref() };
        let began = Instant::now();
        let mut user = User { is_admin: admin, by_certificate: certificate, ..User::new(name, runtime::now().wall_ms) };
        user.expires_ms = ttl_ms.map(|ttl_ms| user.created_ms.saturating_add(ttl_ms));
        edit_grants(&mut user.grants, &grants, &[])?;
        add_roles(&mut user, &roles);
        Record::from(user.clone()).validate()?;
        let token = match (certificate, password) {
            (true, None) => None,
            (true, Some(_)) => return Err(Error::invalid("an identity has a certificate or a password, not both")),
            (false, password) => Some(self.add_token(&mut user, password.as_deref()).await?),
        };
        user.secrets.iter_mut().for_each(|secret| secret.created_ms = user.created_ms);
        let action = format!(
            "create identity {}:{}{} admin={admin}{}",
            user.name,
            describe_edits(&grants, &[]),
            describe_edits(&roles, &[]),
            describe_home(home)
        );
        if self.call().backend().access().format() < FORMAT_WITH_FORKS
            && home.is_empty()
            && let Some(identity) = user.exact_identity()
        {
            let write = Write::System(SystemWrite::CreateIdentity { identity, only_first: false });
            let is_first = self.users().is_empty();
            let unconfirmed_members = self.store_access(&action, write, began, is_first).await?;
            return Ok(CreateTokenResponse { token, unconfirmed_members });
        }
        let created = self.change_access_and_confirm(&action, async |identities, change| {
            if identities.user(&user.name).is_some() {
                return self.audit(&action, Err(Error::identity_exists(&user.name)));
            }
            if identities.is_empty() && !user.is_permanent_administrator() {
                return self.audit(&action, Err(Error::no_administrator()));
            }
            let mut user = user.clone();
            home.settle(&mut user, identities)?;
            change.put(identities, user);
            change.enforces = true;
            Ok(())
        });
        let ((), unconfirmed_members) = created.await?;
        Ok(CreateTokenResponse { token, unconfirmed_members })
    }

    /// Revokes an identity. Returns whether there was one.
    pub async fn revoke_identity(&self, name: String) -> Result<bool, Error> {
        let action = format!("revoke identity {name}");
        if self.call().backend().access().identities().has_records() {
            let name = RecordName::User(name);
            return self
                .change_access(&action, async |identities, change| Ok(change.remove(identities, name.clone())))
                .await;
        }
        let existed = self.identities().any(|identity| identity.name == name);
        self.store_access(&action, Write::System(SystemWrite::RevokeIdentity { name }), Instant::now(), false)
            .await
            .and(Ok(existed))
    }
}

/// `Cluster.CreateToken`.
pub async fn create(call: &Call, request: CreateTokenRequest) -> Result<CreateTokenResponse, Error> {
    call.administration().await?.create_user(request).await
}

/// Removes an identity.
pub async fn revoke(call: &Call, request: RevokeTokenRequest) -> Result<RevokeTokenResponse, Error> {
    Ok(RevokeTokenResponse { existed: call.administration().await?.revoke_identity(request.name).await? })
}

/// `Cluster.ListTokens`.
pub async fn list(call: &Call, _: ListTokensRequest) -> Result<ListTokensResponse, Error> {
    let administration = call.administration().await?;
    let uses = if administration.users().has_any() {
        LastUses::of_cluster(call.backend().node()).await
    } else {
        UseTimes::new()
    };
    let identities = administration.users();
    let revoked = |record| if let Record::RevokedCertificate(name) = record { Some(name) } else { None };
    let tokens = || identities.users().map(|user| describe(call, user, Privileges::of(user, identities).home(), &uses));
    Ok(ListTokensResponse {
        tokens: reserved_list(call, tokens, prost::Message::encoded_len).await?,
        revoked_certificates: identities.records().map_while(revoked).collect(),
        is_pending: identities.is_empty()
            && (identities.users().next().is_some() || identities.roles().next().is_some()),
        admitted_nodes: identities.admitted_nodes().map(str::to_owned).collect(),
    })
}

/// Tells a node that starts how to find out whether the rules of a Redis user allow any command that writes.
pub fn set_judge_of_commands(budgets: &Budgets, allows_writes: fn(&[String]) -> bool) {
    budgets.allows_writes.get_or_init(|| allows_writes);
}

/// Returns a grant as it takes effect. Redis's `~*` allows writes to keys even if the user has no command that writes.
fn effective_grant(call: &Call, user: &User, grant: &KeyGrant) -> KeyGrant {
    let judged = user.commands.as_deref().zip(call.client().budgets().allows_writes.get());
    let only_reads = judged.is_some_and(|(rules, allows_writes)| !allows_writes(rules));
    KeyGrant {
        level: if only_reads && grant.level == Level::Write { Level::Read } else { grant.level },
        ..grant.clone()
    }
}

/// Lists a request for a home for the audit log.
pub(super) fn describe_home(HomeRequest { home, redis_home }: HomeRequest) -> String {
    let home = home.map(|bucket| format!(" home={bucket}"));
    home.into_iter().chain(redis_home.map(|bucket| format!(" redis_home={bucket}"))).collect()
}

fn describe(call: &Call, user: &User, home: Option<Home>, uses: &UseTimes) -> Token {
    let now_ms = runtime::now().wall_ms;
    let last_use = |secret: &Secret| uses.get(&secret.id()).copied();
    let valid = user.secrets.iter().filter(|secret| secret.expires_ms.is_none_or(|at_ms| at_ms > now_ms));
    let secret =
        |it: &Secret| TokenSecret { created_ms: it.created_ms, expires_ms: it.expires_ms, last_used_ms: last_use(it) };
    Token {
        name: user.name.clone(),
        grants: user.grants.iter().map(|grant| effective_grant(call, user, grant).to_string()).collect(),
        admin: user.is_admin,
        certificate: user.by_certificate,
        created_ms: user.created_ms,
        expires_ms: user.expires_ms,
        roles: user.roles.clone(),
        secrets: valid.map(secret).collect(),
        last_used_ms: user.secrets.iter().filter_map(last_use).chain(uses.get(&user.owner.number()).copied()).max(),
        disabled: !user.is_enabled,
        commands: user.commands.clone().unwrap_or_default(),
        home: home.map(homes::message),
    }
}

/// `Cluster.UpdateToken`.
pub async fn update(call: &Call, request: UpdateTokenRequest) -> Result<Token, Error> {
    let UpdateTokenRequest {
        name,
        add_grants,
        remove_grants,
        add_roles: added,
        remove_roles,
        admin,
        disabled,
        ttl_ms,
        home,
        redis_home,
    } = &request;
    let home = HomeRequest { home: home.as_deref(), redis_home: redis_home.as_deref() };
    let administration = call.administration().await?;
    let mut action = format!(
        "change identity {name}:{}{}",
        describe_edits(add_grants, remove_grants),
        describe_edits(added, remove_roles)
    );
    action.extend(admin.map(|admin| format!(" admin={admin}")));
    action.extend(disabled.map(|disabled| format!(" disabled={disabled}")));
    action.extend(ttl_ms.map(|ttl_ms| format!(" ttl_ms={ttl_ms}")));
    action.push_str(&describe_home(home));
    let changed = administration.change_access(&action, async |identities, change| {
        let mut user = existing(identities, name)?;
        // A grant can be removed under the name that the list shows.
        let as_stored = |text: &String| {
            let shown = user.grants.iter().find(|grant| effective_grant(call, &user, grant).to_string() == *text);
            shown.map_or_else(|| text.clone(), ToString::to_string)
        };
        let removed: Vec<String> = remove_grants.iter().take(KEY_GRANTS_MAX + 1).map(as_stored).collect();
        edit_grants(&mut user.grants, add_grants, &removed)?;
        for role in remove_roles {
            let missing = || Error::NotFound(format!("{name} has no role {:?}", printable(role, NAME_BYTES_MAX)));
            user.roles.remove(user.roles.iter().position(|own| own == role).ok_or_else(missing)?);
        }
        add_roles(&mut user, added);
        user.is_enabled = disabled.map_or(user.is_enabled, |disabled| !disabled);
        user.is_admin = admin.unwrap_or(user.is_admin);
        if user.is_admin {
            user.commands = None;
            user.channels = None;
        }
        if let Some(ttl_ms) = *ttl_ms {
            user.expires_ms = (ttl_ms > 0).then(|| runtime::now().wall_ms.saturating_add(ttl_ms));
        }
        home.settle(&mut user, identities)?;
        change.put(identities, user.clone());
        Ok(describe(call, &user, homes::home_after_change(&user, identities), &UseTimes::new()))
    });
    changed.await
}

/// `Cluster.RotateToken`.
pub async fn rotate(call: &Call, request: RotateTokenRequest) -> Result<CreateTokenResponse, Error> {
    let RotateTokenRequest { name, password, grace_ms, finish } = request;
    let administration = call.administration().await?;
    if finish && (password.is_some() || grace_ms.is_some()) {
        return Err(Error::invalid("the end of a rotation takes neither a password nor a time"));
    }
    let action = format!("{} the rotation of {name}", if finish { "finish" } else { "begin" });
    let changed = administration.change_access(&action, async |identities, change| {
        let mut user = existing(identities, &name)?;
        let token = if finish { None } else { Some(administration.add_token(&mut user, password.as_deref()).await?) };
        let older = user.secrets.len().saturating_sub(1);
        if finish || grace_ms == Some(0) {
            user.secrets.drain(..older);
        } else if let Some(end_ms) = grace_ms.map(|grace_ms| runtime::now().wall_ms.saturating_add(grace_ms)) {
            user.secrets[..older]
                .iter_mut()
                .for_each(|old| old.expires_ms = Some(old.expires_ms.unwrap_or(end_ms).min(end_ms)));
        }
        change.put(identities, user);
        Ok(CreateTokenResponse { token, unconfirmed_members: Vec::new() })
    });
    changed.await
}

/// `Cluster.RevokeCertificate`.
pub async fn revoke_certificate(
    call: &Call,
    request: RevokeCertificateRequest,
) -> Result<RevokeCertificateResponse, Error> {
    let administration = call.administration().await?;
    let revocation = revocation_of(&request.serial, &request.name)
        .ok_or_else(|| Error::invalid("write the serial number in hexadecimal, as `openssl x509 -serial` prints it"))?;
    let action = format!("{} the certificate {revocation}", if request.lift { "accept" } else { "revoke" });
    let changed = administration.change_access(&action, async |identities, change| {
        let record = Record::RevokedCertificate(revocation.clone());
        if request.lift {
            change.remove(identities, record.name());
        } else if call.caller().certificate() == Some(&revocation) {
            return Err(Error::Refused("this call uses that certificate: revoke it with another one".to_owned()));
        } else if !identities.is_revoked(&revocation) {
            change.put(identities, record);
        }
        Ok(RevokeCertificateResponse { changed: !change.is_empty() })
    });
    changed.await
}

/// `Cluster.ImportUser`.
pub async fn import(call: &Call, request: ImportUserRequest) -> Result<ImportUserResponse, Error> {
    let ImportUserRequest { name, bucket, acl_rules, roles, grants, home } = request;
    let administration = call.administration().await?;
    let mut user = if acl_rules.is_empty() {
        new_etcd_user(name)
    } else {
        let bucket = BucketName::new(bucket)?;
        // A rule about a command that drey lacks has no effect.
        acl::apply(call, acl::new_user(name, &bucket), &bucket, &acl_rules, |_| true).await?
    };
    add_roles(&mut user, &roles);
    edit_grants(&mut user.grants, &grants, &[])?;
    let home =
        HomeRequest { home: home.as_deref(), redis_home: if acl_rules.is_empty() { None } else { home.as_deref() } };
    home.settle(&mut user, &Identities::default())?;
    let action = format!("import identity {}{}", user.name, describe_home(home));
    let changed = administration.change_access(&action, async |identities, change| {
        match identities.user(&user.name) {
            None => change.put(identities, user.clone()),
            // Two stores that move in can have users of the same name, and the second would lose its access silently.
            Some(other) if !home.is_empty() && other.stored_home() != user.stored_home() => {
                return Err(Error::Refused("an identity of this name has another home: rename one of them".to_owned()));
            }
            Some(_) => {}
        }
        Ok(ImportUserResponse { created: !change.is_empty(), is_pending: identities.is_empty() })
    });
    changed.await
}
