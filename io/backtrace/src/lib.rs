//! The types that glommio's stall detector names.
//!
//! drey never turns that detector on, because it has its own watchdog. The backtraces of panics
//! come from the standard library. The published crate would compile a second reader of debug
//! information, so this crate takes its place. It finds no frames, and the detector would therefore
//! report nothing.

/// A frame of the stack.
#[derive(Clone, Debug)]
pub enum Frame {}

/// A frame that has been captured.
pub type BacktraceFrame = Frame;

/// Calls `visit` for no frame.
///
/// # Safety
///
/// It is unsafe only to have the signature of the published function.
pub unsafe fn trace_unsynchronized(_visit: impl FnMut(&Frame) -> bool) {}

/// An empty list of frames.
#[derive(Debug)]
pub struct Backtrace(Vec<Frame>);

impl Backtrace {
    /// Returns the frames.
    pub fn frames(&self) -> &[Frame] {
        &self.0
    }

    /// Has no frames whose symbols it could look up.
    pub fn resolve(&mut self) {}
}

impl From<Vec<Frame>> for Backtrace {
    fn from(frames: Vec<Frame>) -> Backtrace {
        Backtrace(frames)
    }
}
