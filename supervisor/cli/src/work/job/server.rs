//! A command's connections to the server of jobs.

use serde::de::DeserializeOwned;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use thermidor_api::jobs::{JobLine, JobsAccess, JobsReply, JobsRequest, TaskFile};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_services::recipe::jobs::GREETING;

const GREETING_TIMEOUT: Duration = Duration::from_secs(30);

/// The server syncs a whole job before it answers.
const IO_TIMEOUT: Duration = Duration::from_secs(900);

pub struct JobsServer(JobsAccess);

pub type JobsConnection = BufReader<TcpStream>;

fn unreachable(error: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!("the service that keeps the jobs does not answer: {error}"))
        .with_hint("`thermidor status` shows how it is; then run the command again")
}

fn read_line(connection: &mut JobsConnection) -> io::Result<String> {
    let mut text = String::new();
    connection.read_line(&mut text)?;
    if text.ends_with('\n') { Ok(text) } else { Err(io::Error::other("the connection was closed")) }
}

pub fn reply<T: DeserializeOwned>(connection: &mut JobsConnection) -> Result<T, CommandError> {
    match serde_json::from_str(&read_line(connection).map_err(unreachable)?).map_err(unreachable)? {
        JobsReply::Ok(value) => Ok(value),
        JobsReply::Error(error) => Err(CommandError::new(error)),
    }
}

impl JobsServer {
    pub fn of(paths: &Paths) -> Result<Self, CommandError> {
        if crate::every_day::checks::is_witness(paths) {
            return Err(
                CommandError::new("a witness can't reach the jobs").with_hint("run this on a radiator")
            );
        }
        client::call(paths, request::Jobs).map(Self)
    }

    /// Sends a request. Returns the reply, and the connection for what follows it.
    pub fn request<T: DeserializeOwned>(
        &self,
        request: &JobsRequest,
    ) -> Result<(T, JobsConnection), CommandError> {
        let open = || {
            let mut connection =
                BufReader::new(TcpStream::connect_timeout(&self.0.address, GREETING_TIMEOUT)?);
            connection.get_ref().set_read_timeout(Some(GREETING_TIMEOUT))?;
            if read_line(&mut connection)? != GREETING {
                return Err(io::Error::other(format!("another program answers at {}", self.0.address)));
            }

            connection.get_ref().set_read_timeout(Some(IO_TIMEOUT))?;
            connection.get_ref().set_write_timeout(Some(IO_TIMEOUT))?;
            connection.get_mut().write_all(self.0.opening(None, request)?.as_bytes())?;
            Ok(connection)
        };

        let mut connection = open().map_err(unreachable)?;
        Ok((reply(&mut connection)?, connection))
    }

    pub fn line(&self, job: u64) -> Result<JobLine, CommandError> {
        let all: Vec<JobLine> = self.request(&JobsRequest::List)?.0;
        let none = || {
            CommandError::new(format!("there is no job {job}")).with_hint("`thermidor job ls` lists all jobs")
        };
        all.into_iter().find(|line| line.number == job).ok_or_else(none)
    }

    /// Passes the name and the file of each task to `take`. A file that is cut short fails when it is read.
    pub fn each_file(
        &self,
        request: &JobsRequest,
        mut take: impl FnMut(&str, &mut dyn Read) -> io::Result<()>,
    ) -> Result<(), CommandError> {
        let ((), mut connection) = self.request(request)?;
        while let Some(TaskFile { task, bytes }) = reply(&mut connection)? {
            let mut file = WholeFile((&mut connection).take(bytes));
            take(&task, &mut file).map_err(|error| CommandError::new(format!("task {task}: {error}")))?;
            io::copy(&mut file, &mut io::sink()).map_err(unreachable)?;
        }
        Ok(())
    }
}

/// A file in the connection's stream. Reading fails if the connection ends before the file does.
struct WholeFile<'a>(io::Take<&'a mut JobsConnection>);

impl Read for WholeFile<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        match self.0.read(to)? {
            0 if self.0.limit() > 0 && !to.is_empty() => Err(io::Error::other("the connection was closed")),
            count => Ok(count),
        }
    }
}
