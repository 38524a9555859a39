//! Both sides of a [link through a third member](drey_core::wire::route).
//!
//! The dialing node names its target in an ordinary handshake with the relay, so only a member can use a relay, and
//! only to reach another member. The relay connects to the target, and sends one byte. Both then drop their TLS, and
//! the relay copies the bytes of the connection, which the two ends protect themselves.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_core::format::FORMAT_WITH_RELAYS;
use drey_core::system::Member;
use drey_core::{NodeId, ShardId};
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};
use futures_rustls::TlsStream;

use super::dial::{LinkError, Way, connect, connect_to_any};
use super::handshake::{HANDSHAKE_TIMEOUT, with_time_limit};
use crate::net::stream::Stream;
use crate::node::shared::Shared;
use crate::runtime::{self, ReadHalf, TcpStream, WriteHalf};
use crate::shard::handle::ShardHandle;

const CONNECTED: u8 = 1;
const COPY_BYTES: usize = 64 << 10;

/// Returns a connection to the port of `target`, through `relay`.
pub(super) async fn open(handle: &ShardHandle, relay: &Member, target: NodeId) -> Result<TcpStream, LinkError> {
    let mut accepted = connect(handle, relay, &relay.address, Way::ToRelayFor(target)).await?;
    if accepted.format < FORMAT_WITH_RELAYS {
        return Err("its version relays no links".to_owned().into());
    }
    let connected = async {
        let read = accepted.stream.read_exact(&mut [0]).await;
        read.map_err(|_| "it cannot connect to the peer either".to_owned())
    };
    with_time_limit(HANDSHAKE_TIMEOUT, connected).await?;
    Ok(without_tls(accepted.stream))
}

/// Connects a member that has asked for it to `target`, until either side closes its connection.
pub(super) async fn serve(shared: &Shared, mut stream: Stream, target: NodeId) -> Result<(), String> {
    let address = shared.roster.members().get(target).map(|member| member.address.clone());
    let address = address.filter(|_| target != shared.node()).ok_or("it asks for a relay to no other member")?;
    // That member is usually down, which the link of this node reports.
    let Ok(onward) = connect_to_any(&address).await else { return Ok(()) };
    let relayed = async {
        stream.write_all(&[CONNECTED]).await?;
        stream.flush().await?;
        let (from_origin, to_origin) = without_tls(stream).split();
        let (from_target, to_target) = onward.split();
        future::race(copy(from_origin, to_target), copy(from_target, to_origin)).await
    };
    relayed.await.map_err(|error| error.to_string())
}

async fn copy(mut from: ReadHalf<TcpStream>, mut to: WriteHalf<TcpStream>) -> io::Result<()> {
    let mut bytes = vec![0; COPY_BYTES];
    loop {
        match from.read(&mut bytes).await? {
            0 => return Ok(()),
            read => to.write_all(&bytes[..read]).await?,
        }
        to.flush().await?;
        // A member that never stops sending must not block the executor.
        runtime::yield_now().await;
    }
}

/// Each side has read all that the other has sent before this, so TLS holds no bytes back.
fn without_tls(stream: Stream) -> TcpStream {
    match stream {
        Stream::Plain(stream) => stream,
        Stream::Tls(stream, _) => match *stream {
            TlsStream::Client(stream) => stream.into_inner().0,
            TlsStream::Server(stream) => stream.into_inner().0,
        },
    }
}

/// How each shard of a node reaches each peer.
#[derive(Default)]
pub(crate) struct Routes(Mutex<BTreeMap<(ShardId, NodeId), LinkRoute>>);

struct LinkRoute {
    relay: Option<NodeId>,
    can_peer_relay: bool,
}

impl Routes {
    /// Records a link until the result is dropped.
    pub(super) fn note(&self, peer: NodeId, shard: ShardId, relay: Option<NodeId>, can_peer_relay: bool) -> impl Drop {
        struct Noted<'a>(&'a Routes, (ShardId, NodeId));
        impl Drop for Noted<'_> {
            fn drop(&mut self) {
                self.0.links().remove(&self.1);
            }
        }
        self.links().insert((shard, peer), LinkRoute { relay, can_peer_relay });
        Noted(self, (shard, peer))
    }

    /// Returns the members that a shard can ask to relay a link, in ascending order.
    pub(super) fn possible_relays(&self, shard: ShardId) -> Vec<NodeId> {
        let links = self.links();
        let direct =
            links.iter().filter(|((of, _), route)| *of == shard && route.relay.is_none() && route.can_peer_relay);
        direct.map(|((_, peer), _)| *peer).collect()
    }

    /// Returns the peers that any shard reaches only through a relay, each with that relay.
    pub(crate) fn relayed(&self) -> BTreeMap<NodeId, NodeId> {
        self.links().iter().filter_map(|((_, peer), route)| Some((*peer, route.relay?))).collect()
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<(ShardId, NodeId), LinkRoute>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
