//! The processor time of a process' threads, from the scheduler, which counts nanoseconds.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;

/// What the scheduler has counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Scheduled {
    pub cpu_ns: u64,
    /// How often a thread got a processor.
    pub wakeups: u64,
}

/// The last counts of every thread that was seen, by its id: a thread that has ended keeps its share.
#[derive(Debug, Default)]
pub struct ThreadCounts(BTreeMap<String, Scheduled>);

impl ThreadCounts {
    /// Reads the threads that the process has now, and returns the sum of all.
    pub fn read(&mut self, pid: u32) -> Result<Scheduled> {
        let folder = format!("/proc/{pid}/task");
        for thread in fs::read_dir(&folder).with_context(|| format!("read {folder}"))? {
            let thread = thread.with_context(|| format!("read {folder}"))?;
            match fs::read_to_string(thread.path().join("schedstat")) {
                Ok(text) => self.record(thread.file_name().to_string_lossy().into_owned(), &text)?,
                // The thread has just ended.
                Err(e) if e.kind() == ErrorKind::NotFound || e.raw_os_error() == Some(libc::ESRCH) => {}
                Err(e) => return Err(e).with_context(|| format!("read a schedstat in {folder}")),
            }
        }

        let sum = self.sum();
        anyhow::ensure!(sum.wakeups > 0, "this kernel has no schedstat in {folder}");
        Ok(sum)
    }

    fn record(&mut self, thread: String, schedstat: &str) -> Result<()> {
        let number =
            |at: usize| schedstat.split_whitespace().nth(at).and_then(|word| word.parse::<u64>().ok());
        let (cpu_ns, wakeups) = number(0).zip(number(2)).context("schedstat lacks a number")?;
        self.0.insert(thread, Scheduled { cpu_ns, wakeups });
        Ok(())
    }

    fn sum(&self) -> Scheduled {
        let all = || self.0.values();
        Scheduled {
            cpu_ns: all().map(|thread| thread.cpu_ns).sum(),
            wakeups: all().map(|thread| thread.wakeups).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thread_counts_with_its_last_values() {
        let mut counts = ThreadCounts::default();
        for (thread, text) in [("7", "1000 5 2\n"), ("8", "300 5 1\n"), ("7", "1500 9 4\n")] {
            counts.record(thread.into(), text).unwrap();
        }
        assert_eq!(counts.sum(), Scheduled { cpu_ns: 1800, wakeups: 5 });
        assert!(counts.record("9".into(), "12").is_err());
    }
}
