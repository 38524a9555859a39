//! Tests on demand whether the disks of a node complete a write. An idle node writes nothing, so it would not
//! notice a disk that hangs.

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_lite::future;
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};

use crate::settings::Directories;
use crate::threads::mailbox::reply;
use crate::{NodeHandle, runtime, threads};

const SYNCED_WITHIN: Duration = Duration::from_secs(1);
/// The maximum number of unfinished probes in this process. Each one has a thread.
const PROBES_MAX: usize = 8;

static PROBES: AtomicUsize = AtomicUsize::new(0);

/// Returns whether the node's disks have not synced a small write in time.
pub async fn does_disk_hang(node: &NodeHandle) -> bool {
    let Some(Directories { data, log }) = node.shared.directories.clone() else { return false };
    let probe = Probe;
    if PROBES.fetch_add(1, Ordering::Relaxed) >= PROBES_MAX {
        return true;
    }
    let (sender, answer) = reply();
    // If the thread cannot start, the sender is dropped, and the disk remains unproven.
    drop(threads::spawn("drey-disk-probe", move || {
        for directory in [data, log].iter().flat_map(File::open) {
            // A new timestamp needs no free space. Unlike a given time, the current one needs no ownership either,
            // which a node lacks on a Kubernetes volume with `fsGroup`.
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            let _ = futimens(&directory, &Timestamps { last_access: now, last_modification: now });
            drop(directory.sync_all());
        }
        drop(probe);
        let _ = sender.send(());
    }));
    let late = async {
        runtime::sleep(SYNCED_WITHIN).await;
        true
    };
    future::or(async { answer.await.is_err() }, late).await
}

struct Probe;

impl Drop for Probe {
    fn drop(&mut self) {
        PROBES.fetch_sub(1, Ordering::Relaxed);
    }
}
