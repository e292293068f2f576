//! The workloads of the group `volumes`, and which of them a choice of figures needs.

use super::report::{CPU_PER_GB, Measure, PROCESS_RSS};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskWorkload {
    Sequence,
    Overwrite,
    Overwrite32,
    Append,
    Mail,
    SmallFiles,
    Postfix,
}

impl DiskWorkload {
    const ALL: [Self; 7] = [
        Self::Sequence,
        Self::Overwrite,
        Self::Overwrite32,
        Self::Append,
        Self::Mail,
        Self::SmallFiles,
        Self::Postfix,
    ];

    /// What the workload measures.
    pub fn measures(self) -> &'static [Measure] {
        match self {
            Self::Sequence => &[Measure::SeqRead],
            Self::Overwrite => &[Measure::FsyncIops, Measure::FsyncP50, Measure::FsyncP99],
            Self::Overwrite32 => &[Measure::Fsync32Iops],
            Self::Append => &[Measure::AppendP99],
            Self::Mail => &[Measure::Mail],
            Self::SmallFiles => &[Measure::SmallFiles],
            Self::Postfix => &[Measure::Postfix],
        }
    }

    /// The workloads that these figures need. The peak memory is measured after all workloads.
    pub fn needed_for(figures: &[&str]) -> Vec<Self> {
        let is_needed = |workload: &Self| {
            figures.contains(&PROCESS_RSS)
                || (*workload == Self::Sequence && figures.contains(&CPU_PER_GB))
                || workload.measures().iter().any(|measure| figures.contains(&measure.label().name))
        };
        Self::ALL.into_iter().filter(is_needed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_needs_only_its_workload() {
        for measure in Measure::ALL {
            assert_eq!(DiskWorkload::needed_for(&[measure.label().name]).len(), 1, "{measure:?}");
        }
        assert_eq!(
            DiskWorkload::needed_for(&["volume_fsync_iops", "volume_fsync_p99"]),
            [DiskWorkload::Overwrite]
        );
        assert_eq!(DiskWorkload::needed_for(&[CPU_PER_GB]), [DiskWorkload::Sequence]);
        assert_eq!(DiskWorkload::needed_for(&[PROCESS_RSS]), DiskWorkload::ALL);
        assert!(DiskWorkload::needed_for(&["volume_takeover_p50"]).is_empty());
    }
}
