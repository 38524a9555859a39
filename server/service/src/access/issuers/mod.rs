//! Logins with the JSON Web Tokens of identity providers. This file has the calls that manage them.
//!
//! - `verification` turns a token into a user, with the conditions in `claims` and the algorithms in `signatures`;
//! - `loading` gets an issuer's keys, `key_set` parses them, `stored_keys` decides which count, and `refresh` keeps
//!   them current.

mod claims;
mod key_set;
mod loading;
pub(crate) mod refresh;
mod signatures;
mod stored_keys;
pub(super) mod verification;

use std::sync::Arc;

use drey_client::proto::{
    self, DeleteIssuerRequest, DeleteIssuerResponse, ListIssuersRequest, ListIssuersResponse, NewClaimRule,
    SetIssuerRequest,
};
use drey_core::Error;
use drey_core::printable::printable;
use drey_core::system::Identities;
use drey_core::system::access::{
    ClaimRule, Issuer, KeySource, NAME_BYTES_MAX, Privileges, ROLES_MAX, Record, RecordName, User,
};
use drey_node::runtime;
use reqwest::Url;

use super::homes::{self, HomeRequest};
use super::users::{add_roles, describe_home};
use crate::Call;
use refresh::Refreshes;
use stored_keys::StoredKeys;

const ISSUERS_MAX: usize = 64;
/// The name of an issuer begins the names of its users, and must leave room for them.
const ISSUER_NAME_BYTES_MAX: usize = 40;
/// The longest URL, audience, claim or path.
const TEXT_BYTES_MAX: usize = 2_048;
const AUTHORITIES_BYTES_MAX: usize = 32 << 10;

/// `Cluster.SetIssuer`.
pub async fn set(call: &Call, request: SetIssuerRequest) -> Result<proto::Issuer, Error> {
    let administration = call.administration().await?;
    check(&request)?;
    let action = action_of(&request);
    let changed = administration.change_access(&action, async |identities, change| {
        let former = identities.issuer(&request.name);
        let mut issuer = match former {
            Some(_) if request.create => {
                return Err(Error::Refused(format!("the issuer {} exists already", request.name)));
            }
            Some(former) => Issuer::clone(former),
            None if request.create => new_issuer(&request, identities)?,
            None => return Err(Error::NotFound(format!("there is no issuer {}", request.name))),
        };
        change_settings(&mut issuer, &request)?;
        change_rules(&mut issuer, &request, identities)?;
        Record::from(issuer.clone()).validate()?;
        let has_new_source = former.is_none_or(|former| former.source != issuer.source || former.url != issuer.url);
        if has_new_source || request.keys_file.is_some() {
            issuer.keys = load_keys(call, &issuer, request.create).await?;
        }
        let described = describe(&issuer, None);
        change.put(identities, issuer);
        Ok(described)
    });
    changed.await
}

/// Returns the stored form of the keys at the source that an administrator has named.
async fn load_keys(call: &Call, issuer: &Issuer, is_new: bool) -> Result<String, Error> {
    let node = call.backend().node();
    let source = issuer.clone();
    let published = node.compute(call.owner(), move || loading::load(&source)).await?.map_err(Error::Refused)?;
    let lacks_keys = is_new && published.keys.is_empty();
    if let Some(flaw) = published.flaw.as_deref().or(lacks_keys.then_some(key_set::NO_USABLE_KEY)) {
        return Err(Error::Refused(loading::cannot_load(issuer, flaw)));
    }
    let mut stored = StoredKeys::parse(&issuer.keys);
    match issuer.source {
        KeySource::File(_) => stored.reset_to_file(node.node_id(), &published.keys),
        KeySource::Web { .. } => stored.replace(&published.keys),
    }
    Ok(stored.to_text())
}

