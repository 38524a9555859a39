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
