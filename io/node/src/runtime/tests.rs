//! Tests of both runtimes, as far as this machine supports them.

use std::{
    cell::{Cell, RefCell},
    net::{SocketAddr, TcpStream as ClientStream},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::*;
use crate::files::log_files::LogDirectory;
use crate::net::admission::{Admissions, ConnectionLimits};
use crate::net::listener::{BoundListener, Connection};
use crate::threads::mailbox::{Mailbox, mailbox};

/// The time limit of each step. It is long, because the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(30);

fn one<S, F, T>(config: &ExecutorConfig, body: S) -> Executors<T>
where
    S: FnOnce(ExecutorContext) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    start(config, vec![body]).unwrap()
}

/// Runs `test` on each runtime that this machine supports.
fn each(name: &str, test: impl Fn(&ExecutorConfig)) {
    test(&ExecutorConfig::new(name, RuntimeKind::Epoll));
    on_io_uring(name, |config| test(&config));
}

/// Runs a test that is only about glommio. Skips it where io_uring is forbidden.
fn on_io_uring(name: &str, test: impl FnOnce(ExecutorConfig)) {
    match uring::probe(uring::CONNECTIONS_DEFAULT) {
        Ok(()) => test(ExecutorConfig::new(name, RuntimeKind::IoUring)),
        Err(why) => println!("not tested: {why}"),
    }
}

/// Joins the executors, with a time limit.
fn join<T: Send + 'static>(executors: Executors<T>) -> Vec<Result<T, ExecutorError>> {
    let (sender, joined) = mpsc::channel();
    thread::spawn(move || sender.send(executors.join()));
    joined.recv_timeout(PATIENCE).expect("the executor hangs")
}

#[test]
fn no_wake_of_another_thread_is_lost() {
    each("wakes", |config| {
        const ROUNDS: u32 = 5_000;
        let (ask, mut asked) = mailbox::<u32>(1);
        let (answer, mut answered) = mailbox::<u32>(1);
        let echo = one(config, |_| async move {
            while let Some(number) = asked.receive().await {
                answer.send(number).unwrap();
            }
        });
        // The watchdog would end a sleep that misses its wake, but not often enough for the time
        // limit.
        let asker = one(config, |_| async move {
            for number in 0..ROUNDS {
                ask.send(number).unwrap();
                assert_eq!(answered.receive().await, Some(number));
            }
        });
        join(asker).remove(0).unwrap();
        join(echo).remove(0).unwrap();
    });
}

#[test]
fn a_task_that_is_always_runnable_starves_no_timer() {
    each("starves", |config| {
        let executors = one(config, |_| async {
            spawn(async {
                loop {
                    yield_now().await;
                }
            });
            let mut timer = sleep(10 * PATIENCE);
            assert!(futures_lite::future::poll_once(&mut timer).await.is_none());
            timer.reset(Duration::from_millis(1));
            timer.await;
        });
        join(executors).remove(0).unwrap();
    });
}

#[test]
fn an_urgent_task_runs_between_the_tasks_of_a_crowd() {
    const CROWD: u32 = 1_500;
    each("crowds", |config| {
        let executors = one(config, |_| async {
            let served = Rc::new(Cell::new(0));
            for _ in 0..CROWD {
                let served = Rc::clone(&served);
                spawn(async move {
                    thread::sleep(Duration::from_millis(1));
                    served.set(served.get() + 1);
                });
            }
            // This task stands for a shard's ticks, which must not wait for the whole crowd.
            let (sender, counts) = crate::threads::mailbox::reply();
            spawn_urgent(async move {
                let mut seen = vec![0];
                while served.get() < CROWD {
                    sleep(Duration::from_millis(1)).await;
                    seen.push(served.get());
                }
                _ = sender.send(seen);
            });
            counts.await.unwrap()
        });
        let seen = join(executors).remove(0).unwrap();
        let at_once = seen.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(at_once < CROWD / 2, "{at_once} tasks ran in a row");
    });
}

/// Listens, and passes all connections to one executor.
fn listen() -> (crate::net::listener::Listener, SocketAddr, Mailbox<Connection>) {
    let bound = BoundListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = bound.address();
    let (sender, connections) = mailbox(1_024);
    let admissions = Admissions::new(ConnectionLimits { unidentified: 10_000, clients: 0, peers: 0 }, 1);
    let listener = bound.accept(admissions, move |connection| sender.send(connection).unwrap()).unwrap();
    (listener, address, connections)
}

