//! The memory of a script's oversized request.
//!
//! While the script runs, its connection and its task each have a copy of the request, and Lua has a third one.
//! The arguments that the script passes on to commands get no fourth copy: they share the task's.

use std::collections::HashSet;

use bytes::Bytes;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;

/// A shorter argument takes about as much memory in the set as its copy would.
const SHARED_BYTES_MIN: usize = 128;

pub(super) struct LargeRequest {
    arguments: HashSet<Bytes>,
    bytes: usize,
    /// The size of the arguments that commands have got without a copy.
    shared_bytes: usize,
}

impl LargeRequest {
    /// Returns `None` for a request of a usual size.
    pub(super) fn of(keys: &[Bytes], arguments: &[Bytes]) -> Option<LargeRequest> {
        let all = || keys.iter().chain(arguments);
        let bytes = all().map(Bytes::len).sum();
        if bytes <= USUAL_BYTES_MAX {
            return None;
        }
        let arguments = all().filter(|argument| argument.len() >= SHARED_BYTES_MIN).cloned().collect();
        Some(LargeRequest { arguments, bytes, shared_bytes: 0 })
    }

    /// Returns the argument that equals a string of the script, or else a copy of that string.
    pub(super) fn share_or_copy(&mut self, string: &[u8]) -> Bytes {
        if string.len() >= SHARED_BYTES_MIN
            && let Some(argument) = self.arguments.get(string)
        {
            self.shared_bytes += string.len();
            return argument.clone();
        }
        Bytes::copy_from_slice(string)
    }

    /// Returns the memory of the copies outside of Lua, without what the script's writes count already.
    pub(super) fn held_bytes(&self, written_bytes: usize) -> usize {
        2 * self.bytes - self.shared_bytes.min(written_bytes).min(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_argument_is_neither_copied_nor_counted_again() {
        let size = USUAL_BYTES_MAX + 1;
        let argument = Bytes::from(vec![7; size]);
        assert!(LargeRequest::of(&[], &[argument.slice(1..)]).is_none());
        let mut request = LargeRequest::of(&[], std::slice::from_ref(&argument)).unwrap();
        assert_eq!(request.share_or_copy(&[7; 200]), &[7; 200][..]);
        assert_eq!(request.held_bytes(200), 2 * size);
        assert_eq!(request.share_or_copy(&vec![7; size]).as_ptr(), argument.as_ptr());
        assert_eq!(request.held_bytes(0), 2 * size);
        assert_eq!(request.held_bytes(size), size);
    }
}
