//! Reads the users of a Redis, or of its ACL file, with the hashes of their passwords.

use std::collections::HashSet;
use std::path::Path;

use bytes::Bytes;
use drey_client::proto::ImportUserRequest;
use redis_protocol::resp2::types::OwnedFrame::{Array, BulkString};

use super::RedisUrl;
use super::link::words;
use super::topology::Topology;
use crate::Failure;
use crate::buckets::import::SourceArgs;
use crate::buckets::import::users::Found;

const FILE_BYTES_MAX: usize = 16 << 20;

pub(in crate::buckets::import) fn read(args: &SourceArgs, url: &RedisUrl) -> Result<Found, Failure> {
    let mut link = Topology::find(url)?.primaries[0].connect()?;
    let Array(lines) = link.ask(words("ACL LIST"))? else { return Err(link.server.unexpected()) };
    let mut found = nobody();
    for line in lines {
        let BulkString(line) = line else { return Err(link.server.unexpected()) };
        add_user(&mut found, args, &line).ok_or_else(|| link.server.unexpected())?;
    }
    Ok(found)
}

/// Reads a file such as `users.acl`. The lines of a `redis.conf` that begin with `user` have the same form.
pub(in crate::buckets::import) fn read_file(args: &SourceArgs, path: &Path) -> Result<Found, Failure> {
    let what = format!("cannot read the users in {}", crate::output::without_login(&path.to_string_lossy()));
    let failed = |why: &str| Failure::usage(&what, why, "an ACL file of Redis, or a redis:// or etcd:// address");
    let path = if path.as_os_str() == "-" { Path::new("/dev/stdin") } else { path };
    let text = drey_text::read_file(path, FILE_BYTES_MAX).map_err(|error| failed(&error.to_string()))?;
    let mut found = nobody();
    let mut names = HashSet::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // The line may have a password, so the error does not repeat it.
        let name = add_user(&mut found, args, line.as_bytes());
        let name = name.ok_or_else(|| failed(&format!("line {number} does not begin with `user NAME`")))?;
        if !names.insert(name) {
            return Err(failed(&format!("line {number} defines a user for the second time")));
        }
    }
    if names.is_empty() { Err(failed("it has no users")) } else { Ok(found) }
}

fn nobody() -> Found {
    let note = "none of them can manage users before `drey token update NAME --admin`".to_owned();
    Found { notes: vec![note], ..Found::default() }
}

/// Adds the user of a line such as `user app on >secret ~app:* +@all`, and returns its name.
fn add_user(found: &mut Found, args: &SourceArgs, line: &[u8]) -> Option<Bytes> {
    let words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let words: Vec<_> = words.map(Bytes::copy_from_slice).collect();
    let [keyword, name, rules @ ..] = &words[..] else { return None };
    if !keyword.eq_ignore_ascii_case(b"user") {
        return None;
    }
    if name == "default" && rules.iter().any(|rule| rule.eq_ignore_ascii_case(b"nopass")) {
        found.notes.insert(0, "the default user has no password, and is not copied: see --allow-anonymous".to_owned());
        return Some(name.clone());
    }
    found.users.push(ImportUserRequest {
        name: String::from_utf8_lossy(name).into_owned(),
        bucket: args.bucket.clone().unwrap_or_default(),
        // A request without rules would create a user of etcd.
        acl_rules: if rules.is_empty() { vec![Bytes::from_static(b"off")] } else { rules.to_vec() },
        ..ImportUserRequest::default()
    });
    Some(name.clone())
}