/// Drops hundreds of sockets in one turn, several times, while tasks write and sync a log without a
/// pause. Fails if a write is lost. Returns the number of writes.
fn drop_sockets_during_syncs(config: &ExecutorConfig) -> u64 {
    const SOCKETS: usize = 600;
    const ROUNDS: usize = 5;
    const WRITERS: usize = 32;
    raise_descriptor_limit();
    let directory = tempfile::tempdir().unwrap();
    let log = LogDirectory::open(directory.path(), (WRITERS * BLOCK) as u64, 0).unwrap();
    let (listener, address, mut connections) = listen();
    let (end_clients, end) = mpsc::channel();
    let (ended, clients_ended) = mpsc::channel();
    let executors = one(config, {
        let log = log.clone();
        move |_| async move {
            let segment = log.create("a.log", vec![]).await.unwrap();
            let acknowledged = Rc::new(RefCell::new([0_u64; WRITERS]));
            let stop = Rc::new(Cell::new(false));
            let (running, ended) = (Rc::new(Cell::new(WRITERS)), crate::threads::notify::Notify::new());
            for writer in 0..WRITERS {
                let (segment, acknowledged) = (segment.clone(), Rc::clone(&acknowledged));
                let (stop, running, ended) = (Rc::clone(&stop), Rc::clone(&running), ended.clone());
                spawn(async move {
                    for number in 1_u64.. {
                        let fill = |block: &mut [u8]| block.fill(u8::try_from(number % 251).unwrap());
                        segment.write((writer * BLOCK) as u64, BLOCK, fill).await.unwrap();
                        acknowledged.borrow_mut()[writer] = number;
                        if stop.get() {
                            break;
                        }
                    }
                    running.set(running.get() - 1);
                    ended.notify();
                });
            }
            let made = || acknowledged.borrow().iter().sum::<u64>();
            for _ in 0..ROUNDS {
                let mut open = Vec::new();
                for _ in 0..SOCKETS {
                    let mut stream = connections.receive().await.unwrap().into_stream().unwrap();
                    // This leaves a pending read, as on every idle connection.
                    assert_eq!(stream.sniff(1).await.unwrap(), [7]);
                    assert!(futures_lite::future::poll_once(stream.sniff(2)).await.is_none());
                    open.push(stream);
                }
                // The clients close their side during this turn. So each read is already complete
                // when it is cancelled.
                end_clients.send(()).unwrap();
                clients_ended.recv_timeout(PATIENCE).unwrap();
                let before = made();
                open.clear();
                while made() < before + 200 {
                    sleep(Duration::from_millis(1)).await;
                }
            }
            stop.set(true);
            while running.get() > 0 {
                ended.notified().await;
            }
            *acknowledged.borrow()
        }
    });
    let client = thread::spawn(move || {
        for _ in 0..ROUNDS {
            let clients: Vec<ClientStream> = (0..SOCKETS).map(|_| ClientStream::connect(address).unwrap()).collect();
            for mut client in &clients {
                std::io::Write::write_all(&mut client, &[7]).unwrap();
            }
            end.recv_timeout(PATIENCE).unwrap();
            for client in &clients {
                client.shutdown(std::net::Shutdown::Write).unwrap();
            }
            ended.send(()).unwrap();
            for mut client in &clients {
                // The server closes the connection, with or without a reset.
                let _ = std::io::Read::read(&mut client, &mut [0]);
            }
        }
    });
    let acknowledged = join(executors).remove(0).unwrap();
    client.join().unwrap();
    drop(listener);
    let bytes = std::fs::read(log.path().join("a.log")).unwrap();
    for (block, number) in bytes.chunks(BLOCK).zip(acknowledged) {
        let expected = u8::try_from(number % 251).unwrap();
        assert!(block.iter().all(|&byte| byte == expected), "write {number} is not in the file");
    }
    acknowledged.iter().sum()
}

/// The test needs two descriptors per connection, and some systems start with a thousand.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
}

#[test]
fn many_sockets_dropped_at_once_disturb_no_log_write() {
    each("drops", |config| {
        let made = drop_sockets_during_syncs(config);
        assert!(made >= 1_000, "{made}");
    });
    on_io_uring("late-drops", |mut config| {
        // Too small for so many completions, which the kernel must then keep.
        config.ring_depth = Some(128);
        drop_sockets_during_syncs(&config);
    });
}

