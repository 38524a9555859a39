//! Pauses the reading of a connection after many small frames, so that their calls can take them.
//!
//! h2 reads all that has arrived, and closes a connection that has too many small frames waiting: one
//! for 512 bytes of its window. A client that keeps 10,000 leases alive sends more at once.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use drey_service::Socket;
use futures_lite::{AsyncRead, AsyncWrite};

/// The sizes of HTTP/2's connection preface, and of the header of a frame.
const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const END_STREAM: u8 = 1;
const FRAMES_PER_TURN_MAX: u32 = 256;
/// A turn has a quarter of the frames that h2 tolerates.
const WINDOW_BYTES_PER_FRAME: u32 = 4 * 512;

pub(crate) struct Paced {
    socket: Socket,
    /// The bytes until the next header.
    skipped: usize,
    header: [u8; HEADER_BYTES],
    filled: usize,
    /// The small frames of streams since the last pause.
    frames: u32,
    frames_per_turn: u32,
    /// What was read behind the last frame of a turn.
    ahead: Bytes,
}

impl Paced {
    pub(crate) fn new(socket: Socket, window_bytes: u32) -> Paced {
        Paced {
            socket,
            skipped: PREFACE_BYTES,
            header: [0; HEADER_BYTES],
            filled: 0,
            frames: 0,
            frames_per_turn: (window_bytes / WINDOW_BYTES_PER_FRAME).min(FRAMES_PER_TURN_MAX),
            ahead: Bytes::new(),
        }
    }

    /// Counts the frames in these bytes. Returns how many of the bytes belong to this turn.
    fn count(&mut self, all: &[u8]) -> usize {
        let mut bytes = all;
        while let Some(rest) = bytes.get(self.skipped..).filter(|rest| !rest.is_empty()) {
            let (part, after) = rest.split_at(rest.len().min(HEADER_BYTES - self.filled));
            self.header[self.filled..][..part.len()].copy_from_slice(part);
            (self.filled, self.skipped, bytes) = ((self.filled + part.len()) % HEADER_BYTES, 0, after);
            if self.filled == 0 {
                let [high, middle, low, kind, flags, ..] = self.header;
                self.skipped = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.frames += u32::from((high, middle, kind, flags & END_STREAM) == (0, 0, DATA, 0));
                if self.frames >= self.frames_per_turn {
                    return all.len() - bytes.len();
                }
            }
        }
        self.skipped -= bytes.len();
        all.len()
    }
}

impl AsyncRead for Paced {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.frames >= self.frames_per_turn {
            self.frames = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !self.ahead.is_empty() {
            let mut ahead = std::mem::take(&mut self.ahead);
            let count = self.count(&ahead[..ahead.len().min(buffer.len())]);
            ahead.copy_to_slice(&mut buffer[..count]);
            if !ahead.is_empty() {
                self.ahead = ahead;
            }
            return Poll::Ready(Ok(count));
        }
        let received = ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let count = self.count(&buffer[..received]);
        self.ahead = Bytes::copy_from_slice(&buffer[count..received]);
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Paced {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(context)
    }
}
