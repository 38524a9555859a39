//! Reads the users of a Redis, with the hashes of their passwords.

use bytes::Bytes;
use drey_client::proto::ImportUserRequest;
use redis_protocol::resp2::types::OwnedFrame::{Array, BulkString};

use super::RedisUrl;
use super::link::words;
use super::topology::Topology;
use crate::Failure;
use crate::buckets::import::SourceArgs;
use crate::buckets::import::users::Found;

pub(in crate::buckets::import) fn read(args: &SourceArgs, url: &RedisUrl) -> Result<Found, Failure> {
    let mut link = Topology::find(url)?.primaries[0].connect()?;
    let Array(lines) = link.ask(words("ACL LIST"))? else { return Err(link.server.unexpected()) };
    let mut found = Found::default();
    for line in lines {
        let BulkString(line) = line else { return Err(link.server.unexpected()) };
        let words: Vec<_> = line.split(|byte| *byte == b' ').map(Bytes::copy_from_slice).collect();
        let [_, name, rules @ ..] = &words[..] else { return Err(link.server.unexpected()) };
        if name == "default" && rules.iter().any(|rule| rule == "nopass") {
            found.notes.push("the default user has no password, and is not copied: see --allow-anonymous".to_owned());
            continue;
        }
        found.users.push(ImportUserRequest {
            name: String::from_utf8_lossy(name).into_owned(),
            bucket: args.bucket.clone().unwrap_or_default(),
            acl_rules: rules.to_vec(),
            ..ImportUserRequest::default()
        });
    }
    found.notes.push("none of them can manage users before `drey token update NAME --admin`".to_owned());
    Ok(found)
}
