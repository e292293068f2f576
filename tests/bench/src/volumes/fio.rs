//! Workloads of fio, each on one file.

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The size of the file.
const SIZE_MIB: u64 = 256;

/// The fields of fio's report that are used here.
#[derive(Debug, Deserialize)]
struct FioReport {
    jobs: Vec<Job>,
}

#[derive(Debug, Deserialize)]
struct Job {
    error: i64,
    read: FioDirection,
    write: FioDirection,
    sync: Sync,
    job_runtime: f64,
}

impl Job {
    /// A percentile of the fsyncs' times, by fio's name for it.
    fn sync_ms(&self, name: &str) -> Result<f64> {
        let ns = self.sync.lat_ns.percentile.get(name).copied();
        Ok(ns.with_context(|| format!("fio reported no {name} for fsync"))? / 1e6)
    }

    fn synced_writes(&self) -> Result<SyncedWrites> {
        Ok(SyncedWrites {
            iops: self.write.iops,
            sync_p50_ms: self.sync_ms("50.000000")?,
            sync_p99_ms: self.sync_ms("99.000000")?,
        })
    }
}

#[derive(Debug, Deserialize)]
struct FioDirection {
    iops: f64,
    io_bytes: f64,
}

#[derive(Debug, Deserialize)]
struct Sync {
    lat_ns: Latency,
}

#[derive(Debug, Default, Deserialize)]
struct Latency {
    #[serde(default)]
    percentile: BTreeMap<String, f64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SyncedWrites {
    pub iops: f64,
    /// The median time of an fsync.
    pub sync_p50_ms: f64,
    /// The 99th percentile of an fsync's time.
    pub sync_p99_ms: f64,
}

fn run(file: &Path, args: &[&str]) -> Result<Job> {
    let mut command = Command::new("fio");
    command.args(["--name=bench", "--ioengine=psync", "--output-format=json", "--filename"]);
    command.arg(file).arg(format!("--size={SIZE_MIB}m")).args(args);

    let output = command.output().context("start fio")?;
    let error = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    ensure!(output.status.success(), "fio on {}: {error}", file.display());
    parse(&String::from_utf8_lossy(&output.stdout))
}

/// Parses a report, which may follow warnings.
fn parse(text: &str) -> Result<Job> {
    let from = text.find("\n{").map_or(0, |at| at + 1);
    let report: FioReport = serde_json::from_str(&text[from..]).context("fio's report")?;
    let job = report.jobs.into_iter().next().context("fio reported no job")?;
    ensure!(job.error == 0, "fio's job failed with {}", job.error);
    Ok(job)
}

/// Writes the file sequentially in blocks of 1 MiB and fsyncs it.
pub fn seq_write(file: &Path) -> Result<()> {
    run(file, &["--rw=write", "--bs=1m", "--end_fsync=1", "--fallocate=none"]).map(drop)
}

/// Reads the file sequentially in blocks of 1 MiB; returns MB/s.
pub fn seq_read(file: &Path) -> Result<f64> {
    let job = run(file, &["--rw=read", "--bs=1m"])?;
    megabytes(job.read.io_bytes, job.job_runtime)
}

/// How many gigabytes are written sequentially.
pub fn gigabytes() -> f64 {
    (SIZE_MIB << 20) as f64 / 1e9
}

fn megabytes(bytes: f64, ms: f64) -> Result<f64> {
    ensure!(bytes >= (SIZE_MIB << 20) as f64 && ms > 0.0, "fio did {bytes} bytes in {ms} ms");
    Ok(bytes / ms / 1000.0)
}

fn runtime(time: Duration) -> String {
    format!("--runtime={}ms", time.as_millis())
}

/// Appends blocks of 4 KiB to a new file, with an fsync after each.
pub fn append(file: &Path, time: Duration) -> Result<SyncedWrites> {
    let time = runtime(time);
    let job =
        run(file, &["--rw=write", "--bs=4k", "--fallocate=none", "--create_on_open=1", "--fsync=1", &time])?;
    let length = std::fs::metadata(file)?.len() as f64;
    let written = job.write.io_bytes;
    ensure!(written > 0.0 && length == written, "fio appended {written} bytes, and the file has {length}");
    job.synced_writes()
}

/// Overwrites random blocks of 4 KiB in a file from [`seq_write`], with an fsync after each `writes_per_fsync` of them.
pub fn random(file: &Path, writes_per_fsync: u32, time: Duration) -> Result<SyncedWrites> {
    let time = runtime(time);
    let fsync = format!("--fsync={writes_per_fsync}");
    let job = run(file, &["--rw=randwrite", "--bs=4k", "--time_based", "--overwrite=1", &time, &fsync])?;
    job.synced_writes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fios_report_is_read_past_its_warnings_and_a_failed_job_is_an_error() {
        let way = r#"{ "iops": 328.5, "io_bytes": 1346938 }"#;
        let report = |error: i64| {
            format!(
                "fio: a warning\n{{ \"jobs\": [ {{ \"error\": {error}, \"read\": {way}, \"write\": {way}, \
                 \"sync\": {{ \"lat_ns\": {{ \"percentile\": {{ \"50.000000\": 3686400 }} }} }}, \
                 \"job_runtime\": 2003 }} ] }}"
            )
        };

        let job = parse(&report(0)).unwrap();
        assert_eq!((job.write.iops, job.job_runtime), (328.5, 2003.0));
        assert_eq!(job.sync.lat_ns.percentile["50.000000"], 3_686_400.0);
        assert!(parse(&report(5)).is_err() && parse("fio: no").is_err());
    }

    #[test]
    fn half_a_file_is_no_rate() {
        assert!(megabytes(1e6, 10.0).is_err() && megabytes(3e8, 0.0).is_err());
        assert_eq!(megabytes(3e8, 1000.0).unwrap(), 300.0);
    }
}
