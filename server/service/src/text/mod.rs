//! Values as people type and read them, in options, parameters and replies.

pub mod duration;
pub mod moment;
pub mod numbers;
pub mod size;
pub mod words;
