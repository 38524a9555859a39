//! The example in docs/clients.md. Start a node with `drey start`, and then run:
//! `cargo run -p drey-client --example session`

use std::error::Error;
use std::time::Duration;

use drey_client::proto::Condition;
use drey_client::{Client, Scan};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9000".to_owned());
    let db = Client::connect([node])?.bucket("default");
    db.put_with_ttl("session", "42", Duration::from_secs(300)).await?;
    let session = db.get("session").await?.ok_or("it has expired")?;
    println!("{:?}", session.value);
    let unchanged = Condition::version_is(session.version);
    println!("changed: {}", db.put_if("session", "43", unchanged).await?.applied);
    for entry in db.scan(Scan::prefix("sess")).await?.collect().await? {
        println!("{:?}", entry.key);
    }
    Ok(())
}
