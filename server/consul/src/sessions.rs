//! `/v1/session`.

use drey_core::limits::LEASE_MS_MAX;
use drey_core::operation::keyspace::locks::{Action, Behavior, LOCK_DELAY_MS_MAX, LockSession, Locking};
use drey_core::operation::{ReadMode, TransactionOp};
use drey_core::system::Permission;
use http::StatusCode;
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use crate::go::{self, Object, SECOND_NS};
use crate::request::{Request, check_default};
use crate::response::{Failure, Served};
use crate::{session_id, session_waits};

/// The limits and the defaults of Consul.
pub(crate) const TTL_MIN_NS: i64 = 10 * SECOND_NS;
const TTL_MAX_NS: i64 = 24 * 3_600 * SECOND_NS;
const LOCK_DELAY_DEFAULT_NS: i64 = 15 * SECOND_NS;
/// A session lasts for so many times its TTL. Patroni relies on that.
const TTL_FACTOR: u64 = 2;
/// The check of the agent itself, which a session has by default. It never fails here.
const AGENT_CHECK: &str = "serfHealth";

/// What a session shows about itself. Stores and backups have this as JSON, so its fields must stay.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Description {
    name: String,
    node: String,
    ttl: String,
    lock_delay_ns: i64,
    checks: Vec<String>,
    /// The identity that created it.
    owner: String,
}

/// The body of a request to create a session.
struct NewSession {
    description: Description,
    behavior: String,
    has_other_checks: bool,
    namespaces: [String; 2],
}

/// A session in a reply.
struct Shown(LockSession);

impl Description {
    fn of(session: &LockSession) -> Description {
        serde_json::from_slice(&session.description).unwrap_or_default()
    }
}

impl Serialize for Shown {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Description { name, node, ttl, lock_delay_ns, checks, .. } = Description::of(&self.0);
        let fields = json!({
            "ID": session_id::format(self.0.id),
            "Name": name,
            "Node": node,
            "LockDelay": lock_delay_ns,
            "Behavior": if self.0.behavior == Behavior::Delete { "delete" } else { "release" },
            "TTL": ttl,
            "NodeChecks": checks,
            "ServiceChecks": null,
            "CreateIndex": self.0.index,
            "ModifyIndex": self.0.index,
        });
        fields.serialize(serializer)
    }
}

fn parse(body: &[u8]) -> serde_json::Result<NewSession> {
    let object = if body.is_empty() { Object::default() } else { serde_json::from_slice(body)? };
    let delay = match object.get("LockDelay")? {
        None => Some(LOCK_DELAY_DEFAULT_NS),
        Some(Value::String(text)) => go::parse_duration_ns(&text),
        Some(other) => other.as_f64().map(|number| number as i64),
    };
    let lock_delay_ns = match delay.ok_or_else(|| Error::custom("LockDelay is not a duration"))? {
        // Consul takes a small number for seconds.
        seconds @ ..1_000 => seconds.saturating_mul(SECOND_NS),
        ns => ns,
    };
    let former_checks: Option<Vec<String>> = object.get("Checks")?;
    let checks = object.get("NodeChecks")?.or(former_checks.clone()).unwrap_or_else(|| vec![AGENT_CHECK.to_owned()]);
    let has_other_checks = checks.iter().chain(former_checks.iter().flatten()).any(|check| check != AGENT_CHECK)
        || !object.or_default::<Vec<IgnoredAny>>("ServiceChecks")?.is_empty();
    let description = Description {
        name: object.or_default("Name")?,
        node: object.or_default("Node")?,
        ttl: object.or_default("TTL")?,
        lock_delay_ns,
        checks,
        owner: String::new(),
    };
    let namespaces = [object.or_default("Namespace")?, object.or_default("Partition")?];
    Ok(NewSession { description, behavior: object.or_default("Behavior")?, has_other_checks, namespaces })
}

/// Returns how long the lease of a session lasts.
fn lease_ms(ttl: &str) -> Served<u64> {
    match if ttl.is_empty() { Some(0) } else { go::parse_duration_ns(ttl) } {
        Some(0) => Ok(LEASE_MS_MAX),
        Some(ns @ TTL_MIN_NS..=TTL_MAX_NS) => Ok(TTL_FACTOR * ns.cast_unsigned().div_ceil(1_000_000)),
        Some(ns) => Err(Failure::internal(format!("Invalid Session TTL '{ns}', must be between [10s=24h0m0s]"))),
        None => Err(Failure::internal(format!("Session TTL {ttl:?} invalid: write a duration such as 30s"))),
    }
}

