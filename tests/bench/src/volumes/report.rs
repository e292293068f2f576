//! The report of the measurement in the lab.

use super::rounds::compared;
use crate::figures::{Figure, quantile};
use anyhow::{Result, ensure};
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
    /// All sides, in the order of the first round.
    pub const ALL: [Storage; 4] = [Storage::Directory, Storage::Loop, Storage::Volume, Storage::Gluster];
}

pub const TAKEOVER: &str = "volume_takeover_p50";
pub const PROCESS_RSS: &str = "volume_process_rss";
pub const CPU_PER_GB: &str = "volume_cpu_per_gb";

/// The figure for the rounds of the volume, beside those of the folder and of GlusterFS, whose name is `gluster`.
pub fn figure_of_sides<'a>(
    name: &'static str,
    unit: &'static str,
    gluster: &str,
    samples_of: impl Fn(Storage) -> &'a [f64],
) -> Result<Figure> {
    let plain = samples_of(Storage::Directory);
    ensure!(!plain.is_empty(), "{name} was not measured in a folder");
    let figure = compared(name, unit, samples_of(Storage::Volume), gluster, samples_of(Storage::Gluster))?;
    Ok(figure.with_plain_folder(quantile(plain, 0.5), plain.to_vec()))
}

/// The measured values of each side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Measure {
    /// Random overwrites of 4 KiB with an fsync after each, 1/s.
    FsyncIops,
    /// Median time of these fsyncs, ms.
    FsyncP50,
    /// 99th percentile of these fsyncs, ms.
    FsyncP99,
    /// Random overwrites of 4 KiB with an fsync after every 32, 1/s.
    Fsync32Iops,
    /// 99th percentile of the fsyncs after appends of 4 KiB, ms.
    AppendP99,
    /// Sequential reads without the page cache, MB/s.
    SeqRead,
    /// Eight parallel deliveries into Maildirs, messages/s.
    Mail,
    /// Files of 4 KiB created, then synced, files/s.
    SmallFiles,
    /// Messages that Postfix accepted, 1/s.
    Postfix,
}

/// How a [`Measure`] appears in figures and tables.
pub struct MeasureLabel {
    /// The name of its figure.
    pub name: &'static str,
    pub unit: &'static str,
    pub description: &'static str,
}

impl Measure {
    pub const ALL: [Measure; 9] = [
        Measure::FsyncIops,
        Measure::FsyncP50,
        Measure::FsyncP99,
        Measure::Fsync32Iops,
        Measure::AppendP99,
        Measure::SeqRead,
        Measure::Mail,
        Measure::SmallFiles,
        Measure::Postfix,
    ];

    pub fn label(self) -> MeasureLabel {
        let (name, unit, description) = match self {
            Measure::FsyncIops => ("volume_fsync_iops", "1/s", "4k overwrite, fsync each"),
            Measure::FsyncP50 => ("volume_fsync_p50", "ms", "its fsync, median"),
            Measure::FsyncP99 => ("volume_fsync_p99", "ms", "its fsync, 99 of 100"),
            Measure::Fsync32Iops => ("volume_fsync32_iops", "1/s", "4k overwrite, fsync after 32"),
            Measure::AppendP99 => ("volume_append_p99", "ms", "fsync of a 4k append, 99 of 100"),
            Measure::SeqRead => ("volume_seq_read", "MB/s", "sequential read"),
            Measure::Mail => ("volume_mail", "1/s", "mail-like, messages"),
            Measure::SmallFiles => ("volume_small_files", "1/s", "small files, made and synced"),
            Measure::Postfix => ("volume_postfix", "1/s", "Postfix, accepted messages"),
        };
        MeasureLabel { name, unit, description }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// All samples, one for each round.
    pub samples: BTreeMap<Measure, BTreeMap<Storage, Vec<f64>>>,
    /// The seconds from the promotion of the next radiator until the volume is mounted there.
    pub failovers: Vec<f64>,
    /// The peak memory of each volume process.
    pub rss_mib: Vec<f64>,
    /// The processor time of all three volume processes per GB of sequential writes.
    pub cpu_s_per_gb: Vec<f64>,
    /// The times of network round trips between two processes.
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
