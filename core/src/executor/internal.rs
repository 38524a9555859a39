//! What drey's own interpreter needs of a view. Nothing here is promised to other programs.

pub use super::meter::{STEPS_PER_COMMAND_MAX, TimeCheck};
pub use super::operations::run_operations;
pub use super::overlay::limits::TaskView;
pub use crate::machine::deletions::TaskPosition;
