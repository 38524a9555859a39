//! A program outside the workspace that embeds a node. `.ci/dependents` builds it.

use std::error::Error;

use drey_io::{Config, Node, Read};
use prost::Message;

#[derive(PartialEq, Message)]
struct Job {
    #[prost(string, tag = 1)]
    name: String,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let job = Job { name: "nightly".to_owned() };
    let node = Node::start(Config::new("data")).await?;
    let leadership = node.bucket("default").election("scheduler").campaign("me").await?;
    node.bucket("default").put("job", job.encode_to_vec()).await?;
    assert!(leadership.release().await?);
    node.close().await?;

    let node = Node::start(Config::new("data")).await?;
    let entry = node.bucket("default").get("job", Read::Linearizable).await?.ok_or("the job is lost")?;
    assert_eq!(Job::decode(entry.value)?, job);
    node.close().await?;
    println!("ok    a program embeds a node");
    Ok(())
}

/// Each name that the manual of a release shows must keep compiling.
#[expect(dead_code, reason = "the tests of the workspace run these calls")]
mod names_of_the_manual {
    use std::error::Error;
    use std::fs::File;
    use std::time::Duration;

    use drey_io::runtime::RuntimeChoice;
    use drey_io::transaction::Transaction;
    use drey_io::{
        Batch, Bucket, Condition, Config, Engine, Lock, Moment, Node, Read, RestoreOptions, Scan, Txn, Watch,
    };

    const MINUTE: Duration = Duration::from_secs(60);

    fn start(engine: Engine, runtime: RuntimeChoice) -> Result<bool, Box<dyn Error>> {
        drey_io::set_memory_budget(1 << 30);
        let config = Config::in_memory().name("n1").listen(":9000").advertise("n1:9000");
        let config = config.initial_members([("n1", "n1:9000")]).cluster_secret_file("secret");
        let node = Node::start_blocking(config.engine(engine).shards(1).runtime(runtime).min_free_disk(0))?;
        drey_io::block_on(node.with_timeout(MINUTE).bucket("default").put("k", "v"))?;
        Ok(node.has_stopped())
    }

    async fn back_up(node: &Node, archive: File) -> Result<(), drey_io::Error> {
        node.backup(["default"]).await?;
        node.restore(archive, RestoreOptions::default()).await?;
        node.snapshot(Some("monday")).await?;
        node.snapshots()?;
        node.restore_snapshot("monday", RestoreOptions::default()).await?;
        node.delete_snapshot("monday").await
    }

    async fn use_keys(bucket: &Bucket, transaction: Transaction) -> Result<(), drey_io::Error> {
        bucket.get_many(["a", "b"], Read::Local).await?;
        bucket.get_range("a".."b", Read::Linearizable).await?;
        for entry in bucket.get_prefix("a", Read::Linearizable).await? {
            println!("{:?} {:?} {} {:?}", entry.key, entry.value, entry.version.0, entry.collection());
        }
        let version = bucket.scan(Scan::range("a".."b").limit(1).at(Moment::Now)).version().await?;
        bucket.watch(Watch::prefix("a").from(version)).await?.next().await?;
        bucket.set_many([("a", "b")]).await?;
        bucket.increment("n", 1).await?;
        let txn =
            Txn::new().when("a", Condition::VersionIs(version)).then(Batch::new().put("a", "b").increment("n", 1));
        assert!(bucket.txn(txn).await?.succeeded);
        bucket.transaction(transaction).await?;
        bucket.delete("a").await?;
        bucket.delete_many(["a"]).await?;
        bucket.delete_prefix("a").await?;
        bucket.delete_range("a".."b").await?;
        bucket.delete_all().await.map(drop)
    }

    async fn use_history(bucket: &Bucket) -> Result<(), drey_io::Error> {
        bucket.set_history(Some(MINUTE)).await?;
        let version = bucket.version_at(Moment::Now).await?;
        bucket.get_at("a", version).await?;
        bucket.get_many_at(["a"], version).await?;
        bucket.key_history("a", None).await?;
        bucket.compact(version).await.map(drop)
    }

    async fn use_locks(bucket: &Bucket) -> Result<(), drey_io::Error> {
        let lock: Option<Lock> = bucket.lock("nightly").time_to_live(MINUTE).wait(MINUTE).acquire().await?;
        println!("{:?}", lock.map(|lock| (lock.version(), lock.left())));
        bucket.election("worker").time_to_live(MINUTE).campaign("n1").await?.lost().await;
        bucket.election("worker").observe().next().await.map(drop)
    }
}
