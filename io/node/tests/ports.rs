//! Ports for nodes that must know their address before they start.

use std::sync::Mutex;

use tokio::net::TcpSocket;

/// Returns an address of loopback at which nothing listens, and reserves it until the tests end.
///
/// A socket stays bound to it without listening. So the system gives the port to no other test, also
/// while a node is down, but a node can still bind it.
pub(crate) fn reserve_address() -> String {
    static RESERVED: Mutex<Vec<TcpSocket>> = Mutex::new(Vec::new());
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.set_reuseaddr(true).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    RESERVED.lock().unwrap().push(socket);
    address
}