pub(crate) async fn create(request: &Request<'_>, body: &[u8]) -> Served {
    let new = parse(body).map_err(|error| Failure::bad(format!("Request decode failed: {error}")))?;
    new.namespaces.iter().try_for_each(|name| check_default("session", name.as_bytes()))?;
    let behavior = match new.behavior.as_str() {
        "" | "release" => Behavior::Release,
        "delete" => Behavior::Delete,
        other => return Err(Failure::internal(format!("Invalid Behavior setting {other:?}"))),
    };
    let mut description = new.description;
    let ttl_ms = lease_ms(&description.ttl)?;
    if new.has_other_checks {
        return Err(Failure::internal("Missing check registration: drey has no health checks, so use a TTL"));
    }
    if description.node.is_empty() {
        description.node = request.call().backend().status().await?.name;
    }
    description.owner = request.call().privileges().map(|it| it.user.name.clone()).unwrap_or_default();
    let id = session_id::random();
    let lock_delay_ms = description.lock_delay_ns.max(0).cast_unsigned().div_ceil(1_000_000).min(LOCK_DELAY_MS_MAX);
    let description = json!(description).to_string().into();
    request.keyspace.create_session(LockSession { id, index: 0, behavior, lock_delay_ms, description }, ttl_ms).await?;
    Ok(request.json(&json!({ "ID": session_id::format(id) })))
}

/// Returns the name of a caller that sees only its own sessions, because it may not read the whole bucket.
pub(crate) fn tenant(request: &Request) -> Option<String> {
    let bucket = request.keyspace.0.name;
    let rights = request.call().restrictions(bucket)?;
    request.call().may(Permission::Read, bucket).is_err().then(|| rights.user.clone())
}

fn id_of(request: &Request) -> Served<u64> {
    if request.argument.is_empty() {
        Err(Failure::bad("Missing session"))
    } else {
        session_id::parse(&request.argument)
    }
}

/// Returns a session, and the index of all sessions.
pub(crate) async fn find(request: &Request<'_>, mode: ReadMode, id: u64) -> Served<(Option<LockSession>, u64)> {
    let (session, index) = request.keyspace.session(mode, id).await?;
    // Its name can tell of keys that the caller may not see.
    if session.as_ref().zip(tenant(request)).is_some_and(|(session, name)| Description::of(session).owner != name) {
        request.call().require(Permission::Read, request.keyspace.0.name, "session")?;
    }
    Ok((session, index))
}

/// Fails if an operation acquires a lock for the session of another tenant.
pub(crate) async fn check_owners(request: &Request<'_>, ops: &[TransactionOp]) -> Served<()> {
    for op in ops {
        if let TransactionOp::Guarded(op) = op
            && let Action::Put { locking: Locking::Acquire(id), .. } = op.action
            && tenant(request).is_some()
        {
            Box::pin(find(request, ReadMode::Linearizable, id)).await?;
        }
    }
    Ok(())
}

pub(crate) async fn destroy(request: &Request<'_>) -> Served {
    if let (Some(session), _) = find(request, ReadMode::Linearizable, id_of(request)?).await? {
        request.keyspace.destroy_session(session.id).await?;
    }
    Ok(request.json(&true))
}

pub(crate) async fn renew(request: &Request<'_>) -> Served {
    if let (Some(session), _) = find(request, ReadMode::Linearizable, id_of(request)?).await?
        && request.keyspace.renew_session(session.id).await?
    {
        return Ok(request.json(&[Shown(session)]));
    }
    let message = format!("Session id '{}' not found", String::from_utf8_lossy(&request.argument));
    Err(Failure { status: StatusCode::NOT_FOUND, message })
}

pub(crate) async fn info(request: &Request<'_>) -> Served {
    let (session, index) = session_waits::one(request, id_of(request)?).await?;
    Ok(request.with_index(request.json(&session.map(Shown).as_slice()), Some(index)))
}

/// Returns whether a list has a session: it must be of the node in the path and of the tenant, if there are such.
pub(crate) fn is_listed(session: &LockSession, request: &Request, tenant: Option<&str>) -> bool {
    let Description { node, owner, .. } = Description::of(session);
    (request.argument.is_empty() || request.argument.eq_ignore_ascii_case(node.as_bytes()))
        && tenant.is_none_or(|name| name == owner)
}

/// Lists all sessions, or those of the node in the path.
pub(crate) async fn list(request: &Request<'_>) -> Served {
    let (sessions, index) = session_waits::list(request).await?;
    let bytes = sessions.iter().map(|session| 4 * size_of::<LockSession>() + session.description.len()).sum();
    let response = request.large_json(bytes, Vec::from_iter(sessions.into_iter().map(Shown))).await;
    Ok(request.with_index(response, Some(index)))
}
