//! The check of an image that has failed: reads all of it, and lists what is lost. `last_copy` decides what follows.

use super::image::Image;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, offset_text};
use thermidor_replication::EXTENT_BYTES;

/// How long the disk is read before the progress is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The most lost parts that are listed. Further extents are only counted.
const PARTS_MAX: usize = 100;

/// How a failed image is to be checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckOptions {
    /// Other in-sync replicas that have failed too. While one of them works, the home does not need this one.
    pub failed_too: BTreeSet<NodeId>,
    /// Use the image again even if parts of it are lost.
    pub accept_loss: bool,
}

/// The check of a failed image: its progress, then its result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageCheck {
    pub stage: CheckStage,
    /// Extents that were read.
    pub done: u64,
    /// The number of extents in the image, or 0 if it is not known yet.
    #[serde(rename = "of")]
    pub total: u64,
    /// Lost parts, in their order on the device.
    pub lost: Vec<LostPart>,
    /// Lost extents that are not listed.
    pub lost_more: u64,
    /// Whether the disk was put back to an older state than this radiator had written to it.
    pub is_older: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckStage {
    /// The check is running.
    #[default]
    Reading,
    /// Something is lost. The image is not used until a person accepts that.
    Lossy,
    /// The image is used again.
    Used,
    /// The image can't be used, for this reason.
    Failed(String),
}

/// Consecutive extents that are lost in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostPart {
    pub first: u64,
    pub last: u64,
    pub loss: Loss,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    Unreadable,
    /// The data does not match its checksum.
    Changed,
}

impl LostPart {
    fn describe(&self) -> String {
        let range = if self.first == self.last {
            offset_text(self.first)
        } else {
            format!("{} to {}", offset_text(self.first), offset_text(self.last))
        };
        let loss = match self.loss {
            Loss::Unreadable => "the disk can't read all of it",
            Loss::Changed => "the disk returns other data than was written",
        };
        format!("{range}: {loss}")
    }
}

impl ImageCheck {
    pub fn is_running(&self) -> bool {
        self.stage == CheckStage::Reading
    }

    pub fn has_losses(&self) -> bool {
        self.is_older || !self.lost.is_empty()
    }

    /// Describes what is lost, one line for each part.
    pub fn losses(&self) -> Vec<String> {
        let older = "the disk was put back to an older state: the latest writes are missing";
        let mut lines = Vec::new();
        if self.is_older {
            lines.push(older.to_string());
        }
        lines.extend(self.lost.iter().map(LostPart::describe));
        if self.lost_more > 0 {
            lines.push(format!("and {} more MiB", self.lost_more));
        }
        lines
    }

    /// Begins the check of an image. `written_count` is the count of the last header that was surely written to its
    /// disk.
    pub(super) fn of_image(image: &Image, written_count: u64) -> Self {
        Self {
            total: image.size_bytes().div_ceil(EXTENT_BYTES),
            is_older: image.header().count < written_count,
            ..Self::default()
        }
    }

    fn add(&mut self, extent: u64, loss: Loss) {
        let adjacent = self.lost.last_mut().filter(|part| part.last + 1 == extent && part.loss == loss);
        if let Some(part) = adjacent {
            part.last = extent;
        } else if self.lost.len() < PARTS_MAX {
            self.lost.push(LostPart { first: extent, last: extent, loss });
        } else {
            self.lost_more += 1;
        }
    }

    /// Reads further extents for a moment. Fails if the whole disk has stopped reading, rather than one sector.
    pub(super) fn read_more(&mut self, image: &Image) -> io::Result<()> {
        let began = Instant::now();
        while self.done < self.total && began.elapsed() < PROGRESS_INTERVAL {
            let extent = self.done;
            let scan = image.scrub_extent(extent);
            if scan.hash.is_none() {
                image.read_header_again()?;
                self.add(extent, Loss::Unreadable);
            } else if scan.checksum == ChecksumState::Broken {
                self.add(extent, Loss::Changed);
            }
            self.done += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::image::header::DATA_OFFSET;
    use super::*;
    use std::fs::File;
    use std::os::unix::fs::FileExt;
    use thermidor_model::ReplicaId;
    use thermidor_model::testing::box_volume;
    use thermidor_replication::{Op, OpKind};

    fn read(image: &Image) -> ImageCheck {
        let mut check = ImageCheck::of_image(image, image.durable_count());
        while check.done < check.total {
            check.read_more(image).unwrap();
        }
        check
    }

    #[test]
    fn an_image_check_reports_changed_and_unreadable_extents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        let image = Image::create(&path, &box_volume(), ReplicaId(1), 8 * EXTENT_BYTES).unwrap();
        for extent in [1, 2, 4, 6] {
            image.mark(&[extent], &[]).unwrap();
            let op = Op { kind: OpKind::Write, offset: extent * EXTENT_BYTES, len: 4 };
            image.store(&op, b"data").unwrap();
            image.sync().unwrap();
            image.store_checksum(extent, &image.scrub_extent(extent).hash.unwrap()).unwrap();
        }
        let whole = read(&image);
        assert!(!whole.has_losses() && whole.losses().is_empty(), "{whole:?}");

        let disk = File::options().write(true).open(&path).unwrap();
        for extent in [1, 2, 4] {
            disk.write_all_at(b"rota", DATA_OFFSET + extent * EXTENT_BYTES).unwrap();
        }
        disk.set_len(DATA_OFFSET + 6 * EXTENT_BYTES + 4096).unwrap();
        assert_eq!(
            read(&image).losses()[..3],
            [
                "MiB 1 to MiB 2: the disk returns other data than was written",
                "MiB 4: the disk returns other data than was written",
                "MiB 6: the disk can't read all of it",
            ]
        );
    }

    #[test]
    fn a_long_list_of_losses_is_truncated() {
        let mut check = ImageCheck { is_older: true, ..ImageCheck::default() };
        for extent in 0..2 * PARTS_MAX as u64 + 6 {
            check.add(2 * extent, Loss::Unreadable);
        }
        let lines = check.losses();
        assert_eq!(lines.len(), PARTS_MAX + 2);
        assert!(lines[0].contains("the latest writes are missing"), "{lines:?}");
        assert_eq!(lines[PARTS_MAX + 1], "and 106 more MiB");
    }
}
