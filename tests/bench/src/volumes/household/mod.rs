//! `household_volumes`: what a volume costs in a house, on disks with a journal and slow flushes. Each row has two
//! figures, for a small size and for ten times that.

mod catch_up;
mod comparison;
mod log_lines;
mod photo_library;
mod repair;
mod writes;

use super::machine::{self, Orders};
use super::rounds::compared;
use crate::figures::{Bound, Figure, quantile};
use crate::group::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use photo_library::PhotoLibrary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_host::disk_space::DiskSpace;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "household_volumes",
    about: "writes, catch-ups, comparisons and repairs of a volume at two sizes, on disks with slow flushes",
    figures: &[
        "write_photo_flushes_small",
        "write_photo_flushes_large",
        "write_stream_small",
        "write_stream_large",
        "write_append_small",
        "write_append_large",
        "write_append_folder_small",
        "write_append_folder_large",
        "log_line_small",
        "log_line_large",
        "catch_up_cut_small",
        "catch_up_cut_large",
        "catch_up_scattered_sent_small",
        "catch_up_scattered_sent_large",
        "catch_up_scattered_time_small",
        "catch_up_scattered_time_large",
        "comparison_read_small",
        "comparison_read_large",
        "comparison_days_2tb",
        "repair_pause_small",
        "repair_pause_large",
        "repair_room_small",
        "repair_room_large",
    ],
    chosen_by: Some("THERMIDOR_BENCH_HOUSEHOLD_VOLUMES"),
    run: measure,
};

const MIB: u64 = 1 << 20;
/// The photos are on three replicas, in a plain folder, and in rsync's copy of that.
const COPIES: u64 = 5;
/// With less, a replica would catch up with a tenth of it from the active's memory of recent writes.
const DATA_MIN_MIB: u64 = 300;
const FOLDER: &str = "a plain folder";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RowSize {
    Small,
    Large,
}

impl RowSize {
    const BOTH: [Self; 2] = [Self::Small, Self::Large];

    /// An amount at this size, given the large one.
    fn of(self, large: u64) -> u64 {
        match self {
            Self::Small => large / 10,
            Self::Large => large,
        }
    }

    /// The name of a row's figure at this size.
    fn figure(self, row: &str) -> String {
        match self {
            Self::Small => format!("{row}_small"),
            Self::Large => format!("{row}_large"),
        }
    }
}

/// One value for each round.
#[derive(Debug, Default, Serialize, Deserialize)]
struct RowSamples {
    ours: Vec<f64>,
    peer: String,
    theirs: Vec<f64>,
    folder: Vec<f64>,
}

/// The wanted figures, and what was measured of them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct HouseholdReport(BTreeMap<String, RowSamples>);

impl HouseholdReport {
    fn new(wanted: &[&str]) -> Self {
        Self(wanted.iter().map(|name| ((*name).to_owned(), RowSamples::default())).collect())
    }

    /// Whether the name of a wanted figure of this size begins with `prefix`.
    fn wants(&self, prefix: &str, size: RowSize) -> bool {
        let suffix = size.figure("");
        self.0.keys().any(|name| name.starts_with(prefix) && name.ends_with(&suffix))
    }

    /// Adds a round, if the figure is wanted.
    fn add(&mut self, name: &str, ours: f64, peer: Option<(&str, f64)>, folder: Option<f64>) {
        let Some(samples) = self.0.get_mut(name) else { return };
        samples.ours.push(ours);
        samples.folder.extend(folder);
        if let Some((peer, theirs)) = peer {
            peer.clone_into(&mut samples.peer);
            samples.theirs.push(theirs);
        }
    }

    fn figure(&self, name: &'static str) -> Result<Figure> {
        let samples = self.0.get(name).filter(|samples| !samples.ours.is_empty());
        let RowSamples { ours, peer, theirs, folder } =
            samples.with_context(|| format!("{name} was not measured"))?;
        let (unit, aim) = self.unit_and_goal(name)?;

        let mut figure = if peer.is_empty() {
            Figure::new(name, unit, quantile(ours, 0.5), ours.clone())
        } else {
            compared(name, unit, ours, peer, theirs)?
        };
        if !folder.is_empty() {
            figure = figure.with_plain_folder(quantile(folder, 0.5), folder.clone());
        }
        Ok(Figure { aim, ..figure })
    }

