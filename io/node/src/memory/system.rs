//! Finds out how much memory the system gives this process.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit};

/// Returns the least of the limits of the process's cgroups, its `RLIMIT_DATA`, and the machine's memory.
pub(super) fn available() -> Option<u64> {
    static AVAILABLE: OnceLock<Option<u64>> = OnceLock::new();
    *AVAILABLE.get_or_init(find_available)
}

/// Returns whether the process may use less than the machine's memory.
pub(super) fn is_limited() -> bool {
    static IS_LIMITED: OnceLock<bool> = OnceLock::new();
    *IS_LIMITED.get_or_init(|| available() != of_machine())
}

/// Returns the bytes that the machine can give without swapping.
pub(super) fn unused() -> Option<u64> {
    let lines = fs::read_to_string("/proc/meminfo").ok()?;
    let kib = lines.lines().find_map(|line| line.strip_prefix("MemAvailable:")?.strip_suffix("kB"))?;
    kib.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
}

fn find_available() -> Option<u64> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let of_cgroups = of_cgroups(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"));
    [of_cgroups, getrlimit(Resource::Data).current, of_machine()].into_iter().flatten().min()
}

#[allow(unsafe_code)]
fn of_machine() -> Option<u64> {
    // SAFETY: the call takes and returns a number.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).ok()?.checked_mul(rustix::param::page_size() as u64)
}

/// Returns the least limit of the process's cgroups and their ancestors. The arguments are the texts
/// of `/proc/self/cgroup` and `/proc/self/mountinfo`: see cgroups(7) and proc_pid_mountinfo(5).
fn of_cgroups(cgroups: &str, mounts: &str) -> Option<u64> {
    let of_mount = |line| {
        let mount = Mount::parse(line)?;
        let own = cgroups.lines().find_map(|line| mount.directory_of(line))?;
        let visible = own.ancestors().take_while(|directory| directory.starts_with(&mount.point));
        // Without a limit, version 2 has the word `max`, and version 1 a huge number.
        let limit = |directory: &Path| fs::read_to_string(directory.join(mount.limit_file())).ok()?.trim().parse().ok();
        visible.filter_map(limit).min()
    };
    mounts.lines().filter_map(of_mount).min()
}

/// A mounted hierarchy of cgroups that can limit memory.
struct Mount {
    /// The cgroup that is visible at the mount point. In a container, it is often the container's own.
    root: PathBuf,
    point: PathBuf,
    is_version_2: bool,
}

impl Mount {
    fn parse(line: &str) -> Option<Mount> {
        let (place, file_system) = line.split_once(" - ")?;
        let is_version_2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options] if has_memory(options) => false,
            _ => return None,
        };
        let mut paths = place.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\").into());
        Some(Mount { root: paths.next()?, point: paths.next()?, is_version_2 })
    }

    /// Returns the directory of the cgroup in a line of `/proc/self/cgroup`, if it is in this hierarchy.
    fn directory_of(&self, line: &str) -> Option<PathBuf> {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_here = if self.is_version_2 { controllers.is_empty() } else { has_memory(controllers) };
        let below_root = Path::new(path).strip_prefix(&self.root).ok()?;
        is_here.then(|| self.point.join(below_root))
    }

    fn limit_file(&self) -> &'static str {
        if self.is_version_2 { "memory.max" } else { "memory.limit_in_bytes" }
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit of a process in these cgroups, with one mount that has these files.
    fn limit(cgroups: &str, root: &str, file_system: &str, files: &[(&str, &str)]) -> Option<u64> {
        let point = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = point.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let point = point.path().display();
        let mounts = format!("1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 {root} {point} rw shared:4 - {file_system}\n");
        of_cgroups(cgroups, &mounts)
    }

    #[test]
    fn the_least_limit_of_a_cgroup_and_its_ancestors_applies() {
        let files = [("a/memory.max", "700"), ("a/b/memory.max", "max"), ("a/b/c/memory.max", "900")];
        assert_eq!(limit("0::/a/b/c\n", "/", "cgroup2 cgroup2 rw", &files), Some(700));
        assert_eq!(limit("0::/other\n", "/", "cgroup2 cgroup2 rw", &files), None);
        assert_eq!(limit("0::/\n", "/", "cgroup2 cgroup2 rw", &[("memory.max", "500")]), Some(500));
    }

    #[test]
    fn version_1_has_a_hierarchy_for_memory_of_which_a_container_sees_a_part() {
        let cgroups = "5:cpu,cpuacct:/other\n4:memory:/docker/x\n0::/\n";
        let files = [("memory.limit_in_bytes", "600")];
        assert_eq!(limit(cgroups, "/docker/x", "cgroup cgroup rw,memory", &files), Some(600));
        assert_eq!(limit(cgroups, "/other", "cgroup cgroup rw,cpu,cpuacct", &files), None);
        let files = [("memory.limit_in_bytes", "9223372036854771712"), ("docker/x/memory.limit_in_bytes", "800")];
        assert_eq!(limit(cgroups, "/", "cgroup cgroup rw,memory", &files), Some(800));
    }

    #[test]
    fn no_process_has_more_than_its_machine() {
        assert!(available().unwrap() <= of_machine().unwrap());
    }
}