fn check(request: &SetIssuerRequest) -> Result<(), Error> {
    let SetIssuerRequest { name, url, audience, name_claim, keys_url, keys_file, authorities, .. } = request;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=ISSUER_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(Error::invalid(format!(
            "invalid name {:?}: use 1 to {ISSUER_NAME_BYTES_MAX} of a-z A-Z 0-9 . _ -",
            printable(name, NAME_BYTES_MAX)
        )));
    }
    let mut texts = [url, audience, name_claim, keys_url, keys_file].into_iter().flatten();
    if texts.any(|text| !(1..=TEXT_BYTES_MAX).contains(&text.len())) {
        return Err(Error::invalid(format!("a URL, an audience, a claim or a path has 1 to {TEXT_BYTES_MAX} bytes")));
    }
    let has_login =
        |url: &String| Url::parse(url).is_ok_and(|url| !url.username().is_empty() || url.password().is_some());
    if [url, keys_url].into_iter().flatten().any(has_login) {
        return Err(Error::invalid(
            "the URL of an issuer or of its keys is public, so it has no user name or password",
        ));
    }
    if authorities.as_ref().is_some_and(|pem| pem.len() > AUTHORITIES_BYTES_MAX || pem.contains("PRIVATE KEY")) {
        return Err(Error::invalid(format!(
            "the certificate authorities have up to {AUTHORITIES_BYTES_MAX} bytes, and no private key"
        )));
    }
    if !request.disallow.is_empty() {
        claims::checked(&request.disallow)?;
    }
    if let Some(rule) = &request.allow {
        claims::checked(&rule.claims)?;
        if rule.roles.len() > ROLES_MAX {
            return Err(Error::invalid(format!("a rule has at most {ROLES_MAX} roles")));
        }
    }
    match keys_file {
        Some(_) if keys_url.is_some() || authorities.is_some() => {
            Err(Error::invalid("the keys come from a file or from the web, not both"))
        }
        Some(path) if !path.starts_with('/') => Err(Error::invalid("the file of the keys needs an absolute path")),
        _ => Ok(()),
    }
}

fn action_of(request: &SetIssuerRequest) -> String {
    let mut action = format!("{} issuer {}:", if request.create { "create" } else { "change" }, request.name);
    let settings = [
        ("url", &request.url),
        ("audience", &request.audience),
        ("name_claim", &request.name_claim),
        ("keys_url", &request.keys_url),
        ("keys_file", &request.keys_file),
    ];
    action.extend(settings.into_iter().filter_map(|(name, value)| Some(format!(" {name}={}", value.as_ref()?))));
    action.extend(request.authorities.as_ref().map(|_| " new authorities"));
    if let Some(NewClaimRule { claims, roles, admin, home, redis_home }) = &request.allow {
        let home = describe_home(HomeRequest { home: home.as_deref(), redis_home: redis_home.as_deref() });
        action.push_str(&format!(" +[{}] roles={} admin={admin}{home}", claims.join(" "), roles.join(",")));
    }
    if !request.disallow.is_empty() {
        action.push_str(&format!(" -[{}]", request.disallow.join(" ")));
    }
    action
}

fn new_issuer(request: &SetIssuerRequest, identities: &Identities) -> Result<Issuer, Error> {
    if identities.is_empty() {
        return Err(Error::Refused(
            "callers need no credentials yet: create an administrator first, with `drey token create NAME --admin`"
                .into(),
        ));
    }
    if identities.issuers().count() >= ISSUERS_MAX {
        return Err(Error::QuotaExceeded(format!("a cluster has at most {ISSUERS_MAX} issuers")));
    }
    let required = request.url.clone().zip(request.audience.clone());
    let (url, audience) = required.ok_or_else(|| Error::invalid("an issuer needs its URL and an audience"))?;
    Ok(Issuer {
        name: request.name.clone(),
        created_ms: runtime::now().wall_ms,
        url,
        audience,
        name_claim: "sub".to_owned(),
        source: KeySource::Web { url: None, authorities: None },
        keys: String::new(),
        rules: Vec::new(),
    })
}

