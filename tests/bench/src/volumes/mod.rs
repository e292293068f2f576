//! `volumes`: a replicated volume compared with GlusterFS (three replicas), a folder, and ext4 on a
//! loop file. Workloads are synced writes, mail, small files, sequential access and real Postfix. Also the time of a
//! failover. The groups [`database`], [`household`] and [`sync`] use the same volume processes.

pub mod database;
mod failover;
mod fio;
mod gluster;
mod home;
pub mod household;
mod inside;
mod link;
mod load;
mod machine;
mod postfix;
mod postgres;
mod raft;
mod random_data;
mod report;
pub(super) mod rounds;
mod sides;
mod slow_disk;
pub mod sync;
mod tls;
mod tool;
mod workloads;

use super::figures::{Bound, Figure, quantile};
use super::spread::Spread;
use super::{BenchEnvironment, Group, number, with_spread};
use anyhow::{Result, bail, ensure};
use comfy_table::{CellAlignment, ContentArrangement, Table};
pub use home::{REPLICA, WATCHDOG, run_replica, run_watchdog};
pub use machine::{INSIDE, Orders};
use report::{CPU_PER_GB, Measure, MeasureLabel, PROCESS_RSS, Report, Storage, TAKEOVER, figure_of_sides};
pub use slow_disk::{SLOW_DISK, serve_slow_disk};
use workloads::DiskWorkload;

pub const GROUP: Group = Group {
    name: "volumes",
    about: "a volume of three replicas, compared with GlusterFS, a folder and a loop file on equal disks",
    figures: &[
        "volume_fsync_iops",
        "volume_fsync_p50",
        "volume_fsync_p99",
        "volume_fsync32_iops",
        "volume_append_p99",
        "volume_seq_read",
        "volume_mail",
        "volume_small_files",
        "volume_postfix",
        TAKEOVER,
        PROCESS_RSS,
        CPU_PER_GB,
    ],
    chosen_by: Some("THERMIDOR_BENCH_VOLUMES"),
    run: measure,
};

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let with_engine = DiskWorkload::needed_for(&wanted).contains(&DiskWorkload::Postfix);
    let report: Report = machine::measure(environment, GROUP.name, &wanted, with_engine)?;
    println!("{}", table(&report));
    figures(&report, &wanted)
}

/// Runs a group's measurement on the lab's machine.
pub fn run_inside(orders: &Orders) -> Result<()> {
    match orders.group.as_str() {
        name if name == GROUP.name => orders.write_report(&inside::run(orders)?),
        name if name == database::GROUP.name => orders.write_report(&database::run(orders)?),
        name if name == sync::GROUP.name => orders.write_report(&sync::run(orders)?),
        name if name == household::GROUP.name => orders.write_report(&household::run(orders)?),
        name => bail!("the group `{name}` does not run here"),
    }
}

/// The goal for a workload.
fn aim(measure: Measure, report: &Report) -> Option<Bound> {
    match measure {
        Measure::FsyncIops => Some(Bound::RatioAtLeast(1.5)),
        Measure::FsyncP99 | Measure::AppendP99 => Some(Bound::RatioAtMost(1.0)),
        Measure::Fsync32Iops | Measure::Mail | Measure::Postfix => Some(Bound::RatioAtLeast(5.0)),
        Measure::SmallFiles => Some(Bound::RatioAtLeast(100.0)),
        Measure::FsyncP50 => {
            let looped = report.of(measure, Storage::Loop);
            let trips = &report.round_trip_ms;
            let measured = !looped.is_empty() && !trips.is_empty();
            measured.then(|| Bound::AtMost(1.5 * quantile(looped, 0.5) + quantile(trips, 0.5)))
        }
        Measure::SeqRead => None,
    }
}

