//! A node that tells what its calls cost. It is this test program in a process of its own, where no
//! other test allocates. For each line on its stdin, it prints the cost since the line before.

#![allow(unsafe_code, reason = "it implements an allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

use drey_cli as cli;
use drey_cli::Command;
use drey_node::store::StoreReads;
use drey_server::start;

use super::Cost;

#[allow(dead_code, reason = "the tests of drey-io use the rest")]
#[path = "../../../../io/node/tests/child_process.rs"]
mod child_process;

const DATA_DIR_VARIABLE: &str = "MEASURED_DATA_DIR";

pub(super) struct MeasuredNode {
    pub address: String,
    process: Child,
    output: BufReader<ChildStdout>,
    directory: tempfile::TempDir,
}

impl MeasuredNode {
    /// Runs the calling test again. There, this function is the node, and does not return.
    pub(super) fn start(limits: &str) -> MeasuredNode {
        if child_process::is_child() {
            serve(limits);
        }
        let directory = tempfile::tempdir().unwrap();
        let log = std::fs::File::create(directory.path().join("log")).unwrap();
        let mut command = child_process::this_test();
        command.env(DATA_DIR_VARIABLE, directory.path().join("data"));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut node = MeasuredNode { address: String::new(), process, output, directory };
        node.address = node.line_after(" ready on ", "its start").split(' ').next().unwrap().to_owned();
        node
    }

    /// Returns the result of some calls, and their cost. Fails if they end the node.
    pub(super) fn measure<T>(&mut self, what: &str, calls: impl FnOnce() -> T) -> (T, Cost) {
        self.take_cost(what);
        (calls(), self.take_cost(what).0)
    }

    /// Returns the number of allocations since the last count, up to the end of a call.
    pub(super) fn count_allocations(&mut self, what: &str, call: impl FnOnce()) -> u64 {
        call();
        self.take_cost(what).1
    }

    fn take_cost(&mut self, what: &str) -> (Cost, u64) {
        // If the node has ended, the read says so.
        drop(writeln!(self.process.stdin.as_mut().unwrap()));
        let numbers = serde_json::from_str(&self.line_after("cost: ", what)).unwrap();
        let [peak_bytes, allocated_bytes, read_records, read_bytes, allocations]: [u64; 5] = numbers;
        (Cost { peak_bytes, allocated_bytes, read_records, read_bytes }, allocations)
    }

    fn line_after(&mut self, mark: &str, what: &str) -> String {
        let mut lines = (&mut self.output).lines().map(Result::unwrap);
        lines.find_map(|line| Some(line.split_once(mark)?.1.to_owned())).unwrap_or_else(|| {
            let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap();
            panic!("the node has ended during {what}\n{log}")
        })
    }
}

impl Drop for MeasuredNode {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn serve(limits: &str) -> ! {
    IS_COUNTING.store(true, Relaxed);
    std::thread::spawn(report_costs);
    let options = format!(
        "drey start --listen 127.0.0.1:0 --groups 1 --shards 1 --scrub-interval never --max-script-time 1m {limits} --data-dir"
    );
    let words = options.split(' ').map(Into::into).chain(std::env::var_os(DATA_DIR_VARIABLE));
    let Ok(cli) = cli::parse(words.collect()) else { panic!("the options are invalid") };
    let Command::Start(args) = &cli.command else { unreachable!("the command is `start`") };
    start::run(args, &cli.common);
    std::process::exit(1)
}

fn report_costs() {
    let (mut bytes_before, mut reads_before) = (0, StoreReads::default());
    // A line that is kept would count as an allocation.
    while std::io::stdin().lock().skip_until(b'\n').unwrap() > 0 {
        let (bytes, reads) = (LIVE_BYTES.load(Relaxed), StoreReads::so_far());
        let peak_bytes = (PEAK_BYTES.swap(bytes, Relaxed) - bytes_before).max(0).cast_unsigned();
        let allocated_bytes = ALLOCATED_BYTES.swap(0, Relaxed);
        let cost = [
            peak_bytes,
            allocated_bytes,
            reads.records - reads_before.records,
            reads.bytes - reads_before.bytes,
            ALLOCATIONS.swap(0, Relaxed),
        ];
        println!("cost: {cost:?}");
        (bytes_before, reads_before) = (bytes, reads);
    }
    std::process::exit(0);
}

static IS_COUNTING: AtomicBool = AtomicBool::new(false);
static LIVE_BYTES: AtomicI64 = AtomicI64::new(0);
static PEAK_BYTES: AtomicI64 = AtomicI64::new(0);
static ALLOCATED_BYTES: AtomicU64 = AtomicU64::new(0);
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

#[global_allocator]
static ALLOCATOR: Counting = Counting;

struct Counting;

fn count(allocated_bytes: usize, freed_bytes: usize) {
    if IS_COUNTING.load(Relaxed) {
        ALLOCATIONS.fetch_add((allocated_bytes > 0).into(), Relaxed);
        let growth = allocated_bytes as i64 - freed_bytes as i64;
        let live = LIVE_BYTES.fetch_add(growth, Relaxed) + growth;
        if growth > 0 {
            PEAK_BYTES.fetch_max(live, Relaxed);
            ALLOCATED_BYTES.fetch_add(growth.cast_unsigned(), Relaxed);
        }
    }
}

// SAFETY: each call is passed on unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        unsafe { System.realloc(block, layout, size) }
    }
}