    fn unit_and_goal(&self, name: &str) -> Result<(&'static str, Option<Bound>)> {
        let (row, _) = name.rsplit_once('_').context("a figure's name ends with its size")?;
        let small = self.0.get(&RowSize::Small.figure(row)).filter(|samples| !samples.ours.is_empty());
        // Ten times the data may cost twice as much, since it has more metadata.
        let growth = match small {
            Some(small) if name == RowSize::Large.figure(row) => {
                Some(Bound::AtMost((200.0 * quantile(&small.ours, 0.5)).round() / 100.0))
            }
            _ => None,
        };

        Ok(match row {
            writes::PHOTO_FLUSHES => ("each", Some(Bound::AtMost(3.0))),
            writes::STREAM => ("MB/s", Some(Bound::RatioAtLeast(1.5))),
            writes::APPEND => ("1/s", Some(Bound::RatioAtLeast(2.0))),
            writes::APPEND_FOLDER => ("1/s", Some(Bound::RatioAtLeast(0.75))),
            log_lines::LOG_LINE => ("KiB", Some(Bound::RatioAtMost(4.0))),
            catch_up::CUT => ("x missed", Some(Bound::AtMost(1.2))),
            catch_up::SCATTERED_SENT => ("MiB", Some(Bound::AtMost(40.0))),
            catch_up::SCATTERED_TIME => ("s", Some(Bound::RatioAtMost(1.0))),
            comparison::READ => ("MiB", Some(Bound::RatioAtMost(1.1))),
            comparison::DAYS => ("days", Some(Bound::AtMost(7.0))),
            repair::PAUSE => ("s", growth),
            repair::ROOM => ("MiB", growth),
            _ => anyhow::bail!("there is no row `{row}`"),
        })
    }
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let mut report: HouseholdReport = machine::measure(environment, GROUP.name, &wanted, false)?;
    log_lines::measure(environment, &mut report).context("log lines")?;
    wanted.into_iter().map(|name| report.figure(name)).collect()
}

/// The measurement on the lab's machine.
pub(super) fn run(orders: &Orders) -> Result<HouseholdReport> {
    let mut report = HouseholdReport::new(&orders.wanted());
    let most_mib = DiskSpace::of(&orders.dir)?.free / 2 / COPIES / MIB;
    let large_mib = setting("THERMIDOR_BENCH_MIB", most_mib)?.min(most_mib);
    ensure!(
        large_mib >= DATA_MIN_MIB,
        "THERMIDOR_BENCH_MIB and the free space must allow {DATA_MIN_MIB} MiB"
    );

    writes::measure(orders, large_mib, &mut report)?;

    for size in RowSize::BOTH {
        let wants_days = size == RowSize::Large && report.0.contains_key(comparison::DAYS_2TB);
        if !wants_days && !["catch_up", "comparison", "repair"].iter().any(|rows| report.wants(rows, size)) {
            continue;
        }

        let mut library = PhotoLibrary::make(&orders.dir.join(format!("{size:?}")), large_mib, size)?;
        println!("  {} MiB of photos", library.bytes() / MIB);
        if report.wants(catch_up::CUT, size) {
            catch_up::import_and_cut(&mut library, &mut report).context("a catch-up with cuts")?;
        } else {
            library.import()?;
        }
        if report.wants(comparison::READ, size) {
            comparison::measure_reads(&library, &mut report).context("a comparison")?;
        }
        if report.wants("catch_up_scattered", size) {
            catch_up::measure_scattered(&mut library, &mut report)
                .context("a catch-up of scattered blocks")?;
        }
        if report.wants("repair", size) {
            repair::measure(&library, &mut report).context("a repair")?;
        }
        if wants_days {
            comparison::measure_pace(&mut library, &mut report).context("the weekly comparison")?;
        }
        library.check_standby()?;
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_figure_has_a_row_and_a_repair_may_grow_to_twice_its_cost() {
        let mut report = HouseholdReport::new(GROUP.figures);
        for name in GROUP.figures {
            assert!(report.figure(name).is_err());
            report.add(name, 3.0, Some(("a peer", 2.0)), None);
            assert_eq!(report.figure(name).unwrap().ratio(), Some(1.5));
        }
        assert_eq!(report.figure("repair_room_small").unwrap().aim, None);
        assert_eq!(report.figure("repair_room_large").unwrap().aim, Some(Bound::AtMost(6.0)));
    }

    #[test]
    fn only_the_chosen_rows_and_sizes_are_wanted() {
        let report = HouseholdReport::new(&["repair_room_small"]);
        assert!(report.wants("repair", RowSize::Small));
        assert!(!report.wants("repair", RowSize::Large) && !report.wants("catch_up", RowSize::Small));
    }
}
