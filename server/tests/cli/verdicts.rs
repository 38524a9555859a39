//! Tests the verdict of `drey cluster`, and that advice follows from the state of a cluster.

use std::time::{Duration, Instant};

use crate::support::command_line::{CommandResult, Home};
use crate::support::processes::Cluster;

#[test]
fn the_verdict_and_the_advice_follow_the_loss_of_members() {
    let (mut cluster, home) = (Cluster::start(), Home::new());
    let address = cluster.address(0).to_owned();
    let until = |line: &str, is_reached: &dyn Fn(&CommandResult) -> bool| {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let result = home.drey(&format!("{line} --server {address} --output text"));
            if is_reached(&result) {
                return result;
            }
            assert!(Instant::now() < deadline, "{result:?}");
        }
    };
    let exit_code = |verdict: &str| until("cluster --check", &|result| result.text().starts_with(verdict)).code;
    assert_eq!(exit_code("healthy: 3 members"), Some(0));
    let taken = until("join n2 127.0.0.1:1", &|result| result.code == Some(5));
    assert!(taken.err.contains("another name") && !taken.err.contains("remove"), "{taken:?}");
    cluster.kill(2);
    assert_eq!(exit_code("degraded: n3 is not reachable"), Some(3));
    let advice = until("cluster", &|result| result.text().starts_with("degraded"));
    assert!(advice.text().contains("if it is gone for good: drey remove n3"), "{advice:?}");
    cluster.kill(1);
    assert_eq!(exit_code("unavailable: n2, n3 are not reachable; a majority needs 2"), Some(4));
    assert!(!until("cluster", &|result| result.text().starts_with("unavailable")).text().contains("remove"));
    let refused = until("get k --timeout 2s", &|result| {
        assert!(!result.err.contains("try: drey start"), "{result:?}");
        result.err.contains("no_leader")
    });
    refused.failed(4, &["which members are missing"]);
    home.drey("rm k").failed(2, &["drey delete KEY"]);
}
