//! A radiator's own disk: a file system in a file, of any size. After a power cut it contains only what was written to
//! it; the page cache is lost.

use super::Radiator;
use super::command::LabError;
use super::namespaces::Machine;
use std::path::Path;

/// Calls `EXT4_IOC_SHUTDOWN` without a final write of the journal, so the file system stays exactly as it is on disk.
const CUT_SCRIPT: &str = r#"my $how = pack("L", 2);
open(my $disk, "<", $ARGV[0]) or die "open $ARGV[0]: $!";
ioctl($disk, 0x8004587d, $how) or die "cut $ARGV[0]: $!";"#;

/// Writes until nothing more fits. `dd` ends with an error then, as intended.
const FILL_SCRIPT: &str = "for size in 1M 512; do
  dd if=/dev/zero of=$THERMIDOR_DATA/ballast bs=$size oflag=append conv=notrunc 2>&1 || :
done";

/// A script that mounts the disk on a folder, and creates it first if necessary.
pub fn mount_script(disk: &Path, mib: u64, folder: &Path) -> String {
    let disk = disk.display();
    let folder = folder.display();
    format!(
        "[ -e {disk} ] || {{ truncate -s {mib}M {disk}.part; mkfs.ext4 -q -m 0 -F {disk}.part; \
         mv {disk}.part {disk}; }}\n\
         mount -o loop {disk} {folder}"
    )
}

/// Stops the disk that is mounted on `folder`. Data that the kernel has not written yet is lost.
pub fn cut(machine: &Machine, folder: &Path) -> Result<(), LabError> {
    super::command::output(machine.command("perl").args(["-e", CUT_SCRIPT]).arg(folder)).map(drop)
}

impl Radiator {
    /// Stops the ext4 that is mounted on `folder`, as a power cut does.
    pub fn cut_disk(&self, folder: &Path) -> Result<(), LabError> {
        super::command::output(self.command("perl")?.args(["-e", CUT_SCRIPT]).arg(folder)).map(drop)
    }

    /// Fills the radiator's own disk. The file system still frees some blocks afterwards, so a disk that is to stay
    /// full is filled repeatedly.
    pub fn fill_disk(&self) -> Result<(), LabError> {
        self.add_ballast(FILL_SCRIPT)
    }

    /// Fills the radiator's own disk at once, except for `free_mib`.
    pub fn fill_disk_except(&self, free_mib: u64) -> Result<(), LabError> {
        self.add_ballast(&format!(
            "cd $THERMIDOR_DATA && fallocate -l $(($(df -k --output=avail . | tail -1) - {free_mib} * 1024))k ballast"
        ))
    }

    /// Creates empty files on the radiator's own disk until only `free_files` more fit, give or take what other
    /// processes create and delete meanwhile.
    pub fn use_up_files_except(&self, free_files: u64) -> Result<(), LabError> {
        self.add_ballast(&format!(
            "mkdir $THERMIDOR_DATA/ballast && cd $THERMIDOR_DATA/ballast && \
             seq $(($(df --output=iavail . | tail -1) - {free_files})) | xargs touch 2>/dev/null; \
             [ $(df --output=iavail . | tail -1) -le $(({free_files} + 100)) ]"
        ))
    }

    fn add_ballast(&self, script: &str) -> Result<(), LabError> {
        if !self.has_own_disk() {
            // This would fill this computer's disk.
            return Err(LabError::Unknown { what: "disk", name: self.name().to_owned() });
        }
        self.run("sh", &["-c", script]).map(drop)
    }

    /// Deletes what the radiator's disk was filled with.
    pub fn free_disk(&self) -> Result<(), LabError> {
        self.run("sh", &["-c", "rm -rf $THERMIDOR_DATA/ballast"]).map(drop)
    }
}
