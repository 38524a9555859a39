//! The executors: each has one thread, and runs futures that must not block it. This folder offers
//! tasks, timers, sockets and files on two runtimes: [`uring`], for which drey is designed, and
//! [`epoll`] for machines that forbid io_uring. The code outside of it works with both.

mod crowds;
mod epoll;
mod executor;
mod file;
mod kind;
mod net;
pub mod stalls;
mod task;
#[cfg(test)]
mod tests;
mod time;
#[cfg_attr(not(target_os = "linux"), path = "no_uring.rs")]
mod uring;
mod watchdog;
mod worker;

pub use executor::{ExecutorConfig, ExecutorContext, ExecutorError, Executors, Pinning, StartError, start};
pub use file::{AlignedBuffer, AlignedFile, BLOCK};
pub use kind::{Chosen, RuntimeChoice, RuntimeKind};
pub use net::{ReadHalf, SNIFF_MAX, TcpStream, WriteHalf, connect, split};
pub use task::{TaskHandle, blocking, spawn, spawn_boxed, spawn_uncancelled, yield_now};
pub(crate) use task::{make_urgent, spawn_urgent};
pub use time::{Now, Sleep, now, sleep};
pub use uring::ProbeError;
pub use watchdog::take_stall_max;
