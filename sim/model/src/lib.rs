//! The reference model: what each write means, on plain maps in memory.
//!
//! The model applies the same entries as drey, and predicts the replies, the events for watchers and the
//! contents. It has no pages, pieces or caches, and calls none of the applier's code. Where drey is free to
//! choose, as in how much one step sweeps, the model checks that the choice is allowed, and then follows it.
//!
//! - `state` has the data, `rules` the meaning of each write, and `refusal` the reasons for refusing one.
//!   These three are the specification.
//! - `reads` says what reads return, and `restores` what a bucket has after a backup and a restore.
//! - `judge` runs drey and the model side by side, and `difference` describes how two states differ.
//! - `inspection` reads what drey stores, into the plain types of `state`.
//! - `generator` draws random writes of every kind, and `outcomes` lists what can become of each.
//! - `tests` runs short random logs against the state machine alone. The simulator gives the judge each entry
//!   that a cluster commits.

mod difference;
mod generator;
mod inspection;
mod judge;
mod outcomes;
mod reads;
mod refusal;
mod restores;
mod rules;
pub(crate) mod state;
#[cfg(test)]
mod tests;

pub use judge::Judge;
pub use outcomes::{Tally, all_outcomes};
