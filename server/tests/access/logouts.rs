//! Tests that a logout of the dashboard holds in the whole cluster.

use crate::support::processes::Cluster;
use crate::support::site::{Site, until};

#[test]
fn a_logout_holds_on_all_nodes_and_closes_no_other_session() {
    let mut site = Site::of(Cluster::start());
    let closed = site.log_in(&site.root);
    let other = site.log_in(&site.root);
    site.node = 1;
    until("the session works on another node", || site.request("GET /v1/buckets", &closed, "").status == 200);
    assert_eq!(site.request("POST /logout", &closed, "").status, 200);
    for node in 0..3 {
        site.node = node;
        until("the node refuses the session", || site.request("GET /v1/buckets", &closed, "").status == 401);
        until("the node serves the other one", || site.request("GET /v1/buckets", &other, "").status == 200);
    }
}
