//! Errors that end a process or prevent its start.

use std::{cell::Cell, os::unix::process::ExitStatusExt, rc::Rc, thread, time::Duration};

use drey_node::runtime::{ExecutorConfig, ExecutorContext, RuntimeKind, sleep, spawn, start};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::child_process::{is_child, this_test};

#[test]
fn too_little_lockable_memory_is_told_before_anything_starts() {
    if is_child() {
        let maximum = getrlimit(Resource::Memlock).maximum;
        setrlimit(Resource::Memlock, Rlimit { current: Some(65_536), maximum }).unwrap();
        let refused = start(&ExecutorConfig::new("test", RuntimeKind::IoUring), vec![|_: ExecutorContext| async {}]);
        println!("refused: {}", refused.unwrap_err());
        return;
    }
    if RuntimeKind::best() == RuntimeKind::Epoll {
        return println!("not tested: io_uring is not available here");
    }
    let output = this_test().output().unwrap();
    let told = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{told}");
    assert!(told.contains("refused: this process may lock 64 KiB of memory"), "{told}");
    assert!(told.contains("ulimit -l"), "{told}");
}

#[test]
fn more_connections_than_a_ring_can_hold_are_refused() {
    let mut config = ExecutorConfig::new("test", RuntimeKind::IoUring);
    config.connections_max = 100_000;
    let refused = start(&config, vec![|_: ExecutorContext| async {}]).unwrap_err().to_string();
    assert!(refused.starts_with("100000 connections per shard exceed the maximum of 15872"), "{refused}");
}

#[test]
fn a_blocked_executor_aborts_the_process() {
    if is_child() {
        crate::executors::run(|_| async {
            // The heartbeat runs after this.
            sleep(Duration::from_millis(50)).await;
            thread::sleep(4 * crate::executors::PATIENCE);
        });
        return;
    }
    let output = this_test().output().unwrap();
    let told = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.signal(), Some(6), "{told}");
    assert!(told.contains("the executor test-0 has not run for 5 s"), "{told}");
}

#[test]
fn a_long_queue_of_tasks_does_not_abort_the_process() {
    if is_child() {
        crate::executors::run(|_| async {
            sleep(Duration::from_millis(50)).await;
            let left = Rc::new(Cell::new(8));
            for left in vec![Rc::clone(&left); left.get()] {
                spawn(async move {
                    thread::sleep(Duration::from_secs(1));
                    left.set(left.get() - 1);
                });
            }
            while left.get() > 0 {
                sleep(Duration::from_millis(10)).await;
            }
        });
        return;
    }
    let output = this_test().output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
