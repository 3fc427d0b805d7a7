//! Disks that fill up, slow down or lose power. Each disk is an ext4 image on a loop device.
//!
//! Unsynced writes stay in the page cache above the loop device and never reach the image file. A
//! copy of the image therefore has the contents that would survive a power cut.
//!
//! INVARIANT: ext4 keeps its `reserved_clusters`, and filler files have no delayed allocations.
//! Otherwise writeback on a full disk can retry forever, and the writers survive SIGKILL.

use std::{
    fs::{self, OpenOptions},
    io::{ErrorKind, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, fallocate},
    sys::{
        stat::{major, minor},
        statvfs::statvfs,
    },
};

use super::{Proof, proof};
use crate::{cgroup::Cgroup, deadline, machine::Machine, tools, wait::within};

/// The disk that holds a machine's data directory. Dropping it unmounts the disk.
#[derive(Debug)]
pub struct Disk {
    target: PathBuf,
    image: PathBuf,
    /// The loop device as `MAJOR:MINOR`.
    device: String,
    cgroup: Option<Arc<Cgroup>>,
    cuts: usize,
}

impl Disk {
    /// Mounts a new disk of `megabytes` as the machine's data directory. The agent must not be
    /// running.
    pub fn mount(machine: &Machine, megabytes: u32) -> Self {
        let image = machine.dir().join("disk-0");
        let path = image.display().to_string();
        tools::must("truncate", &["-s", &format!("{megabytes}M"), &path]);
        tools::must("mkfs.ext4", &["-q", &path]);
        let (target, cgroup) = (machine.data(), machine.cgroup());
        let mut disk = Self { target, image, device: String::new(), cgroup, cuts: 0 };
        disk.mount_image();
        disk
    }

    fn mount_image(&mut self) {
        let (image, target) = (self.image.display().to_string(), self.target.display().to_string());
        // The kernel releases this loop device with the mount, even if the test is killed.
        tools::must("mount", &["-t", "ext4", "-o", "loop", &image, &target]);
        let device = fs::metadata(&self.target).expect("the disk is mounted").dev();
        self.device = format!("{}:{}", major(device), minor(device));
        // A killed test may have left a write rate limit on this loop device.
        self.limit_write_rate(0);
    }

    fn unmount_image(&self) {
        // Unmount lazily, because an agent that just exited may still hold the mount.
        tools::run("umount", &["-l", &self.target.display().to_string()]);
    }

    /// Fills the disk completely. Fails unless a further write gets `ENOSPC`.
    pub fn fill(&self) -> Proof {
        // Root may write more than the available bytes, so only `ENOSPC` marks the end.
        for bytes in [1 << 24, 1 << 16, 1 << 10] {
            let error = loop {
                if let Err(error) = self.grow_filler(bytes) {
                    break error;
                }
            };
            if error != Errno::ENOSPC {
                return Err(format!("failed to grow the filler file: {error}"));
            }
        }
        let available = self.available_bytes();
        let error = fs::write(self.target.join("one-more"), vec![b'x'; 4096]).err();
        fs::remove_file(self.target.join("one-more")).ok();
        let is_full = error.as_ref().is_some_and(|error| error.kind() == ErrorKind::StorageFull);
        proof(is_full, format!("{available} bytes are free; one more block: {error:?}"))
    }

    /// Fills the disk until at most `room` bytes are free, so that only small writes succeed.
    /// Another call consumes any space that was freed since.
    ///
    /// Fails if more than `room` bytes are free afterwards, or none.
    pub fn fill_up_to(&self, room: u64) -> Proof {
        let excess = self.available_bytes().saturating_sub(room);
        if excess > 0 {
            self.grow_filler(excess).map_err(|error| error.to_string())?;
        }
        let left = self.available_bytes();
        proof((1..=room).contains(&left), format!("{left} bytes are free"))
    }

    /// Returns the free space as the server measures it (`f_bavail`).
    fn available_bytes(&self) -> u64 {
        let disk = statvfs(&self.target).expect("the disk is mounted");
        disk.blocks_available() * disk.fragment_size()
    }

