//! A program outside the workspace that uses the client library. `.ci/dependents` builds it, and passes
//! the address of a node.

use std::error::Error;

use drey_client::Client;
use prost::Message;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bucket = Client::connect(std::env::args().nth(1))?.bucket("default");
    let lock = bucket.lock("counter-lock").acquire().await?.ok_or("the lock is taken")?;
    bucket.put("counter", 42_u64.encode_to_vec()).await?;
    let entry = bucket.get("counter").await?.ok_or("the counter is lost")?;
    assert_eq!(u64::decode(entry.value)?, 42);
    assert!(lock.release().await?);
    println!("ok    a program uses the client");
    Ok(())
}

/// Each name that the manual of a release shows must keep compiling.
#[expect(dead_code, reason = "the tests of the workspace run these calls")]
mod names_of_the_manual {
    use std::error::Error;
    use std::time::Duration;

    use drey_client::proto::{Condition, KeyRange, Moment, RestoreOptions, SetBackupRequest};
    use drey_client::{Bucket, CertificateFiles, Client, ReadMode, Scan, Watch, blocking};

    const MINUTE: Duration = Duration::from_secs(60);

    fn connect() -> Result<Client, Box<dyn Error>> {
        let files = CertificateFiles { ca: Some("ca.crt".into()), certificate: None, key: None };
        Ok(Client::builder(["n1:9000"]).tls(files)?.token("token")?.connect()?)
    }

    async fn back_up(client: &Client) -> Result<(), drey_client::Error> {
        client.restore(RestoreOptions::default(), futures_lite::stream::empty()).await?;
        client.backup(Vec::new()).await?;
        client.snapshot("monday").await?;
        client.list_snapshots().await?;
        client.restore_snapshot("monday", RestoreOptions::default()).await?;
        client.delete_snapshot("monday").await?;
        client.set_backup(SetBackupRequest::default()).await?;
        client.bucket("default").protect(true).await.map(drop)
    }

    async fn use_keys(bucket: &Bucket) -> Result<(), drey_client::Error> {
        let version = bucket.put_with_ttl("a", "b", MINUTE).await?;
        assert!(bucket.put_if("a", "c", Condition::version_is(version)).await?.applied);
        let scan = bucket.scan(Scan::prefix("a").at_version(version).consistent(true)).await?;
        println!("{}", scan.version());
        for entry in scan.collect().await? {
            println!("{:?} {:?} {}", entry.key, entry.value, entry.version);
        }
        bucket.scan(Scan::all()).await?.collect_with_version().await?;
        bucket.count_with_version(Scan::all()).await?;
        let change = bucket.watch(Watch::prefix("a").from(version)).await?.next().await?;
        println!("{:?} {}", change.kind, change.version);
        let mirror = bucket.mirror(KeyRange::with_prefix("a")).await?;
        println!("{:?} {}", mirror.get("a"), mirror.wait_for(version).await?.prefix("a").count());
        Ok(())
    }

    async fn use_history(bucket: &Bucket) -> Result<(), drey_client::Error> {
        bucket.set_history(Some(MINUTE)).await?;
        let version = bucket.version_at(Moment::now(), ReadMode::Linearizable).await?;
        bucket.get_at("a", version).await?;
        bucket.get_many_at(vec!["a".into()], version, ReadMode::Local).await?;
        bucket.key_history("a", None).await?;
        bucket.compact(Moment::now()).await.map(drop)
    }

    async fn use_locks(bucket: &Bucket) -> Result<(), drey_client::Error> {
        let lock = bucket.lock("nightly").time_to_live(MINUTE).wait(MINUTE).acquire().await?;
        println!("{:?}", lock.map(|lock| lock.version()));
        bucket.election("worker").time_to_live(MINUTE).campaign("n1").await?.lost().await;
        bucket.election("worker").observe().next().await.map(drop)
    }

    fn block(bucket: &blocking::Bucket) -> Result<(), drey_client::Error> {
        let version = bucket.scan(Scan::all())?.version();
        bucket.watch(Watch::all().from(version + 1))?.try_for_each(|change| change.map(drop))
    }
}
