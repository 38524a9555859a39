//! Executors for tests, which are joined with a time limit, and connections to them.

use std::{net::SocketAddr, sync::mpsc, thread, time::Duration};

use drey_node::{
    admission::{Admissions, ConnectionLimits},
    listener::{BoundListener, Connection, Listener},
    mailbox::{Mailbox, mailbox},
    runtime::{ExecutorConfig, ExecutorContext, Executors, RuntimeKind, start},
};

/// The time limit of each step. It is long, because the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Starts one executor with one body.
pub(crate) fn one<S, F, T>(body: S) -> Executors<T>
where
    S: FnOnce(ExecutorContext) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    start(&ExecutorConfig::new("test", RuntimeKind::best()), vec![body]).unwrap()
}

/// Returns the results of all executors. Panics if they do not end in time.
pub(crate) fn join<T: Send + 'static>(executors: Executors<T>) -> Vec<T> {
    let (sender, joined) = mpsc::channel();
    thread::spawn(move || sender.send(executors.join()));
    let results = joined.recv_timeout(PATIENCE).expect("the executors hang");
    results.into_iter().map(|result| result.unwrap()).collect()
}

/// Runs one body to the end, on its own executor.
pub(crate) fn run<S, F, T>(body: S) -> T
where
    S: FnOnce(ExecutorContext) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    join(one(body)).remove(0)
}

/// Listens on a port that the system chooses. The connections arrive in the mailbox.
pub(crate) fn listen() -> (Listener, Mailbox<Connection>) {
    let (sender, connections) = mailbox(1_024);
    let bound = BoundListener::bind(loopback()).unwrap();
    let admissions = Admissions::new(ConnectionLimits { unidentified: 1_000, clients: 0, peers: 0 }, 1);
    let listener = bound.accept(admissions, move |connection| sender.send(connection).unwrap()).unwrap();
    (listener, connections)
}
