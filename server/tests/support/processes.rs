//! A cluster of real nodes: processes of the `drey` binary on loopback, which tests can kill and
//! restart.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use drey_client::Client;
use drey_client::proto::{Member, member::Role};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use super::ports::reserve_address;

pub(crate) struct Cluster {
    directory: tempfile::TempDir,
    members: Vec<(String, String)>,
    /// Options of each node, besides its name, address and directory.
    options: Vec<Vec<String>>,
    processes: Vec<Option<Child>>,
    /// The program of the nodes, with its first arguments.
    program: Vec<String>,
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_drey");

impl Cluster {
    /// Starts three nodes on unused ports.
    pub(crate) fn start() -> Cluster {
        Cluster::start_with(&[])
    }

    /// Starts three nodes on unused ports, with these options.
    pub(crate) fn start_with(options: &[&str]) -> Cluster {
        Cluster::start_some(3, options)
    }

    /// Starts only the first nodes of three founders.
    pub(crate) fn start_some(count: usize, options: &[&str]) -> Cluster {
        Cluster::found(&[PROGRAM], count, options)
    }

    /// Starts three nodes with another program, whose last argument is drey.
    pub(crate) fn start_through(program: &[&str]) -> Cluster {
        Cluster::found(program, 3, &[])
    }

    fn empty(directory: tempfile::TempDir) -> Cluster {
        let program = vec![PROGRAM.to_owned()];
        Cluster { directory, members: Vec::new(), options: Vec::new(), processes: Vec::new(), program }
    }

    fn found(program: &[&str], count: usize, options: &[&str]) -> Cluster {
        let program = program.iter().map(|&word| word.to_owned()).collect();
        let members: Vec<(String, String)> = (1..=3).map(|n| (format!("n{n}"), reserve_address())).collect();
        let directory = tempfile::tempdir().unwrap();
        let list: Vec<String> = members.iter().map(|(name, address)| format!("{name}={address}")).collect();
        let options: Vec<String> = options.iter().map(|&option| option.to_owned()).collect();
        let options = vec![[vec!["--initial-members".to_owned(), list.join(",")], options].concat(); 3];
        let mut cluster = Cluster { directory, members, options, processes: vec![None, None, None], program };
        (0..count).for_each(|node| cluster.start_node(node));
        (0..count).for_each(|node| cluster.wait_until_listening(node));
        cluster
    }

    /// Starts a single node, which others may join.
    pub(crate) fn start_single() -> Cluster {
        Cluster::start_single_with(&[])
    }

    /// Starts a single node with these options.
    pub(crate) fn start_single_with(options: &[&str]) -> Cluster {
        Cluster::start_single_through(PROGRAM, options)
    }

    /// Starts a single node with another version of drey.
    pub(crate) fn start_single_through(program: &str, options: &[&str]) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::empty(directory);
        cluster.program = vec![program.to_owned()];
        cluster.add("n1", options.iter().map(|&option| option.to_owned()).collect());
        cluster.wait_until_listening(0);
        cluster
    }

