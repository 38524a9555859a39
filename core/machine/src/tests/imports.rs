//! The importing state beside histories, functions, renames and drops. The simulator tests it under faults.

use drey_types::Version;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::operation::replication::{ReplicationStep, Token};
use drey_types::unfinished_buckets::staged_name;

use super::*;

fn step(sequence: u64, step: ReplicationStep) -> Command {
    command("app", Write::Replicate { token: Token { claim: 7, sequence }, step })
}

fn claim() -> Command {
    step(0, ReplicationStep::Claim { source: "a Redis".to_owned(), former: 0, adopts_keys: false })
}

/// Returns a replica whose staged copy has a key that lives for a millisecond.
fn staging(creation: Command) -> Replica {
    let mut replica = Replica::of_format(FORMAT_WITH_FORKS);
    let copy = staged_name(&name("app"), GROUPS);
    let ops = vec![BatchOp::Put { key: key("session"), value: "1".into(), ttl_ms: Some(1) }];
    let stage = step(0, ReplicationStep::Stage { copy: copy.clone() });
    for reply in
        replica.run_at(1_000, &[creation, claim(), stage, step(1, ReplicationStep::of_ops(Some(copy), ops, None))])
    {
        reply.unwrap();
    }
    replica
}

fn has_session(replica: &Replica) -> bool {
    replica.machine.catalog().find_record(&replica.store, &name("app"), b"session").unwrap().is_some()
}

#[test]
fn a_swap_keeps_the_settings_and_its_keys_expire_only_after_the_end() {
    for (creation, has_history) in [(create("app"), false), (create_with_history("app", None, 60_000), true)] {
        let mut replica = staging(creation);
        let functions = Write::SetFunctions { former: Version(0), functions: "code".into() };
        replica.run_at(2_000, &[extended("app", functions)]).remove(0).unwrap();
        assert!(!has_session(&replica));
        replica.run_at(3_000, &[step(1, ReplicationStep::Swap { progress: "9".into() })]).remove(0).unwrap();
        replica.run_at(4_000, &[]);
        replica.assert_stored();
        assert!(has_session(&replica) && replica.machine.has_functions(&name("app")));
        assert_eq!(replica.machine.histories().contains_key(&name("app")), has_history);
        replica.run_at(5_000, &[step(0, ReplicationStep::End)]).remove(0).unwrap();
        replica.run_at(6_000, &[]);
        assert!(!has_session(&replica));
    }
}

#[test]
fn an_importing_bucket_is_not_replaced_and_a_drop_takes_its_staged_copy_along() {
    let mut replica = staging(create("app"));
    let Ok(Reply::Created { bucket, .. }) = replica.run_one(create("other")) else { panic!("it is new") };
    let rename = Write::RenameBucket { to: name("app"), created_version: bucket.created_version, replace: true };
    assert!(replica.run_one(command("other", rename)).unwrap_err().to_string().contains("follows a Redis"));
    replica.run_one(drop_bucket("app")).unwrap();
    assert!(replica.machine.buckets().keys().map(BucketName::as_str).eq(["default", "other"]));
    replica.assert_stored();

    replica.run(&[create("app"), put("app", "key", "value")]).remove(1).unwrap();
    assert!(replica.run_one(claim()).unwrap_err().to_string().contains("the bucket has keys"));
}

#[test]
fn a_quota_that_is_set_during_a_copy_outlasts_the_swap() {
    let mut replica = staging(create("app"));
    let change = drey_types::operation::policy::LimitsChange::new(None, Some(1 << 20), Some(true));
    replica.run_at(2_000, &[command("app", Write::SetLimits(change))]).remove(0).unwrap();
    replica.run_at(3_000, &[step(1, ReplicationStep::Swap { progress: "9".into() })]).remove(0).unwrap();
    replica.assert_stored();
    assert_eq!(replica.machine.buckets()[&name("app")].max_bytes, Some(1 << 20));
    assert!(replica.machine.policy(&name("app")).unwrap().evicts && has_session(&replica));
}
