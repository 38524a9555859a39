use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::error::Error;
use crate::format::FORMAT;
use crate::name::KeyRange;
use crate::system::{Founder, Grant, Identity, Members, Permission};

fn key() -> impl Strategy<Value = Bytes> {
    vec(prop::sample::select(&b"\0.*\\a:/\xff"[..]), 1..4).prop_map(Bytes::from)
}

fn range() -> impl Strategy<Value = KeyRange> {
    let any = (prop::option::of(key()), prop::option::of(key())).prop_map(|(start, end)| KeyRange { start, end });
    let ranges = prop_oneof![any, key().prop_map(KeyRange::of_key), key().prop_map(|it| KeyRange::prefix(it).unwrap())];
    ranges.prop_filter("it has keys", |range| range.contains(range.start.as_deref().unwrap_or(&[0])))
}

proptest! {
    #[test]
    fn the_text_of_a_grant_means_the_same_keys(keys in range()) {
        let grant = KeyGrant { buckets: Buckets::Databases, keys, level: Level::WriteOnly };
        let keys = if grant.has_all_keys() { KeyRange::default() } else { grant.keys.clone() };
        prop_assert_eq!(grant.to_string().parse(), Ok(KeyGrant { keys, ..grant }));
    }

    #[test]
    fn a_set_covers_a_range_if_no_key_of_it_is_missing(ranges in vec(range(), 0..5), asked in range()) {
        let set: KeySet = ranges.iter().cloned().collect();
        // The first missing key is at the start, or at the end of a granted range.
        let first = asked.start.clone().unwrap_or(Bytes::from_static(&[0]));
        let mut candidates = ranges.iter().flat_map(|range| &range.end).chain([&first]).filter(|key| asked.contains(key));
        prop_assert_eq!(set.covers(&asked), candidates.all(|key| ranges.iter().any(|range| range.contains(key))));
        prop_assert_eq!(set.contains(&first), ranges.iter().any(|range| range.contains(&first)));
    }
}

#[test]
fn ambiguous_grants_are_refused() {
    for text in ["a/b*c:read", "a/:read", "/a*:read", "user:*:read", "a/b*:admin", "a/z..b:read", "a/\\x+1:read", "a/b"]
    {
        assert!(text.parse::<KeyGrant>().is_err(), "{text}");
    }
}

fn members() -> Members {
    let mut members = Members::bootstrap(&[Founder::numbered(1)]);
    members.raise_format(FORMAT, 0);
    for (name, is_admin) in [("root", true), ("old", false)] {
        // The first releases have accepted such a pattern of buckets.
        let grants = vec![Grant { buckets: "config/a*".to_owned(), permission: Permission::Write }];
        let token = Some([u8::from(is_admin); 32]);
        let identity = Identity { name: name.to_owned(), token, is_admin, grants, created_ms: 1, expires_ms: None };
        members.create_identity(&identity, false).unwrap();
    }
    members
}

fn putting(members: &Members, record: impl Into<Record>) -> AccessChange {
    let mut change = AccessChange::default();
    change.put(members.identities(), record);
    change
}

#[test]
fn a_change_stores_only_its_records_and_keeps_earlier_identities() {
    let mut members = members();
    let earlier = members.identities().get("old").cloned();
    let role = Role { name: "readers".to_owned(), grants: vec!["config/a*:read".parse().unwrap()] };
    assert_eq!(members.change_access(&putting(&members, role)).unwrap().len(), 3);
    let user = User { roles: vec!["readers".to_owned()], ..User::new("app".to_owned(), 2) };
    let change = putting(&members, user.clone());
    let rival = putting(&members, User { is_enabled: false, ..user });
    assert_eq!(members.change_access(&change), Ok(vec![RecordName::User("app".to_owned())]));
    assert_eq!(members.change_access(&change), Ok(Vec::new()));
    assert_eq!(members.change_access(&rival), Err(Error::ConditionFailed));
    assert_eq!(Members::decode(members.encode()).unwrap(), members);

    let identities = members.identities().clone();
    let uses_config = |name| Privileges::of(identities.user(name).unwrap(), &identities).uses("config");
    assert!(uses_config("app") && !uses_config("old"));
    assert_eq!(identities.get("old"), earlier.as_ref());
    assert_eq!(identities.get("app").unwrap().grants, []);

    let mut removal = AccessChange::default();
    removal.remove(&identities, RecordName::Role("readers".to_owned()));
    assert_eq!(members.change_access(&removal).unwrap().len(), 2);
    assert!(members.identities().user("app").unwrap().roles.is_empty());
}

#[test]
fn the_last_administrator_cannot_be_locked_out() {
    let members = members();
    let edits: [fn(&mut User); 5] = [
        |user| user.is_admin = false,
        |user| user.is_enabled = false,
        |user| user.expires_ms = Some(u64::MAX),
        |user| user.secrets[0].expires_ms = Some(u64::MAX),
        |user| *user = User { secrets: Vec::new(), by_certificate: true, ..user.clone() },
    ];
    for edit in edits {
        let mut root = User::clone(members.identities().user("root").unwrap());
        edit(&mut root);
        assert!(matches!(members.clone().change_access(&putting(&members, root)), Err(Error::Refused(_))));
    }
}

#[test]
fn a_user_of_the_maximum_size_stays_valid_when_its_home_is_kept() {
    let with_rule = |bytes: usize| User {
        grants: ["first:read", "second:read"].map(|grant| grant.parse().unwrap()).into(),
        commands: Some(vec!["+".repeat(bytes)]),
        ..User::new("app".to_owned(), 2)
    };
    let is_valid = |user: &User| Record::from(user.clone()).validate().is_ok();
    let mut user = (0..RECORD_BYTES_MAX).rev().map(with_rule).find(is_valid).unwrap();
    let mut members = members();
    members.change_access(&putting(&members, user.clone())).unwrap();
    user.grants.reverse();
    members.change_access(&putting(&members, user)).unwrap();
    let stored = members.identities().user("app").unwrap();
    assert_eq!(stored.stored_home().map(|home| home.etcd.as_str()), Some("first"));
    assert!(is_valid(stored));
}

#[test]
fn only_the_names_of_users_with_certificates_are_remembered_for_ever() {
    let mut members = members();
    let mut add_and_remove = |name: &str, had_certificate: bool| {
        let user = User { by_certificate: true, ..User::new(name.to_owned(), 2) };
        members.change_access(&putting(&members, user)).unwrap();
        let mut removal = AccessChange::default();
        removal.remove(members.identities(), RecordName::User(name.to_owned()));
        if !had_certificate {
            removal.note_without_certificate(name.to_owned());
        }
        members.change_access(&removal).unwrap();
    };
    add_and_remove("with", true);
    (0..5_000).for_each(|number| add_and_remove(&format!("job-{number}"), false));
    assert_eq!(["with", "job-0", "job-4999"].map(|name| members.has_or_had_identity(name)), [true, false, true]);
}