    /// Starts a single node on the data directory of a stopped one with this name.
    pub(crate) fn start_on(data: &Path, name: &str) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        std::fs::rename(data, directory.path().join(format!("0-{name}"))).unwrap();
        let mut cluster = Cluster::empty(directory);
        cluster.add(name, Vec::new());
        cluster
    }

    /// Starts a node that joins through the running ones. Returns its index.
    pub(crate) fn join(&mut self, name: &str) -> usize {
        let running = self.running().into_iter().map(|node| self.members[node].1.clone());
        let seeds = running.collect::<Vec<_>>().join(",");
        self.add(name, vec!["--join".to_owned(), seeds])
    }

    /// Starts a node that joins through these addresses, with these options. Returns its index.
    pub(crate) fn join_with(&mut self, name: &str, seeds: &str, options: &[&str]) -> usize {
        let words = [&["--join", seeds], options].concat();
        self.add(name, words.into_iter().map(str::to_owned).collect())
    }

    /// Replaces the options of a stopped node.
    pub(crate) fn set_options(&mut self, node: usize, options: &[&str]) {
        assert!(self.processes[node].is_none());
        self.options[node] = options.iter().map(|&option| option.to_owned()).collect();
    }

    /// Gives a stopped founder these options beside the list of founders.
    pub(crate) fn set_founder_options(&mut self, node: usize, options: &[&str]) {
        let founders = self.options[node].iter().skip_while(|option| *option != "--initial-members").take(2).cloned();
        self.options[node] = founders.chain(options.iter().map(|&option| option.to_owned())).collect();
    }

    /// Starts another single-node cluster. Returns the index of its node.
    pub(crate) fn add_single(&mut self, name: &str) -> usize {
        let node = self.add(name, Vec::new());
        self.wait_until_listening(node);
        node
    }

    /// Returns whether the node's last process still runs.
    pub(crate) fn is_running(&mut self, node: usize) -> bool {
        self.processes[node].as_mut().is_some_and(|process| process.try_wait().unwrap().is_none())
    }

    fn add(&mut self, name: &str, options: Vec<String>) -> usize {
        let address = reserve_address();
        self.members.push((name.to_owned(), address));
        self.options.push(options);
        self.processes.push(None);
        self.start_node(self.members.len() - 1);
        self.members.len() - 1
    }

    /// Returns the indexes of the nodes that were started and not stopped.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.processes.len()).filter(|node| self.processes[*node].is_some()).collect()
    }

    /// Returns a node's address.
    pub(crate) fn address(&self, node: usize) -> &str {
        &self.members[node].1
    }

    /// Waits until a node that was started accepts connections, or has exited. Commands give up at
    /// once if nothing listens.
    pub(crate) fn wait_until_listening(&self, node: usize) {
        let Some(process) = &self.processes[node] else { return };
        let exits = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_running = || matches!(waitid(WaitId::Pid(Pid::from_child(process)), exits), Ok(None));
        let deadline = Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(self.address(node)).is_err() && is_running() {
            assert!(Instant::now() < deadline, "node {node} does not listen");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Runs a command against a node, and returns its JSON output.
    pub(crate) fn command(&self, node: usize, arguments: &[&str]) -> serde_json::Value {
        self.wait_until_listening(node);
        let output = Command::new(PROGRAM)
            .args(["--server", self.address(node), "--output", "json", "--timeout", "20s"])
            .args(arguments)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "drey {arguments:?}: {printed}\n{}", self.logs());
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns the metrics of a node, and waits for it to start if necessary.
    pub(crate) fn metrics(&self, node: usize) -> String {
        self.wait_until_listening(node);
        let mut stream = TcpStream::connect(self.address(node)).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Returns the sum of the samples of a node that begin with this name and labels.
    pub(crate) fn metric(&self, node: usize, start: &str) -> f64 {
        let metrics = self.metrics(node);
        let samples = metrics.lines().filter(|line| line.starts_with(start));
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    /// Runs a command that must fail. Returns its exit code and its errors.
    pub(crate) fn refused(&self, node: usize, arguments: &[&str]) -> (Option<i32>, String) {
        let output = Command::new(PROGRAM)
            .args(["--server", self.address(node), "--timeout", "5s"])
            .args(arguments)
            .output()
            .unwrap();
        assert!(!output.status.success(), "drey {arguments:?} succeeded");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Assigns another address to a stopped node.
    pub(crate) fn change_address(&mut self, node: usize) {
        assert!(self.processes[node].is_none());
        self.members[node].1 = reserve_address();
    }

    /// Deletes the data directory of a stopped node.
    pub(crate) fn wipe(&self, node: usize) {
        assert!(self.processes[node].is_none());
        std::fs::remove_dir_all(self.data_dir(node)).unwrap();
    }

    /// Waits until a node exits by itself, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self, node: usize, timeout: Duration) -> Option<i32> {
        let mut process = self.processes[node].take().unwrap();
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = process.try_wait().unwrap() {
                return status.code();
            }
            if Instant::now() >= deadline {
                process.kill().unwrap();
                process.wait().unwrap();
                panic!("node {node} does not exit\n{}", self.logs());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        let (name, address) = &self.members[node];
        let log = File::options().create(true).append(true).open(self.log_path(node)).unwrap();
        let process = Command::new(&self.program[0])
            .args(&self.program[1..])
            .args(["start", "--name", name, "--listen", address])
            .args(&self.options[node])
            .arg("--data-dir")
            .arg(self.data_dir(node))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.processes[node] = Some(process);
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// Sends SIGSTOP, and waits until all threads of the node have stopped.
    pub(crate) fn freeze(&self, node: usize) {
        let pid = Pid::from_child(self.processes[node].as_ref().unwrap());
        rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
        rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::UNTRACED).unwrap();
    }

    /// Sends SIGCONT.
    pub(crate) fn thaw(&self, node: usize) {
        let pid = Pid::from_child(self.processes[node].as_ref().unwrap());
        rustix::process::kill_process(pid, rustix::process::Signal::CONT).unwrap();
    }

    /// Sends SIGTERM, and expects a clean exit.
    pub(crate) fn stop(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            rustix::process::kill_process(Pid::from_child(&process), rustix::process::Signal::TERM).unwrap();
            assert_eq!(process.wait().unwrap().code(), Some(0), "{}", self.log(node));
        }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|(_, address)| address.clone()).collect()
    }

    /// Returns a node's data directory.
    pub(crate) fn data_dir(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("{node}-{}", self.members[node].0))
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("{node}-{}.log", self.members[node].0))
    }

    /// Returns the current and the peak memory of a node, in bytes.
    pub(crate) fn memory(&self, node: usize) -> (u64, u64) {
        let process = self.processes[node].as_ref().unwrap().id();
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let bytes = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
        };
        (bytes("VmRSS:"), bytes("VmHWM:"))
    }

    /// Returns the resident memory that the manual allows for the threads of a node's shards after the first.
    pub(crate) fn memory_of_further_shards(&self, node: usize) -> u64 {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.processes[node].as_ref().unwrap().id())).unwrap();
        let names = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok());
        let shards = names.filter(|name| name.starts_with("drey-store-")).count() as u64;
        (shards - 1) * (2 << 20)
    }

    /// Returns the CPU time that a node has used. Unlike the time on a clock, it does not grow with other load.
    pub(crate) fn cpu_time(&self, node: usize) -> Duration {
        let process = self.processes[node].as_ref().unwrap().id();
        cpu_time_of(&std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap())
    }

    /// Returns the CPU time that the thread with this name has used.
    pub(crate) fn thread_cpu_time(&self, node: usize, name: &str) -> Duration {
        let process = self.processes[node].as_ref().unwrap().id();
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
        // Other threads may end meanwhile.
        let mut stats = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        cpu_time_of(&stats.find(|stat| stat.contains(&format!("({name})"))).unwrap())
    }

    /// Returns a node's log.
    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    /// Returns the logs of all nodes, for the message of a failed test.
    pub(crate) fn logs(&self) -> String {
        let one = |node: usize| format!("--- {} ({})\n{}", self.members[node].0, self.members[node].1, self.log(node));
        (0..self.members.len()).map(one).collect()
    }

    /// Returns the index of a group's leader, according to the first node that knows it.
    pub(crate) async fn leader_of(&self, group: u32, timeout: Duration) -> usize {
        let deadline = Instant::now() + timeout;
        loop {
            for address in self.addresses() {
                let client = Client::builder([address]).timeout(Duration::from_secs(1)).discover(false);
                let Ok(status) = client.connect().unwrap().status().await else { continue };
                let leader = status.groups.iter().find(|of| of.id == group).map_or(0, |of| of.leader);
                if leader != 0 {
                    return leader as usize - 1;
                }
            }
            assert!(Instant::now() < deadline, "no leader of group {group}\n{}", self.logs());
        }
    }

    /// Waits until all running nodes answer and reach each other.
    pub(crate) async fn wait_until_reachable(&self, node: usize, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        for asked in self.running() {
            let client = Client::builder([self.address(asked)]).timeout(timeout).discover(false).connect().unwrap();
            loop {
                let status = client.status().await;
                if status.is_ok_and(|status| status.members.iter().all(|member| member.reachable)) {
                    break;
                }
                assert!(Instant::now() < deadline, "node {node} is not reachable from all nodes\n{}", self.logs());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

impl Cluster {
    /// Waits until a node reports this number of members, all of them reachable voters, and a
    /// leader for every group.
    pub(crate) async fn wait_until_settled(&self, node: usize, members: usize, timeout: Duration) {
        let client = Client::builder([self.address(node)]).discover(false).connect().unwrap();
        let deadline = Instant::now() + timeout;
        loop {
            let status = client.status().await;
            let good = |member: &Member| member.role() == Role::Voter && member.reachable;
            if status.as_ref().is_ok_and(|status| {
                status.members.len() == members
                    && status.members.iter().all(good)
                    && status.groups.iter().all(|group| group.leader != 0)
            }) {
                return;
            }
            assert!(Instant::now() < deadline, "{members} members expected: {status:#?}\n{}", self.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until each of three founders is settled and knows the cluster's id. They learn it one
    /// after the other, and a node forwards only to members that show it.
    pub(crate) async fn wait_until_founded(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        for node in 0..3 {
            self.wait_until_settled(node, 3, timeout).await;
            let client = Client::builder([self.address(node)]).discover(false).connect().unwrap();
            while client.status().await.unwrap().unique_id.unwrap().is_empty() {
                assert!(Instant::now() < deadline, "node {node} does not learn the id\n{}", self.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        (0..self.processes.len()).for_each(|node| self.kill(node));
    }
}

/// Returns the CPU time in the text of a `stat` file of `/proc`.
fn cpu_time_of(stat: &str) -> Duration {
    // `utime` and `stime` are the 12th and 13th field after the program's name.
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum();
    Duration::from_millis(1_000 * ticks / rustix::param::clock_ticks_per_second())
}
