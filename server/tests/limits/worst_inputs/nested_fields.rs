//! Sends requests of nearly the largest size whose fields are all inside a nested message. An unoptimized node needs
//! seconds to walk them, so its watchdog could end it if that happened on an executor.

use super::grpc::field;
use super::target::{Outcome, Target};
use crate::support::processes::Cluster;

#[test]
#[ignore = "long: .ci/full long-tests"]
fn millions_of_nested_fields_do_not_block_the_executor() {
    let mut cluster = Cluster::start_single_with(&["--shards", "1", "--max-request-bytes", "64MiB"]);
    let target = Target { address: cluster.address(0).to_owned(), token: None, bucket: "default".to_owned() };
    let unknown = field(15, b"").repeat(30 << 20);
    let put = [field(1, b"default"), field(2, b"key"), field(5, &unknown)].concat();
    let calls = [
        ("/drey.v1.Kv/Put", put, "condition"),
        ("/drey.v1.Kv/Load", field(2, &unknown), "type"),
        ("/etcdserverpb.KV/Txn", field(2, &unknown), "etcdserver"),
    ];
    for (path, request, reason) in calls {
        let node_before = cluster.cpu_time(0);
        let shard_before = cluster.thread_cpu_time(0, "drey-shard-0");
        let outcome = target.grpc(path, &[request], usize::MAX);
        let is_refused = matches!(&outcome, Outcome::Refused(error) if error.contains(reason));
        assert!(is_refused, "{path}: {outcome:?}\n{}", cluster.logs());
        let shard = cluster.thread_cpu_time(0, "drey-shard-0") - shard_before;
        let node = cluster.cpu_time(0) - node_before;
        println!("{path}: the shard takes {shard:?} of {node:?}");
        assert!(shard < node / 4);
    }
    cluster.stop(0);
}
