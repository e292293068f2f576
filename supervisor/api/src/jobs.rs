//! What commands and radiators say to the server of jobs (`services/jobs/jobs_server.py`).
//!
//! After its greeting a caller sends [`JobsAccess::opening`], and reads a [`JobsReply`]. A friend's radiator sends only the
//! [`JobsRequest`], to the daemon behind the vault, which passes it on.

use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::io::{self, Read};
use std::net::SocketAddr;
use thermidor_model::RadiatorName;
use thermidor_model::energy::Computing;
use thermidor_model::name::HomeName;

/// Jobs have at most so many tasks.
pub const TASKS_MAX: usize = 100_000;

/// This radiator's own ingress, so that the token never crosses the network in clear.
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
    /// After the reply come the image, the shared input and each task's own, as archives in pieces. Each piece follows its
    /// length in four bytes, and an empty one ends an archive. A second reply has the job's number.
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
    /// The same with logs.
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
        /// Since the last time.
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
    /// The image's, as `NAME=VALUE`.
    pub environment: Vec<String>,
    pub architecture: String,
    /// Their names.
    pub tasks: Vec<String>,
    pub has_shared_input: bool,
    pub has_own_inputs: bool,
    /// These three are for each task.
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
    /// Unlike the number, no other home or volume has it.
    pub id: String,
    pub image: String,
    pub tasks: u64,
    pub done: u64,
    pub failed: u64,
    pub running: u64,
    /// The radiators that work on it; a friend's is `FRIEND/RADIATOR`.
    pub on: Vec<String>,
    /// Empty while it runs at full speed, and once it is over.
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
    /// Unlike the number, no other home or volume has it.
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

/// Reads only so many bytes.
pub struct Rationed<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(to)?;
        let left = self.1.get().checked_sub(count as u64);
        self.1.set(left.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a header is too long"))?);
        Ok(count)
    }
}

/// Visits the entries of a stranger's archives. `tar` would read a long name into memory, however long it is. `visit` must
/// read each file to its end.
pub fn each_entry<R: Read>(
    archives: R,
    mut visit: impl FnMut(tar::Entry<'_, Rationed<'_, R>>) -> io::Result<()>,
) -> io::Result<()> {
    const HEADERS_MAX: u64 = 256 << 10;
    let ration = Cell::new(HEADERS_MAX);
    let mut archive = tar::Archive::new(Rationed(archives, &ration));
    archive.set_ignore_zeros(true);
    for entry in archive.entries()? {
        ration.set(u64::MAX);
        visit(entry.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?)?;
        ration.set(HEADERS_MAX);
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