#[test]
fn tasks_that_wait_are_dropped_when_their_executor_ends() {
    each("ends", |config| {
        struct Dropped(Arc<AtomicBool>);
        impl Drop for Dropped {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let dropped = Arc::new(AtomicBool::new(false));
        let executors = one(config, {
            let dropped = Dropped(Arc::clone(&dropped));
            |_| async {
                spawn(async move {
                    std::future::pending::<()>().await;
                    drop(dropped);
                });
                yield_now().await;
            }
        });
        join(executors).remove(0).unwrap();
        assert!(dropped.load(Ordering::Relaxed));
    });
}

#[test]
fn a_cancelled_task_is_dropped_and_a_stale_handle_cancels_nobody() {
    each("cancels", |config| {
        let executors = one(config, |_| async {
            let (owned, weak) = {
                let owned = Rc::new(());
                let weak = Rc::downgrade(&owned);
                (owned, weak)
            };
            let first = spawn(async move {
                std::future::pending::<()>().await;
                drop(owned);
            });
            yield_now().await;
            assert!(weak.upgrade().is_some());
            first.cancel();
            while weak.upgrade().is_some() {
                yield_now().await;
            }
            // The second task uses the slot of the first one.
            let ran = Rc::new(Cell::new(false));
            spawn({
                let ran = Rc::clone(&ran);
                async move {
                    sleep(Duration::from_millis(1)).await;
                    ran.set(true);
                }
            });
            yield_now().await;
            first.cancel();
            sleep(Duration::from_millis(20)).await;
            ran.get()
        });
        assert!(join(executors).remove(0).unwrap());
    });
}

#[test]
fn a_spawned_task_waits_for_its_turn() {
    each("queues", |config| {
        let executors = one(config, |_| async {
            let ran = Rc::new(Cell::new(false));
            spawn({
                let ran = Rc::clone(&ran);
                async move { ran.set(true) }
            });
            let at_once = ran.get();
            yield_now().await;
            (at_once, ran.get())
        });
        assert_eq!(join(executors).remove(0).unwrap(), (false, true));
    });
}

#[test]
fn a_panic_ends_its_executor_with_its_message() {
    each("panics", |config| {
        let executors = one(config, |_| async {
            spawn(async { panic!("as the test wants") });
            std::future::pending::<()>().await;
        });
        let error = join(executors).remove(0).unwrap_err();
        assert_eq!(error.to_string(), "the executor panics-0 panicked: as the test wants");
    });
}

#[test]
fn a_blocking_call_neither_stops_the_executor_nor_takes_it_down() {
    each("blocks", |config| {
        let executors = one(config, |_| async {
            let (release, held) = mpsc::channel();
            let call = blocking(move || held.recv_timeout(PATIENCE).is_ok());
            spawn(async move {
                sleep(Duration::from_millis(1)).await;
                release.send(()).unwrap();
            });
            let released = call.await.unwrap();
            let panicked = blocking(|| panic!("as the test wants")).await.unwrap_err().to_string();
            (released, panicked, blocking(|| 3).await.unwrap())
        });
        assert_eq!(join(executors).remove(0).unwrap(), (true, "a blocking call panicked".to_owned(), 3));
    });
}

#[test]
fn a_stall_is_measured() {
    each("stalls", |config| {
        const BLOCKED: Duration = Duration::from_millis(150);
        let executors = one(config, |_| async {
            let started = Instant::now();
            let mut stall = Duration::ZERO;
            // On a busy machine, the poke that has to wait can itself be late.
            while stall < BLOCKED - Duration::from_millis(50) && started.elapsed() < PATIENCE {
                sleep(Duration::from_millis(50)).await;
                take_stall_max();
                let blocked = Instant::now();
                while blocked.elapsed() < BLOCKED {}
                sleep(Duration::from_millis(50)).await;
                stall = take_stall_max();
            }
            stall
        });
        let stall = join(executors).remove(0).unwrap();
        assert!(stall >= Duration::from_millis(100), "{stall:?}");
    });
}

#[test]
fn a_file_system_without_direct_io_is_written_through_the_page_cache() {
    each("buffered", |config| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, [0; 3 * BLOCK]).unwrap();
        let executors = one(config, {
            let path = path.clone();
            |_| async move {
                let file = AlignedFile::open_with(&path, 0).unwrap();
                let buffer = AlignedBuffer::fill(2 * BLOCK, |bytes| bytes.fill(5)).unwrap();
                file.write_synced(BLOCK as u64, buffer).await.unwrap();
                file.is_direct()
            }
        });
        assert!(!join(executors).remove(0).unwrap());
        let bytes = std::fs::read(&path).unwrap();
        assert!(bytes[..BLOCK].iter().all(|&byte| byte == 0) && bytes[BLOCK..].iter().all(|&byte| byte == 5));
    });
}
