//! A bounded queue of log lines, and the thread that writes them to a stream that may be slow, full
//! or closed.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::thread;
use std::time::{Duration, Instant};

use drey_core::operation::LimitStatus;

/// The most lines that wait to be written. The length of a line is limited, so this also bounds the
/// memory.
const LINES_WAITING_MAX: usize = 1_024;

/// How often the thread calls `report`.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// How long a flush waits before it tries again to enter a full queue.
const FLUSH_RETRY: Duration = Duration::from_millis(5);

/// The sending side of the queue. Clones share one queue.
#[derive(Clone)]
pub(super) struct LineQueue {
    sender: SyncSender<Item>,
    counts: Arc<Counts>,
    lines_max: usize,
}

#[derive(Default)]
struct Counts {
    waiting: AtomicU64,
    lost: AtomicU64,
}

enum Item {
    Line(Vec<u8>),
    Flush(mpsc::Sender<()>),
}

impl LineQueue {
    /// Starts the thread that writes to `stream`. The thread calls `report` regularly, which may
    /// log.
    pub(super) fn start(
        stream: impl Write + Send + 'static,
        report: impl Fn() + Send + 'static,
    ) -> io::Result<LineQueue> {
        let report_loss =
            |lines| tracing::warn!(lines, "log lines were lost: the log was written too slowly, or failed");
        LineQueue::start_with(stream, LINES_WAITING_MAX, report, report_loss)
    }

    /// Like [`LineQueue::start`], with room for `lines_max` lines. The thread calls `report_loss` with the number of
    /// lost lines once it can write again.
    pub(super) fn start_with(
        stream: impl Write + Send + 'static,
        lines_max: usize,
        report: impl Fn() + Send + 'static,
        report_loss: fn(u64),
    ) -> io::Result<LineQueue> {
        let (sender, items) = mpsc::sync_channel(lines_max);
        let counts = Arc::<Counts>::default();
        let writer = Writer { stream, counts: Arc::clone(&counts), lost_reported: 0, report_loss };
        thread::Builder::new()
            .name("drey-log".to_owned())
            .stack_size(drey_node::threads::SMALL_STACK_BYTES)
            .spawn(move || writer.run(&items, report))?;
        Ok(LineQueue { sender, counts, lines_max })
    }

    /// Queues a line, or counts it as lost if the queue is full. Never blocks.
    pub(super) fn push(&self, line: &[u8]) {
        self.counts.waiting.fetch_add(1, Ordering::Relaxed);
        if let Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) =
            self.sender.try_send(Item::Line(line.to_vec()))
        {
            self.counts.waiting.fetch_sub(1, Ordering::Relaxed);
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until all queued lines are written, but at most as long as `within`.
    pub(super) fn flush(&self, within: Duration) {
        let deadline = Instant::now() + within;
        let (written, is_written) = mpsc::channel();
        let mut item = Item::Flush(written);
        while let Err(TrySendError::Full(refused)) = self.sender.try_send(item) {
            if Instant::now() >= deadline {
                return;
            }
            item = refused;
            thread::sleep(FLUSH_RETRY);
        }
        let _ = is_written.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }

    /// Returns the number of waiting and of lost lines.
    pub(super) fn status(&self) -> LimitStatus {
        LimitStatus {
            name: "log_queue",
            used: self.counts.waiting.load(Ordering::Relaxed),
            max: self.lines_max as u64,
            refused: self.counts.lost.load(Ordering::Relaxed),
        }
    }
}

/// The tracing subscriber writes each event with one call of `write`.
impl Write for LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The state of the thread that writes.
struct Writer<W> {
    stream: W,
    counts: Arc<Counts>,
    lost_reported: u64,
    report_loss: fn(u64),
}

impl<W: Write> Writer<W> {
    fn run(mut self, items: &Receiver<Item>, report: impl Fn()) {
        let mut report_at = Instant::now() + REPORT_EVERY;
        loop {
            match items.recv_timeout(report_at.saturating_duration_since(Instant::now())) {
                Ok(Item::Line(line)) => self.write(&line),
                // The caller of `flush` may have given up.
                Ok(Item::Flush(written)) => drop(written.send(())),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if Instant::now() >= report_at {
                report();
                report_at = Instant::now() + REPORT_EVERY;
            }
        }
    }

    fn write(&mut self, line: &[u8]) {
        self.counts.waiting.fetch_sub(1, Ordering::Relaxed);
        if self.stream.write_all(line).and_then(|()| self.stream.flush()).is_err() {
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let lost = self.counts.lost.load(Ordering::Relaxed);
        if lost > self.lost_reported {
            let lines = lost - std::mem::replace(&mut self.lost_reported, lost);
            (self.report_loss)(lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A stream that needs a permit for each write. Without further permits, it fails.
    struct GatedStream(Receiver<()>, Arc<Mutex<Vec<u8>>>);

    impl Write for GatedStream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.recv().map_err(|_| io::ErrorKind::BrokenPipe)?;
            self.1.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_that_do_not_fit_or_cannot_be_written_are_counted_as_lost() {
        let (permit, permits) = mpsc::channel();
        let written = Arc::default();
        let queue = LineQueue::start(GatedStream(permits, Arc::clone(&written)), || {}).unwrap();
        // The thread may have taken one line, which waits for a permit.
        let pushed = LINES_WAITING_MAX as u64 + 11;
        (0..pushed).for_each(|_| queue.push(b"line\n"));
        let lost = queue.status().refused;
        assert!((10..=11).contains(&lost), "{lost}");
        permit.send(()).unwrap();
        permit.send(()).unwrap();
        drop(permit);
        queue.flush(Duration::from_secs(60));
        assert_eq!(*written.lock().unwrap(), b"line\nline\n");
        assert_eq!(queue.status().refused, pushed - 2);
        assert_eq!(queue.status().used, 0);
    }

    #[test]
    fn a_flush_gives_up_if_the_stream_is_blocked() {
        let (_permit, permits) = mpsc::channel();
        let queue = LineQueue::start(GatedStream(permits, Arc::default()), || {}).unwrap();
        (0..2 * LINES_WAITING_MAX).for_each(|_| queue.push(b"line\n"));
        queue.flush(Duration::from_millis(1));
        assert!(queue.status().used > 0);
    }
}