    fn grow_filler(&self, bytes: u64) -> nix::Result<()> {
        // Append, because truncating an existing filler would let the server see free space.
        let filler = OpenOptions::new().create(true).append(true).open(self.filler_path());
        let filler = filler.expect("the disk is mounted");
        let length = filler.metadata().expect("the filler is open").len();
        fallocate(&filler, FallocateFlags::empty(), length.cast_signed(), bytes.cast_signed())
    }

    /// Frees the disk space that `fill` or `fill_up_to` used. Also syncs the disk, so that a later
    /// simulated power cut cannot bring the filler file back.
    pub fn free(&self) {
        fs::remove_file(self.filler_path()).ok();
        tools::run("sync", &["-f", &self.target.display().to_string()]);
    }

    fn filler_path(&self) -> PathBuf {
        self.target.join("filler")
    }

    /// Limits the disk to `per_second` write operations, and verifies that synced writes slow down.
    pub fn slow(&self, per_second: u32) -> Proof {
        self.limit_write_rate(per_second)
            .ok_or("this fault needs the io controller of cgroup v2, or blkio of v1")?;
        let (file, writes) = (self.target.join("probe"), 3);
        let mut probe = Command::new("dd");
        probe.args(["if=/dev/zero", "bs=1", "oflag=sync", &format!("count={writes}")]);
        probe.arg(format!("of={}", file.display()));
        if let Some(group) = &self.cgroup {
            probe = group.wrap(&probe);
        }
        let started = Instant::now();
        let status = deadline::output(&mut probe).map_err(|error| error.to_string())?.status;
        let took = started.elapsed();
        fs::remove_file(&file).ok();
        let least = Duration::from_secs(1) * writes / per_second;
        proof(status.success() && took >= least, format!("{writes} synced writes took {took:?}"))
    }

    /// Removes the write rate limit that [`Disk::slow`] set.
    pub fn fast(&self) {
        self.limit_write_rate(0);
    }

    fn limit_write_rate(&self, per_second: u32) -> Option<()> {
        if let Some(group) = &self.cgroup {
            // A synced write causes one data write and two journal writes. Only the data write counts
            // against `io.max`, so a third of the rate gives the same delay as with cgroup v1.
            let limit = match per_second.div_ceil(3) {
                0 => "max".to_owned(),
                share => share.to_string(),
            };
            return group.write("io.max", &format!("{} wiops={limit}", self.device)).ok();
        }
        let control = Path::new("/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device");
        let mut control = OpenOptions::new().write(true).open(control).ok()?;
        // The limit outlives the mount. The marker tells `tests/sandbox` to lift it.
        let marker = std::env::temp_dir().join(format!("throttled-{}", self.device));
        fs::write(&marker, "").ok()?;
        control.write_all(format!("{} {per_second}", self.device).as_bytes()).ok()?;
        if per_second == 0 {
            fs::remove_file(marker).ok();
        }
        Some(())
    }

    /// Simulates a power cut: kills the agent and discards all unsynced data. Fails if an unsynced
    /// marker file survives.
    pub fn cut_power(&mut self, machine: &mut Machine) -> Proof {
        let marker = self.target.join("not-synced");
        fs::write(&marker, "x").expect("the disk is mounted");
        machine.kill();
        self.cuts += 1;
        let copy = self.image.with_file_name(format!("disk-{}", self.cuts));
        let (from, to) = (self.image.display().to_string(), copy.display().to_string());
        within(Duration::from_secs(60), "a copy of the disk without concurrent writes", || {
            let before = self.write_counters();
            tools::must("cp", &["--sparse=always", &from, &to]);
            // If the kernel wrote to the disk image while it was being copied, the copy may be
            // inconsistent. Retry in that case.
            (self.write_counters() == before).then_some(())
        });
        self.unmount_image();
        fs::remove_file(&self.image).ok();
        self.image = copy;
        self.mount_image();
        let lost = !marker.exists();
        fs::remove_file(&marker).ok();
        proof(lost, format!("a file that was not synced is lost: {lost}"))
    }

    /// Returns the kernel's write counters for the device.
    fn write_counters(&self) -> String {
        let stat = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.device));
        let stat = stat.expect("the loop device exists");
        stat.split_whitespace().skip(4).take(5).collect::<Vec<_>>().join(" ")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.limit_write_rate(0);
        self.unmount_image();
    }
}
