//! Tests of the simulator itself. The search for bugs in drey is the job of `drey-sim explore`.

mod determinism;
mod drivers;
mod false_replies;
mod shrink;
mod timeline;
mod totals;
