//! Photos, streams and appends, on a volume, on GlusterFS and in a plain folder.

use super::{FOLDER, HouseholdReport, MIB, RowSize};
use crate::volumes::gluster::Gluster;
use crate::volumes::machine::Orders;
use crate::volumes::report::Storage;
use crate::volumes::rounds::{in_turn, rounds};
use crate::volumes::sides::Sides;
use crate::volumes::slow_disk::trim;
use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::time::Instant;

pub const PHOTO_FLUSHES: &str = "write_photo_flushes";
pub const STREAM: &str = "write_stream";
pub const APPEND: &str = "write_append";
pub const APPEND_FOLDER: &str = "write_append_folder";

const SIDES: [Storage; 3] = [Storage::Directory, Storage::Volume, Storage::Gluster];
/// The copies of a longer stream would wait for the one real disk.
const STREAM_MAX_MIB: u64 = 600;
const APPENDS: u64 = 400;
const APPEND_BYTES: usize = 4096;
pub const PHOTO_MIB: u64 = 3;

/// New files, each of which is written in sequence and fsynced.
#[derive(Debug, Clone, Copy)]
struct WritePattern {
    files: u64,
    writes_per_file: u64,
    write_bytes: usize,
    syncs_each_write: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct WriteCost {
    seconds: f64,
    /// The flushes of the replica's disk that has most.
    flushes: f64,
}

pub fn measure(orders: &Orders, large_mib: u64, report: &mut HouseholdReport) -> Result<()> {
    if !RowSize::BOTH.iter().any(|size| report.wants("write", *size)) {
        return Ok(());
    }
    let gluster = Gluster::name()?;
    let mut sides = Sides::make(&orders.dir, orders.address)?;

    for round in rounds()? {
        for size in RowSize::BOTH {
            let mib = size.of(large_mib.min(STREAM_MAX_MIB));
            let stream = WritePattern {
                files: 1,
                writes_per_file: mib,
                write_bytes: MIB as usize,
                syncs_each_write: false,
            };

            if report.wants(PHOTO_FLUSHES, size) {
                let photos = WritePattern { files: mib / PHOTO_MIB, writes_per_file: PHOTO_MIB, ..stream };
                let [folder, ours, theirs] =
                    photos.costs(&sides, round)?.map(|cost| cost.flushes / photos.files as f64);
                report.add(&size.figure(PHOTO_FLUSHES), ours, Some((&gluster, theirs)), Some(folder));
            }
            if report.wants(STREAM, size) {
                let megabytes = (mib * MIB) as f64 / 1e6;
                let [folder, ours, theirs] =
                    stream.costs(&sides, round)?.map(|cost| megabytes / cost.seconds);
                report.add(&size.figure(STREAM), ours, Some((&gluster, theirs)), Some(folder));
            }
            if report.wants(APPEND, size) {
                let count = size.of(APPENDS);
                let appends = WritePattern {
                    files: 1,
                    writes_per_file: count,
                    write_bytes: APPEND_BYTES,
                    syncs_each_write: true,
                };
                let [folder, ours, theirs] =
                    appends.costs(&sides, round)?.map(|cost| count as f64 / cost.seconds);
                report.add(&size.figure(APPEND), ours, Some((&gluster, theirs)), Some(folder));
                report.add(&size.figure(APPEND_FOLDER), ours, Some((FOLDER, folder)), None);
            }
        }
        sides.check_replicas()?;
    }
    Ok(())
}

impl WritePattern {
    /// Gives each side one turn. Returns the costs in the order of [`SIDES`].
    fn costs(self, sides: &Sides, round: usize) -> Result<[WriteCost; 3]> {
        let mut line =
            format!("round {round}, {} x {} x {} bytes:", self.files, self.writes_per_file, self.write_bytes);
        let mut costs = [WriteCost::default(); 3];
        for index in in_turn(round, [0, 1, 2]) {
            let side = SIDES[index];
            let cost = self.take_turn(sides, side).with_context(|| format!("{self:?} on {side:?}"))?;
            line.push_str(&format!(" {side:?} {:.3} s, {} flushes;", cost.seconds, cost.flushes));
            costs[index] = cost;
        }
        println!("  {line}");
        Ok(costs)
    }

    fn take_turn(self, sides: &Sides, side: Storage) -> Result<WriteCost> {
        let dir = sides.dir(side).join("written");
        fs::create_dir(&dir)?;
        let mut block = vec![0; self.write_bytes];
        rand::fill(&mut block[..]);
        let disks = sides.disks(side);
        let before = disks.iter().map(|disk| disk.counters()).collect::<Result<Vec<_>>>()?;

        let began = Instant::now();
        self.write(&dir, &block)?;
        let seconds = began.elapsed().as_secs_f64();

        let mut flushes = 0;
        for (disk, before) in disks.iter().zip(before) {
            flushes = flushes.max(disk.counters()?.since(before).flushes);
        }
        self.check(&dir, &block)?;

        // The next turn writes into unused space too, and the real disk is spared these bytes.
        fs::remove_dir_all(&dir)?;
        if side == Storage::Volume {
            trim(&sides.dir(side))?;
        }
        disks.iter().try_for_each(|disk| trim(&disk.mount()))?;
        Ok(WriteCost { seconds, flushes: flushes as f64 })
    }

    fn write(self, dir: &Path, block: &[u8]) -> Result<()> {
        for number in 0..self.files {
            let mut file = File::create(dir.join(number.to_string()))?;
            for written in 1..=self.writes_per_file {
                file.write_all(block)?;
                if self.syncs_each_write || written == self.writes_per_file {
                    file.sync_all()?;
                }
            }
        }
        Ok(())
    }

    fn check(self, dir: &Path, block: &[u8]) -> Result<()> {
        let mut read_back = vec![0; block.len()];
        for number in 0..self.files {
            let mut file = File::open(dir.join(number.to_string()))?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
            for _ in 0..self.writes_per_file {
                file.read_exact(&mut read_back)?;
                ensure!(read_back == block, "file {number} is not as it was written");
            }
        }
        Ok(())
    }
}
