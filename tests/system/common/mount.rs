//! A small file system that a test can fill.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

/// A file system of a fixed size, unmounted on drop.
pub(crate) struct Mount {
    pub(crate) path: PathBuf,
    mebibytes: u64,
}

impl Mount {
    pub(crate) fn tmpfs(path: PathBuf, mebibytes: u64) -> Self {
        fs::create_dir(&path).unwrap();
        let done = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"])
            .arg(&path)
            .output()
            .unwrap();
        assert!(
            done.status.success(),
            "mounting a tmpfs needs root: {done:?}"
        );
        Self { path, mebibytes }
    }

    pub(crate) fn resize(&self, mebibytes: u64) {
        assert!(self.remount(mebibytes));
    }

    fn remount(&self, mebibytes: u64) -> bool {
        let done = Command::new("mount")
            .args(["-o", &format!("remount,size={mebibytes}m")])
            .arg(&self.path)
            .status();
        done.unwrap().success()
    }

    pub(crate) fn used_mebibytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.path).unwrap();
        ((disk.f_blocks - disk.f_bfree) * disk.f_frsize) >> 20
    }

    /// Takes all the room that is left, faster than a node checks its reserve.
    pub(crate) fn fill(&self) {
        let disk = rustix::fs::statvfs(&self.path).unwrap();
        let mebibytes = |blocks: u64| (blocks * disk.f_frsize) >> 20;
        if mebibytes(disk.f_bfree) > 4 {
            // Shrinking is instant. If it fails because the files have grown, the ballast takes the room.
            self.remount(mebibytes(disk.f_blocks - disk.f_bfree) + 2);
        }
        let mut options = fs::File::options();
        let mut file = options
            .create(true)
            .append(true)
            .open(self.ballast())
            .unwrap();
        let block = vec![1; 1 << 20];
        while file.write_all(&block).is_ok() {}
    }

    /// Gives that room back.
    pub(crate) fn free(&self) {
        fs::remove_file(self.ballast()).unwrap();
        self.resize(self.mebibytes);
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount lazily, because a dying server may still have a file open.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}
