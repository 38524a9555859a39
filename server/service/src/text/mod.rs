//! Values as people type and read them, in options, parameters and replies.

pub mod duration;
pub mod numbers;
pub mod size;
pub mod words;
