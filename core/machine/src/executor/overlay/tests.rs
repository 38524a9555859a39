#![allow(clippy::unwrap_used)]

use super::*;

fn key(name: &'static str) -> Key {
    Key::new(name).unwrap()
}

fn overlay() -> Overlay {
    let entry = |name: &'static str, ttl_ms| Some(Entry::plain(name.into(), "1".into(), Version(7), ttl_ms));
    let mut overlay = Overlay::default();
    overlay.add_entries(vec![key("a"), key("b"), key("c")], vec![entry("a", Some(500)), entry("b", None), None]);
    overlay
}

#[test]
fn each_changed_key_gets_one_write_that_keeps_its_other_properties() {
    let mut overlay = overlay();
    overlay.replace(&key("a"), "2".into()).unwrap();
    assert_eq!(overlay.entry(&key("a")).unwrap().unwrap().ttl_ms, Some(500));
    assert_eq!(overlay.expire(&key("b"), Some(9)), Ok(true));
    overlay.replace(&key("c"), "new".into()).unwrap();
    assert_eq!(overlay.delete(&key("c")), Ok(true));
    overlay.put(&key("d"), "blind".into(), None);
    let (a, b, d) = (key("a"), key("b"), key("d"));
    let operations = [
        BatchOp::Replace { key: a, value: "2".into() },
        BatchOp::Expire { key: b, ttl_ms: Some(9) },
        BatchOp::Put { key: d, value: "blind".into(), ttl_ms: None },
    ];
    assert_eq!(overlay.operations(), operations);
    let compared: Vec<_> = overlay.comparisons().collect();
    let versions = [("a", 7), ("b", 7), ("c", 0)];
    assert_eq!(compared, versions.map(|(name, version)| (key(name), Condition::VersionIs(Version(version)))));
}

#[test]
fn a_roll_back_returns_to_the_last_savepoint() {
    let mut overlay = overlay();
    overlay.put(&key("a"), "kept".into(), None);
    let (operations, bytes) = (overlay.operations(), overlay.pending_bytes());
    overlay.set_savepoint();
    for value in ["lost", "also lost", "lost again"] {
        overlay.put(&key("a"), value.into(), Some(5));
        overlay.put(&key("c"), value.into(), None);
        assert_eq!(overlay.delete(&key("b")), Ok(value != "also lost"));
        if value != "lost" {
            overlay.roll_back();
            assert_eq!((overlay.operations(), overlay.pending_bytes()), (operations.clone(), bytes));
        }
    }
}

#[test]
fn keys_that_were_not_read_are_reported() {
    let mut overlay = overlay();
    assert_eq!(overlay.entry(&key("x")), Err(Unread));
    assert_eq!(overlay.delete(&key("y")), Err(Unread));
    assert_eq!(overlay.take_unread(), [key("x"), key("y")]);
}
