//! Pairs whose outcome the table cannot express.

use drey_client::proto::ReplicateRequest;
use drey_client::proto::replicate_request::Step;

use super::subject::{self, Subject};
use crate::support::command_line::Home;

#[test]
fn a_renamed_or_copied_key_expires_when_its_lease_would_end() {
    let cluster = subject::start_node();
    super::enter_all_states(&cluster);
    let leases = Subject::new(&cluster, "leases".to_owned());
    leases.redis(&["COPY k copied", "RENAME k renamed"]).unwrap();
    for key in ["copied", "renamed"] {
        assert!(super::states::expires(&leases, key), "{key}");
    }
}

#[test]
fn a_dump_during_the_first_copy_from_redis_is_refused() {
    let cluster = subject::start_node();
    let default = Subject::new(&cluster, "default".to_owned());
    let claim =
        ReplicateRequest { step: Step::Claim.into(), claim: 5, source: "redis://old".into(), ..Default::default() };
    default.replicate(claim).unwrap();
    for refusal in [default.drey(&Home::new(), "export file"), default.redis(&["REPLCONF rdb-only 1", "SYNC"])] {
        assert!(
            refusal.as_ref().is_err_and(|error| error.contains("is importing, and has no keys yet")),
            "{refusal:?}"
        );
    }
}

/// The lost members may have ended the import, and given the next revisions to other writes.
#[test]
fn revisions_jump_at_the_cutover_after_a_recovery() {
    let cluster = subject::start_node();
    super::enter_all_states(&cluster);
    let (cluster, _) = super::procedures::recover(cluster);
    let keyspace = Subject::new(&cluster, "etcd-follow".to_owned());
    assert!(super::states::follows_etcd(&keyspace));
    let entries = keyspace.contents().unwrap();
    let version_of = |key| entries.iter().find(|entry| entry[0] == key).unwrap()[2].as_u64().unwrap();
    assert_eq!(version_of("next"), 12);
    assert!(version_of("probe") > 1 << 40, "{entries:?}");
}
