//! The report of the measurement in the lab.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Storage {
    /// A folder on the disk.
    Directory,
    /// ext4 on a loop device over a plain file.
    Loop,
    /// A replicated volume with three replicas.
    Volume,
    Gluster,
}

impl Storage {
    /// All sides, in the order of measurement.
    pub const ALL: [Storage; 4] = [Storage::Directory, Storage::Loop, Storage::Volume, Storage::Gluster];
}

/// The measured values of each side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Measure {
    /// Random writes of 4 KiB with an fsync after each, 1/s.
    FsyncIops,
    /// Median time of these fsyncs, ms.
    FsyncP50,
    /// 99th percentile of these fsyncs, ms.
    FsyncP99,
    /// Random writes of 4 KiB with an fsync after every 32, 1/s.
    Fsync32Iops,
    /// Sequential writes with a final fsync, MB/s.
    SeqWrite,
    /// Sequential reads without the page cache, MB/s.
    SeqRead,
    /// Eight parallel deliveries into Maildirs, messages/s.
    Mail,
    /// Files of 4 KiB created, then synced, files/s.
    SmallFiles,
    /// Messages that Postfix accepted, 1/s.
    Postfix,
}

impl Measure {
    pub const ALL: [Measure; 9] = [
        Measure::FsyncIops,
        Measure::FsyncP50,
        Measure::FsyncP99,
        Measure::Fsync32Iops,
        Measure::SeqWrite,
        Measure::SeqRead,
        Measure::Mail,
        Measure::SmallFiles,
        Measure::Postfix,
    ];

    /// The figure's name, its unit, and a description.
    pub fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Measure::FsyncIops => ("volume_fsync_iops", "1/s", "4k random write, fsync each"),
            Measure::FsyncP50 => ("volume_fsync_p50", "ms", "its fsync, median"),
            Measure::FsyncP99 => ("volume_fsync_p99", "ms", "its fsync, 99 of 100"),
            Measure::Fsync32Iops => ("volume_fsync32_iops", "1/s", "4k random write, fsync after 32"),
            Measure::SeqWrite => ("volume_seq_write", "MB/s", "sequential write"),
            Measure::SeqRead => ("volume_seq_read", "MB/s", "sequential read"),
            Measure::Mail => ("volume_mail", "1/s", "mail-like, messages"),
            Measure::SmallFiles => ("volume_small_files", "1/s", "small files, made and synced"),
            Measure::Postfix => ("volume_postfix", "1/s", "Postfix, accepted messages"),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// All samples, one for each round.
    pub samples: BTreeMap<Measure, BTreeMap<Storage, Vec<f64>>>,
    /// Times from the promotion of the next radiator until the volume is mounted there, s.
    pub failovers: Vec<f64>,
    /// Peak memory of each volume process, MiB.
    pub rss_mib: Vec<f64>,
    /// Processor time of all three volume processes per GB of sequential writes, s.
    pub cpu_s_per_gb: Vec<f64>,
    /// Times of a network round trip between two processes, ms.
    pub round_trip_ms: Vec<f64>,
    pub gluster: String,
}

impl Report {
    pub fn add(&mut self, measure: Measure, side: Storage, value: f64) {
        self.samples.entry(measure).or_default().entry(side).or_default().push(value);
    }

    pub fn of(&self, measure: Measure, side: Storage) -> &[f64] {
        self.samples.get(&measure).and_then(|sides| sides.get(&side)).map_or(&[], Vec::as_slice)
    }
}
