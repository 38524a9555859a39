//! The tasks of an extension, while all threads for tasks are occupied.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::executor::{Outcome, Overlay, Task};
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_node::extension::extend_with;
use drey_node::{Config, Extension, Node, block_on};

use crate::executors::PATIENCE;

/// Its tasks return their programs, once the gate is not locked.
#[derive(Default)]
struct Echo {
    gate: RwLock<()>,
    started: AtomicUsize,
}

impl Extension for Echo {
    fn run(&self, task: &Task, _: &mut Overlay) -> Outcome {
        self.started.fetch_add(1, Ordering::SeqCst);
        drop(self.gate.read());
        Outcome::Replied(task.program.clone())
    }

    fn answer(&self, question: Bytes) -> Bytes {
        question
    }
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_task_that_times_out_while_it_waits_for_a_thread_is_dropped() {
    let node = Node::start_blocking(Config::in_memory()).unwrap();
    let handle = node.handle();
    let echo = Arc::new(Echo::default());
    extend_with(&handle, Arc::clone(&echo));
    let execute = |bucket: usize, program: Bytes, timeout: Duration| {
        let task = Task::new(BucketName::new(format!("b{bucket}")).unwrap(), Owner::ANONYMOUS, program);
        block_on(handle.execute(task, u64::try_from(timeout.as_millis()).unwrap()))
    };
    let limits = block_on(handle.status()).unwrap().limits;
    let threads = usize::try_from(limits.iter().find(|limit| limit.name == "task_threads").unwrap().max).unwrap();
    for bucket in 0..=threads {
        block_on(node.create_bucket(format!("b{bucket}"))).unwrap();
    }

    thread::scope(|scope| {
        let gate = echo.gate.write().unwrap();
        for bucket in 0..threads {
            scope.spawn(move || execute(bucket, "a".into(), 2 * PATIENCE).unwrap());
        }
        wait_until("all threads are occupied", || echo.started.load(Ordering::SeqCst) == threads);
        let program = Bytes::from(vec![0; 100_000]);
        execute(threads, program.clone(), Duration::from_secs(1)).unwrap_err();
        wait_until("the node has dropped the task", || program.is_unique());
        drop(gate);
    });

    assert_eq!(execute(threads, "b".into(), PATIENCE), Ok("b".into()));
    assert_eq!(echo.started.load(Ordering::SeqCst), threads + 1);
    node.close_blocking().unwrap();
}
