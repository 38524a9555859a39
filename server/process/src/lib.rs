//! Signals and process trees, for the programs `drey` and `drey-bench`.

mod signals;
mod tree;

pub use signals::{is_ignored, kill_with_parent, unless_ignored};
pub use tree::{Tree, adopt_orphans};
