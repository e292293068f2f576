//! `thermidor job` and its subcommands.

mod results;
mod server;
mod submit;

use crate::console::output::{Format, Output, print_line, print_list, table};
use crate::console::question::confirmed;
use crate::heat::energy::computing_text;
use clap::Subcommand;
use server::JobsServer;
use std::io::Read;
use std::path::PathBuf;
use thermidor_api::CommandError;
use thermidor_api::format::listed;
use thermidor_api::jobs::{JobLine, JobsRequest};
use thermidor_host::paths::Paths;

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Hand a job to the home, and print its number.
    ///
    /// Each task runs the command in the image, without a network. It finds its inputs in `in/` and its name in $TASK, and
    /// writes its result to `out/`.
    Run(submit::NewJobArgs),
    /// List the jobs: their progress, their energy, and what they are waiting for.
    Ls(Output),
    /// Show what the tasks of a job have printed, once they have ended.
    Logs {
        /// Number of the job.
        job: u64,
        /// Name of one task.
        task: Option<String>,
    },
    /// Copy the results of a job into a folder, one subfolder for each task.
    ///
    /// It skips the tasks that it has copied there before, so it can be run again while the job goes on.
    Get {
        /// Number of the job.
        job: u64,
        /// The folder; it is created if it is missing.
        folder: PathBuf,
    },
    /// Stop a job, and delete it with its results.
    Rm {
        /// Number of the job.
        job: u64,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

pub fn main(paths: &Paths, verb: JobCommand) -> Result<(), CommandError> {
    let server = JobsServer::of(paths)?;
    match verb {
        JobCommand::Run(args) => submit::main(paths, &server, args),
        JobCommand::Ls(output) => list(&server, output.format),
        JobCommand::Logs { job, task } => print_logs(&server, job, task),
        JobCommand::Get { job, folder } => results::get(&server, job, &folder),
        JobCommand::Rm { job, yes } => remove(&server, job, yes),
    }
}

fn list(server: &JobsServer, format: Format) -> Result<(), CommandError> {
    let lines: Vec<JobLine> = server.request(&JobsRequest::List)?.0;
    match format {
        Format::Table if lines.is_empty() => eprintln!("There are no jobs. `thermidor job run` starts one."),
        Format::Table => print_line(&list_text(&lines)),
        format => print_list(lines, format)?,
    }
    Ok(())
}

fn print_logs(server: &JobsServer, job: u64, task: Option<String>) -> Result<(), CommandError> {
    let is_one_task = task.is_some();
    let mut has_any = false;
    server.each_file(&JobsRequest::Logs { job, task }, |task, log| {
        has_any = true;
        let mut bytes = Vec::new();
        log.take(1 << 20).read_to_end(&mut bytes)?;
        let name = if is_one_task { String::new() } else { format!("{task} | ") };
        String::from_utf8_lossy(&bytes).lines().for_each(|line| print_line(&format!("{name}{line}")));
        Ok(())
    })?;

    if !has_any {
        eprintln!("No task that has ended has printed anything.");
    }
    Ok(())
}

fn remove(server: &JobsServer, job: u64, yes: bool) -> Result<(), CommandError> {
    let done = server.line(job)?.done;
    let question = format!("Delete job {job} with its results ({done})?");
    if done > 0 && !yes && !confirmed(&question)? {
        return Err(CommandError::new(format!("job {job} has results; nothing was changed"))
            .with_hint("`--yes` deletes them"));
    }

    server.request::<()>(&JobsRequest::Remove { job })?;
    eprintln!("Deleted job {job}.");
    Ok(())
}

fn list_text(lines: &[JobLine]) -> String {
    let row = |line: &JobLine| {
        let state = if line.done >= line.tasks {
            "done".to_owned()
        } else if line.done + line.failed >= line.tasks {
            "failed".to_owned()
        } else if line.waits_for.is_empty() {
            format!("running on {}", listed(&line.on))
        } else {
            format!("waiting for {}", line.waits_for)
        };
        let failed = if line.failed > 0 { format!(", {} failed", line.failed) } else { String::new() };
        [
            line.number.to_string(),
            line.image.clone(),
            format!("{} of {}{failed}", line.done, line.tasks),
            computing_text(line.energy),
            state,
        ]
    };

    let failures = lines.iter().filter(|line| line.failed > 0);
    let failures = failures
        .map(|line| format!("\n! job {0}, {1}. See `thermidor job logs {0}`", line.number, line.failure));
    table(["JOB", "IMAGE", "DONE", "ENERGY", "STATE"], lines.iter().map(row)) + &failures.collect::<String>()
}
