//! Three processes that each embed a node, and elect one of them to do a job. Start each in a terminal
//! of its own, then kill the one that works, and start it again:
//!
//! ```sh
//! cargo run --example elected_worker -- n1    # and n2, and n3
//! ```
//!
//! Further arguments are a directory for the data, and the addresses of the three members.

use std::error::Error;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use drey_io::{Config, Lock, Node, block_on};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const ADDRESSES: &str = "127.0.0.1:7721,127.0.0.1:7722,127.0.0.1:7723";

/// The others take over this long after the worker has failed.
const TIME_TO_LIVE: Duration = Duration::from_secs(3);
/// One step of the job takes this long.
const STEP: Duration = Duration::from_millis(200);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().ok_or("name this member: n1, n2 or n3")?;
    let directory = arguments.next().unwrap_or_else(|| "target/example-election".to_owned());
    let addresses = arguments.next().unwrap_or_else(|| ADDRESSES.to_owned());
    let members: Vec<(&str, &str)> = NAMES.into_iter().zip(addresses.split(',')).collect();
    let (_, address) = *members.iter().find(|(member, _)| *member == name).ok_or("the members are n1, n2 and n3")?;

    let config = Config::new(Path::new(&directory).join(&name)).name(&name).listen(address).initial_members(members);
    let node = block_on(Node::start(config))?;
    let election = node.bucket("default").election("worker").time_to_live(TIME_TO_LIVE);
    while !node.has_stopped() {
        match block_on(election.campaign(&name)) {
            Ok(leadership) => work(&name, &leadership),
            // The cluster has no quorum while two members are down.
            Err(error) => {
                eprintln!("{name} cannot campaign: {error}");
                sleep(STEP);
            }
        }
    }
    Err("the node has stopped".into())
}

/// Does one step after the other, while the leadership is certain to outlast the next one.
fn work(name: &str, leadership: &Lock) {
    while leadership.left() > STEP {
        // A resource that refuses lower tokens than it has seen is also safe from a frozen worker.
        println!("{name} works with token {}", leadership.version().0);
        sleep(STEP);
    }
}
