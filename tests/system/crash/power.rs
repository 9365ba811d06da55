//! Loss of power: what nobody has synced is gone. The file system is ext4 in a file, told to write nothing any
//! more; what is mounted next is what its disk had. Needs root, loop devices and `mkfs.ext4`: without them the
//! tests are skipped, or fail in CI.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use dynamo::env::files;
use dynamo::store::disk::{Disk as _, DiskFile as _, RealDisk};
use dynamo::store::tree::{FjallConfig, FjallTree, Tree as _};
use rustix::process::Signal;

use super::live_again_and_again;
use crate::common::report::skip;
use crate::common::server::Launch;

/// How often the power goes on one directory.
const BLACKOUTS: usize = 5;

/// A size at which the engine can start. The file has holes and takes much less.
const VOLUME_BYTES: u64 = 512 << 20;

#[test]
fn loss_of_power_under_load_loses_nothing_acknowledged_at_always() {
    let directory = tempfile::tempdir().unwrap();
    let Some(volume) = Volume::new(directory.path()) else {
        return;
    };
    let launch = Launch::fjall(&volume.path.join("data"), "always");
    live_again_and_again(&launch, BLACKOUTS, |server| {
        // Standing still it tells nobody what the disk refuses from now on.
        server.signal(Signal::STOP);
        volume.blackout(server);
    });
}

/// What the node rests on, one step at a time: the next sync of anything takes along much of what this one has
/// left out.
#[test]
fn what_is_durable_on_return_outlives_a_loss_of_power() {
    let directory = tempfile::tempdir().unwrap();
    let Some(volume) = Volume::new(directory.path()) else {
        return;
    };

    let log = RealDisk::open_directory(volume.path.join("log")).unwrap();
    let segment = log.create("segment").unwrap();
    volume.blackout(segment);
    assert_eq!(log.list().unwrap(), ["segment"]);
    let segment = log.open("segment").unwrap();
    segment.append([b"a ", b"group"]).unwrap();
    segment.sync().unwrap();
    volume.blackout(segment);
    assert_eq!(log.read("segment").unwrap(), b"a group");

    let identity = volume.path.join("identity");
    for text in ["first", "second"] {
        files::replace(&identity, text.as_bytes()).unwrap();
        volume.blackout(());
        assert_eq!(fs::read_to_string(&identity).unwrap(), text);
    }

    let open = || FjallTree::open(&volume.path.join("tree"), FjallConfig::default()).unwrap();
    let tree = open();
    let changes = [(b"key".to_vec(), Some(b"value".to_vec()))];
    tree.ingest(&mut changes.into_iter()).unwrap();
    volume.blackout(tree);
    let tree = open();
    assert_eq!(tree.get(b"key").unwrap(), Some(b"value".to_vec()));
    tree.put_meta(b"applied", b"1").unwrap();
    volume.blackout(tree);
    assert_eq!(open().get_meta(b"applied").unwrap(), Some(b"1".to_vec()));
}

/// A file system whose power goes; unmounted when dropped.
struct Volume {
    image: PathBuf,
    path: PathBuf,
}

impl Volume {
    /// None, and said so, where there cannot be one.
    fn new(parent: &Path) -> Option<Self> {
        let tell = |reason: &String| skip(&format!("no loss of power: {reason}"));
        Self::make(parent).inspect_err(tell).ok()
    }

    fn make(parent: &Path) -> Result<Self, String> {
        let volume = Self {
            image: parent.join("image"),
            path: parent.join("disk"),
        };
        fs::create_dir(&volume.path).unwrap();
        let image = File::create(&volume.image);
        image.unwrap().set_len(VOLUME_BYTES).unwrap();
        run(Command::new("mkfs.ext4").arg("-q").arg(&volume.image))?;
        volume.mount()?;
        let unsynced = volume.path.join("unsynced");
        fs::write(&unsynced, "nobody has synced this").unwrap();
        volume.blackout(());
        if fs::read(&unsynced).is_ok_and(|left| !left.is_empty()) {
            return Err("what nobody has synced outlives it here".to_owned());
        }
        Ok(volume)
    }

    fn mount(&self) -> Result<(), String> {
        // By itself ext4 syncs what is renamed over another file, and hides who has forgotten to.
        let options = ["-o", "loop,noauto_da_alloc"];
        let mut mount = Command::new("mount");
        run(mount.args(options).arg(&self.image).arg(&self.path))
    }

    /// The power goes and comes back. Whoever has files open here does not live to see it.
    fn blackout<T>(&self, holder: T) {
        let mut cut = Command::new("mount");
        run(cut.args(["-o", "remount,abort"]).arg(&self.path)).unwrap();
        drop(holder);
        // The tree's threads let go of their files a moment after it.
        let mut tries = 0..500;
        while let Err(reason) = run(Command::new("umount").arg(&self.path)) {
            assert!(tries.next().is_some(), "{reason}");
            sleep(Duration::from_millis(10));
        }
        self.mount().unwrap();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Lazily: after a failure somebody may still hold a file. It may not be mounted, either.
        let _ = run(Command::new("umount").arg("-l").arg(&self.path));
    }
}

/// Runs a program of the machine; why it failed is the error.
fn run(command: &mut Command) -> Result<(), String> {
    let done = command.output();
    let done = done.map_err(|error| format!("{command:?}: {error}"))?;
    if done.status.success() {
        Ok(())
    } else {
        let said = String::from_utf8_lossy(&done.stderr);
        Err(format!("{command:?}: {}", said.trim()))
    }
}