fn figures(report: &Report, wanted: &[&str]) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for measure in Measure::ALL {
        let MeasureLabel { name, unit, .. } = measure.label();
        if wanted.contains(&name) {
            let figure = figure_of_sides(name, unit, &report.gluster, |side| report.of(measure, side))?;
            figures.push(Figure { aim: aim(measure, report), ..figure });
        }
    }

    let alone = [
        (TAKEOVER, "s", &report.failovers, 0.5, Some(Bound::AtMost(0.3))),
        (PROCESS_RSS, "MiB", &report.rss_mib, 1.0, Some(Bound::AtMost(64.0))),
        (CPU_PER_GB, "s", &report.cpu_s_per_gb, 0.5, None),
    ];
    for (name, unit, samples, share, aim) in alone {
        if wanted.contains(&name) {
            ensure!(!samples.is_empty(), "{name} was not measured");
            figures
                .push(Figure { aim, ..Figure::new(name, unit, quantile(samples, share), samples.clone()) });
        }
    }
    Ok(figures)
}

/// A table with each side's median and spread, and our ratio to GlusterFS.
fn table(report: &Report) -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::UTF8_HORIZONTAL_ONLY);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(vec![
        "",
        "unit",
        "folder",
        "loop on file",
        "volume",
        "GlusterFS",
        "volume / GlusterFS",
        "volume / folder",
    ]);

    for &measure in report.samples.keys() {
        let MeasureLabel { unit, description, .. } = measure.label();
        let cell = |side| {
            let samples = report.of(measure, side);
            if samples.is_empty() {
                return String::new();
            }
            with_spread(quantile(samples, 0.5), Spread::of(samples))
        };
        let ratio = |side| {
            let ours = report.of(measure, Storage::Volume);
            let theirs = report.of(measure, side);
            if ours.is_empty() || theirs.is_empty() {
                return String::new();
            }
            number(quantile(ours, 0.5) / quantile(theirs, 0.5))
        };
        let mut row = vec![description.to_owned(), unit.to_owned()];
        row.extend(Storage::ALL.map(cell));
        row.extend([ratio(Storage::Gluster), ratio(Storage::Directory)]);
        table.add_row(row);
    }

    for column in 2..8 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let mut report = Report {
            failovers: vec![0.2, 0.3, 0.4],
            rss_mib: vec![20.0, 70.0, 30.0],
            cpu_s_per_gb: vec![9.0],
            round_trip_ms: vec![0.1],
            gluster: "GlusterFS 10.3, replica 3".into(),
            ..Report::default()
        };
        for measure in Measure::ALL {
            for (n, side) in Storage::ALL.into_iter().enumerate() {
                report.add(measure, side, (n + 1) as f64);
            }
        }
        report
    }

    #[test]
    fn every_figure_is_there_against_glusterfs_and_the_folder() {
        let figures = figures(&report(), GROUP.figures).unwrap();
        let names: Vec<&str> = figures.iter().map(|figure| figure.name).collect();
        assert_eq!(names, GROUP.figures);
        for figure in &figures[..Measure::ALL.len()] {
            assert_eq!((figure.ratio(), figure.ratio_plain()), (Some(0.75), Some(3.0)), "{}", figure.name);
        }
        let value = |name: &str| figures.iter().find(|f| f.name == name).map(|f| f.value);
        assert_eq!(value("volume_takeover_p50"), Some(0.3));
        assert_eq!(value("volume_process_rss"), Some(70.0), "the most of the three");
    }

    #[test]
    fn a_chosen_figure_needs_no_other_measurement() {
        let mut report = report();
        report.samples.retain(|measure, _| *measure == Measure::FsyncIops);
        report.failovers.clear();
        let figures = figures(&report, &["volume_fsync_iops"]).unwrap();
        let aims: Vec<_> = figures.iter().map(|figure| (figure.name, figure.aim)).collect();
        assert_eq!(aims, [("volume_fsync_iops", Some(Bound::RatioAtLeast(1.5)))]);
    }

    #[test]
    fn the_target_latency_follows_the_loop_file_and_the_network() {
        assert_eq!(aim(Measure::FsyncP50, &report()), Some(Bound::AtMost(1.5 * 2.0 + 0.1)));
    }

    #[test]
    fn a_side_that_did_not_run_fails_the_group() {
        let mut report = report();
        report.samples.get_mut(&Measure::Mail).unwrap().remove(&Storage::Gluster);
        let error = figures(&report, GROUP.figures).unwrap_err().to_string();
        assert!(error.contains("volume_mail was not measured on Gluster"), "{error}");
    }
}
