//! How much memory the process may use: the machine's, or the lowest limit of its cgroup and that cgroup's ancestors.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Assumed where the system reports nothing.
const UNKNOWN_BYTES: u64 = 1 << 30;

/// The memory available to this process, read once.
pub(crate) fn machine_memory() -> u64 {
    static BYTES: OnceLock<u64> = OnceLock::new();
    *BYTES.get_or_init(|| {
        let of_macos = cfg!(target_os = "macos")
            .then(|| printed_number("/usr/sbin/sysctl", &["-n", "hw.memsize"]));
        of_macos
            .flatten()
            .unwrap_or_else(|| available(&|path| std::fs::read_to_string(path).ok()))
    })
}

/// The number that a program prints. macOS has no /proc, and its system call needs unsafe code.
fn printed_number(program: &str, arguments: &[&str]) -> Option<u64> {
    let output = Command::new(program).args(arguments).output().ok()?;
    str::from_utf8(&output.stdout).ok()?.trim().parse().ok()
}

fn available(read: &dyn Fn(&Path) -> Option<String>) -> u64 {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let files = limit_files(&text("/proc/self/cgroup"), &text("/proc/self/mountinfo"));
    // No limit is `max` in version 2, and a huge number in version 1.
    let limit = |file: &PathBuf| read(file)?.trim().parse::<u64>().ok();
    let limits = files.iter().filter_map(limit);
    let lowest = limits.chain(total(&text("/proc/meminfo"))).min();
    lowest.unwrap_or(UNKNOWN_BYTES)
}

fn total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find(|line| line.starts_with("MemTotal:"))?;
    let kilobytes: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    kilobytes.checked_mul(1024)
}

/// Every file that may hold a limit for this process.
fn limit_files(cgroups: &str, mountinfo: &str) -> Vec<PathBuf> {
    // A container sees its own cgroup here, even if /proc is hidden.
    let mut files = vec![
        PathBuf::from("/sys/fs/cgroup/memory.max"),
        PathBuf::from("/sys/fs/cgroup/memory/memory.limit_in_bytes"),
    ];
    for mount in mountinfo.lines().filter_map(Mount::parse) {
        let own = mount.own_cgroup(cgroups).into_iter();
        let groups = own.flat_map(Path::ancestors);
        files.extend(groups.map(|group| mount.point.join(group).join(mount.limit_file())));
    }
    files
}

/// A mounted cgroup hierarchy that can limit memory.
struct Mount {
    /// The cgroup that is visible at the mount point.
    root: PathBuf,
    point: PathBuf,
    is_version_2: bool,
}

impl Mount {
    /// Parses `ID PARENT DEVICE ROOT POINT OPTIONS... - TYPE SOURCE OPTIONS`.
    fn parse(line: &str) -> Option<Self> {
        let (place, file_system) = line.split_once(" - ")?;
        let mut file_system = file_system.split(' ');
        let is_version_2 = match (file_system.next()?, file_system.nth(1)?) {
            ("cgroup2", _) => true,
            ("cgroup", options) if names_memory(options) => false,
            _ => return None,
        };
        // The kernel escapes these two in octal. Names of systemd units often have backslashes.
        let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\");
        let mut paths = place.split(' ').skip(3).map(unescape);
        Some(Self {
            root: paths.next()?.into(),
            point: paths.next()?.into(),
            is_version_2,
        })
    }

    /// The process's cgroup relative to the mount point, from lines of `ID:CONTROLLERS:PATH`.
    fn own_cgroup<'c>(&self, cgroups: &'c str) -> Option<&'c Path> {
        cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_this = if self.is_version_2 {
                controllers.is_empty()
            } else {
                names_memory(controllers)
            };
            let relative = Path::new(path).strip_prefix(&self.root).ok();
            relative.filter(|_| is_this)
        })
    }

    fn limit_file(&self) -> &'static str {
        if self.is_version_2 {
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        }
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    /// On a machine of 1,024,000 bytes.
    fn with(cgroups: &str, mountinfo: &str, limits: &[(&str, &str)]) -> u64 {
        let proc = [
            ("/proc/self/cgroup", cgroups),
            ("/proc/self/mountinfo", mountinfo),
            ("/proc/meminfo", "MemTotal:  1000 kB\nMemFree: 5 kB\n"),
        ];
        available(&|path| {
            let mut files = proc.iter().chain(limits);
            let found = files.find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn a_program_can_report_the_memory() {
        assert_eq!(printed_number("echo", &["17179869184"]), Some(16 << 30));
        assert_eq!(printed_number("echo", &["unknown oid"]), None);
        assert_eq!(printed_number("/nowhere/sysctl", &[]), None);
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_the_cgroup_and_its_ancestors() {
        let limited = |slice, service| {
            let limits = [
                ("/sys/fs/cgroup/a.slice/memory.max", slice),
                ("/sys/fs/cgroup/a.slice/db.service/memory.max", service),
                ("/sys/fs/cgroup/a.slice/other.service/memory.max", "1\n"),
            ];
            with("0::/a.slice/db.service\n", V2, &limits)
        };
        assert_eq!(limited("max\n", "500\n"), 500);
        assert_eq!(limited("300\n", "500\n"), 300);
        assert_eq!(limited("300\n", "max\n"), 300);
        assert_eq!(limited("max\n", "max\n"), 1_024_000);
        assert_eq!(limited("max\n", "9999999\n"), 1_024_000);
    }

    #[test]
    fn version_1_follows_the_memory_controller() {
        let mounts = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 / /cg/mem rw - cgroup cgroup rw,blkio,memory\n\
                      46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw";
        let limits = [
            ("/cg/mem/a/b/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/mem/a/memory.limit_in_bytes", "700\n"),
            ("/cg/mem/c/memory.limit_in_bytes", "1\n"),
        ];
        let cgroups = "5:cpu:/c\n4:blkio,memory:/a/b\n0::/c\n";
        assert_eq!(with(cgroups, mounts, &limits), 700);
    }

    #[test]
    fn a_container_sees_only_a_part_of_the_hierarchy() {
        let mount = r"1 2 0:3 /pod\134x2d1 /sys/fs/cgroup rw - cgroup2 cgroup2 rw";
        let inner = [("/sys/fs/cgroup/db/memory.max", "400")];
        assert_eq!(with(r"0::/pod\x2d1/db", mount, &inner), 400);
        let top = [("/sys/fs/cgroup/memory.max", "600")];
        assert_eq!(with("0::/", V2, &top), 600);
        assert_eq!(with("", "", &top), 600);
        assert_eq!(available(&|_| None), UNKNOWN_BYTES);
    }
}
