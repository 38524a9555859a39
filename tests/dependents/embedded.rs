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