fn change_settings(issuer: &mut Issuer, request: &SetIssuerRequest) -> Result<(), Error> {
    let SetIssuerRequest { url, audience, name_claim, keys_url, keys_file, authorities, .. } = request;
    for (setting, value) in
        [(&mut issuer.url, url), (&mut issuer.audience, audience), (&mut issuer.name_claim, name_claim)]
    {
        if let Some(value) = value {
            setting.clone_from(value);
        }
    }
    issuer.source = match (keys_file, issuer.source.clone()) {
        (Some(path), _) => KeySource::File(path.clone()),
        (None, KeySource::Web { url, authorities: former }) => {
            KeySource::Web { url: keys_url.clone().or(url), authorities: authorities.clone().or(former) }
        }
        (None, KeySource::File(_)) if keys_url.is_some() => {
            KeySource::Web { url: keys_url.clone(), authorities: authorities.clone() }
        }
        (None, KeySource::File(_)) if authorities.is_some() => {
            return Err(Error::invalid("its keys come from a file, which needs no certificate authority"));
        }
        (None, file @ KeySource::File(_)) => file,
    };
    Ok(())
}

fn change_rules(issuer: &mut Issuer, request: &SetIssuerRequest, identities: &Identities) -> Result<(), Error> {
    if !request.disallow.is_empty() {
        let claims = claims::checked(&request.disallow)?;
        let missing = || Error::NotFound(format!("the issuer {} has no rule with exactly these claims", issuer.name));
        let place = issuer.rules.iter().position(|rule| rule.claims == claims).ok_or_else(missing)?;
        issuer.rules.remove(place);
    }
    let Some(NewClaimRule { claims, roles, admin, home, redis_home }) = &request.allow else { return Ok(()) };
    let claims = claims::checked(claims)?;
    let place = issuer.rules.iter().position(|rule| rule.claims == claims);
    let mut holder = User { is_admin: *admin, ..User::new(issuer.name.clone(), issuer.created_ms) };
    add_roles(&mut holder, roles);
    let holder = Arc::new(holder);
    // A rule keeps its home when it gets other roles.
    let former = place.map(|place| &issuer.rules[place]);
    let is_home_chosen = home.is_some() || redis_home.is_some() || former.is_some_and(|rule| rule.is_home_chosen);
    let present = former.and_then(|rule| rule.home.clone());
    let had_home = present.is_some();
    let present = present.or_else(|| Privileges::of(&holder, identities).home());
    let home = HomeRequest { home: home.as_deref(), redis_home: redis_home.as_deref() }.applied_to(present)?;
    let rule = ClaimRule { claims, roles: holder.roles.clone(), is_admin: *admin, home, is_home_chosen };
    match place {
        // A home that is new must not replace one that a younger rule has been giving.
        Some(place) if rule.home.is_some() && !had_home => {
            issuer.rules.remove(place);
            issuer.rules.push(rule);
        }
        Some(place) => issuer.rules[place] = rule,
        None => issuer.rules.push(rule),
    }
    Ok(())
}

fn describe(issuer: &Issuer, failure: Option<String>) -> proto::Issuer {
    let rule = |rule: &ClaimRule| proto::ClaimRule {
        claims: rule.claims.clone(),
        roles: rule.roles.clone(),
        admin: rule.is_admin,
        home: rule.home.clone().map(homes::message),
    };
    proto::Issuer {
        name: issuer.name.clone(),
        url: issuer.url.clone(),
        audience: issuer.audience.clone(),
        name_claim: issuer.name_claim.clone(),
        key_source: loading::place_of(issuer),
        key_ids: key_set::parse(&issuer.keys).into_iter().map(|key| key.id.unwrap_or_default()).collect(),
        rules: issuer.rules.iter().map(rule).collect(),
        failure,
    }
}

/// `Cluster.ListIssuers`.
pub async fn list(call: &Call, _: ListIssuersRequest) -> Result<ListIssuersResponse, Error> {
    call.administration().await?;
    let members = call.read_members().await?;
    let refreshes = call.backend().access().state::<Refreshes>();
    let issuers = members.identities().issuers().map(|issuer| describe(issuer, refreshes.failure(&issuer.name)));
    Ok(ListIssuersResponse { issuers: issuers.collect() })
}

/// `Cluster.DeleteIssuer`.
pub async fn delete(call: &Call, request: DeleteIssuerRequest) -> Result<DeleteIssuerResponse, Error> {
    let administration = call.administration().await?;
    let action = format!("delete issuer {}", request.name);
    let changed = administration.change_access(&action, async |identities, change| {
        Ok(DeleteIssuerResponse { existed: change.remove(identities, RecordName::Issuer(request.name.clone())) })
    });
    changed.await
}
