//! The protocol between commands, radiators and the server of jobs (`services/jobs/jobs_server.py`).
//!
//! After its greeting a caller sends [`JobsAccess::opening`], and reads a [`JobsReply`]. A friend's radiator sends only
//! the [`JobsRequest`], to the daemon behind the vault, which passes it on.

use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::io::{self, Read};
use std::net::SocketAddr;
use thermidor_model::RadiatorName;
use thermidor_model::energy::Computing;
use thermidor_model::name::HomeName;

/// The most tasks that a job may have.
pub const TASKS_MAX: usize = 100_000;

/// How to reach the server: through this radiator's own ingress, so that the token never crosses the network in clear.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobsAccess {
    pub address: SocketAddr,
    pub token: String,
}

impl JobsAccess {
    pub fn opening(&self, friend: Option<&HomeName>, request: &JobsRequest) -> serde_json::Result<String> {
        Ok(format!("{}\n{}\n", self.token, serde_json::to_string(&(friend, request))?))
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobsReply<T> {
    Ok(T),
    Error(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum JobsRequest {
    /// After the reply come the image, the shared input and each task's own input, as archives in chunks. Each chunk
    /// follows its length in four bytes, and an empty chunk ends an archive. A second reply has the job's number.
    Submit {
        spec: JobSpec,
    },
    /// Answered with a [`JobLine`] for each job.
    List,
    /// After the reply comes a [`TaskFile`] and its bytes for each task, and then an empty reply.
    Results {
        job: u64,
        except: Vec<String>,
    },
    /// Like `Results`, but with the tasks' logs.
    Logs {
        job: u64,
        task: Option<String>,
    },
    Remove {
        job: u64,
    },
    /// Answered with a [`JobOffer`], if there is one.
    Offer {
        anyway: bool,
        architecture: String,
        memory_bytes: u64,
        disk_bytes: u64,
    },
    /// After the reply come two archives: the image's files, and the worker.
    Image {
        job: u64,
    },
    /// After the reply the connection is the line of one sandbox.
    Work {
        job: u64,
        worker: RadiatorName,
    },
    /// Answered with [`JobNews`]. A radiator that does not send it for 40 s loses its tasks.
    Spent {
        job: u64,
        worker: RadiatorName,
        /// The energy that was used since the last such request.
        energy: Computing,
        is_paused: bool,
        /// The tasks whose sandboxes have ended under them, and whether for lack of memory.
        crashes: Vec<(u32, bool)>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobSpec {
    pub image: String,
    pub command: Vec<String>,
    /// The image's environment, as `NAME=VALUE`.
    pub environment: Vec<String>,
    pub architecture: String,
    /// The names of the tasks.
    pub tasks: Vec<String>,
    pub has_shared_input: bool,
    pub has_own_inputs: bool,
    /// The processors of each task. `memory_bytes` and `disk_bytes` are per task too.
    pub cpus: f64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    /// The friends that may run it too.
    pub at: Vec<HomeName>,
    pub anyway: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobLine {
    pub number: u64,
    /// A unique id: unlike the number, no other home or volume has it.
    pub id: String,
    pub image: String,
    pub tasks: u64,
    pub done: u64,
    pub failed: u64,
    pub running: u64,
    /// The radiators that work on it; a friend's is `FRIEND/RADIATOR`.
    pub on: Vec<String>,
    /// What the job waits for. It is empty while the job runs at full speed, and once it is over.
    pub waits_for: String,
    /// Why the first of the failed tasks has failed.
    pub failure: String,
    pub energy: Computing,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TaskFile {
    pub task: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobOffer {
    pub job: u64,
    /// A unique id: unlike the number, no other home or volume has it.
    pub id: String,
    pub waiting: u64,
    pub cpus: f64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub image_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct JobNews {
    pub waiting: u64,
    /// Another radiator wants heat, and has found all tasks taken.
    pub is_wanted_elsewhere: bool,
}

/// A reader that fails once it has read more than its budget.
pub struct LimitedReader<'a, R> {
    inner: R,
    budget_bytes: &'a Cell<u64>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(to)?;
        let Some(remaining) = self.budget_bytes.get().checked_sub(count as u64) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a header is too long"));
        };
        self.budget_bytes.set(remaining);
        Ok(count)
    }
}

/// Visits the entries of untrusted archives, and limits their headers: `tar` would read a name of any length into
/// memory. `visit` must read each file to its end.
pub fn each_entry<R: Read>(
    archives: R,
    mut visit: impl FnMut(tar::Entry<'_, LimitedReader<'_, R>>) -> io::Result<()>,
) -> io::Result<()> {
    const HEADERS_MAX: u64 = 256 << 10;

    let budget = Cell::new(HEADERS_MAX);
    let mut archive = tar::Archive::new(LimitedReader { inner: archives, budget_bytes: &budget });
    archive.set_ignore_zeros(true);

    for entry in archive.entries()? {
        budget.set(u64::MAX);
        visit(entry.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?)?;
        budget.set(HEADERS_MAX);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_is_read_and_a_long_name_is_not() {
        let read = |name_bytes: usize, size: usize| {
            let mut out = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(size as u64);
            out.append_data(&mut header, "n".repeat(name_bytes), &vec![7; size][..]).unwrap();
            each_entry(&out.into_inner().unwrap()[..], |mut entry| {
                io::copy(&mut entry, &mut io::sink()).map(drop)
            })
        };
        assert!(read(4000, 1 << 20).is_ok() && read(1 << 20, 0).is_err());
    }
}
