//! `thermidor job run`: sends the image's files and the inputs to the server of jobs.

use super::server::{JobsServer, reply};
use crate::apps::exec::{engine_client, missing_client_error};
use crate::change::add::vault::has_vault;
use clap::Args;
use std::fs;
use std::io::{self, BufWriter, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use thermidor_api::format::listed;
use thermidor_api::jobs::{JobSpec, JobsRequest, TASKS_MAX};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::name::HomeName;
use thermidor_model::spec::size_bytes;

const CHUNK_MAX: usize = 1 << 20;

#[derive(Debug, Args)]
pub struct NewJobArgs {
    /// The container image. It needs `/bin/sh`.
    image: String,
    /// A file, or a folder whose content every task gets.
    #[arg(long = "in", value_name = "PATH")]
    shared: Option<PathBuf>,
    /// Make one task of each file or subfolder of this folder.
    #[arg(long, value_name = "FOLDER", conflicts_with = "tasks")]
    each: Option<PathBuf>,
    /// Make one task of each number, as in 1-240 or 001-240; a single number counts from 1.
    #[arg(long, value_name = "RANGE", value_parser = range)]
    tasks: Option<TaskNumbers>,
    /// Also run it at this friend, who can then read its image, inputs and results.
    #[arg(long, value_name = "FRIEND")]
    at: Vec<HomeName>,
    /// Run it at home at once, also while no heat is wanted.
    #[arg(long)]
    anyway: bool,
    /// Cores that one task keeps busy. That decides how many run at once.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    cpus: u16,
    /// Memory of one task.
    #[arg(long, value_name = "SIZE", default_value = "1g", value_parser = size)]
    memory: u64,
    /// Disk of one task; 1g and three times its inputs if omitted.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    disk: Option<u64>,
    /// The program and its arguments. The image's entrypoint is not used.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Clone)]
struct TaskNumbers(Vec<String>);

fn range(text: &str) -> Result<TaskNumbers, String> {
    let (first, last) = text.split_once('-').unwrap_or(("1", text));
    let width = first.len();
    match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(first), Ok(last)) if first <= last && last - first < TASKS_MAX as u64 => {
            Ok(TaskNumbers((first..=last).map(|number| format!("{number:0width$}")).collect()))
        }
        _ => Err(format!("write it as in 1-240, with at most {TASKS_MAX} tasks")),
    }
}

fn size(text: &str) -> Result<u64, String> {
    size_bytes(text)
        .filter(|bytes| *bytes >= 32 << 20)
        .ok_or_else(|| "write it as in 512m or 4g; the least is 32m".into())
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |error| CommandError::new(format!("can't read {}: {error}; no job was made", path.display()))
}

/// Estimates the size of a file or folder. Links are followed, as they are for the archive.
fn bytes_below(path: &Path) -> Result<u64, CommandError> {
    let metadata = fs::metadata(path).map_err(unreadable(path))?;
    if metadata.is_file() {
        return Ok(metadata.len() + 4096);
    }
    let entries = fs::read_dir(path).map_err(unreadable(path))?;
    entries.map(|entry| bytes_below(&entry.map_err(unreadable(path))?.path())).sum()
}

/// The names in a folder, without hidden ones.
fn names_in(folder: &Path) -> Result<Vec<String>, CommandError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable(folder))? {
        let name = entry.map_err(unreadable(folder))?.file_name().into_string().map_err(|name| {
            CommandError::new(format!("the name of {} is not UTF-8", folder.join(name).display()))
                .with_hint("rename it")
        })?;
        if !name.starts_with('.') {
            names.push(name);
        }
        if names.len() > TASKS_MAX {
            let text = format!("{} has more than {TASKS_MAX} entries", folder.display());
            return Err(CommandError::new(text).with_hint("put them into subfolders: each is one task"));
        }
    }

    names.sort();
    if names.is_empty() {
        Err(CommandError::new(format!("{} is empty, so the job has no task", folder.display())))
    } else {
        Ok(names)
    }
}

/// A container of the image, which is removed when this is dropped.
struct ImageSample(String);

/// Runs the engine's client, and returns its output, or `None` if it fails. Its errors go to the terminal.
fn run_engine(arguments: &[&str]) -> Result<Option<String>, CommandError> {
    let mut command = engine_client();
    let output = command
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| missing_client_error(&command, &error))?;
    Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned()))
}

impl ImageSample {
    fn of(image: &str) -> Result<Self, CommandError> {
        let made = run_engine(&["create", "--network=none", "--entrypoint=/bin/sh", "--", image, "-c", ":"])?;
        let sample = Self(made.ok_or_else(|| {
            CommandError::new(format!("can't get the image {image}; no job was made")).with_hint(
                "check its name, or build it or log in to its registry with Docker on this radiator",
            )
        })?);

        run_engine(&["start", "--attach", &sample.0])?.ok_or_else(|| {
            CommandError::new(format!("the image {image} has no `/bin/sh` that runs here; no job was made"))
                .with_hint("use a variant of it with a shell, such as one on Debian or Alpine")
        })?;
        Ok(sample)
    }

    fn environment(&self) -> Result<Vec<String>, CommandError> {
        let output = run_engine(&["inspect", "--format={{json .Config.Env}}", &self.0])?.unwrap_or_default();
        let all: Option<Vec<String>> = serde_json::from_str(&output)
            .map_err(|error| CommandError::new(format!("can't inspect the image: {error}")))?;

        let is_name = |name: &str| {
            name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
                && !name.starts_with(|it: char| it.is_ascii_digit())
        };
        // The task has its own of these, because the image's folders can't be written.
        let is_kept = |name: &str| is_name(name) && !["", "HOME", "TMPDIR", "TASK"].contains(&name);
        Ok(all
            .into_iter()
            .flatten()
            .filter(|variable| variable.split_once('=').is_some_and(|(name, _)| is_kept(name)))
            .collect())
    }

    fn export(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut export = engine_client().args(["export", &self.0]).stdout(Stdio::piped()).spawn()?;
        let copied = export.stdout.take().map_or(Ok(0), |mut files| io::copy(&mut files, to));
        match copied.and(export.wait())? {
            status if status.success() => Ok(()),
            _ => Err(io::Error::other("the engine can't export the image")),
        }
    }
}

impl Drop for ImageSample {
    fn drop(&mut self) {
        if !matches!(run_engine(&["rm", "--force", "--volumes", &self.0]), Ok(Some(_))) {
            eprintln!("warning: the container {} is left over", self.0);
        }
    }
}

/// Writes each chunk after its length.
struct ChunkWriter<W>(W);

impl<W: Write> Write for ChunkWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_MAX)];
        if !chunk.is_empty() {
            self.0.write_all(&(chunk.len() as u32).to_be_bytes())?;
            self.0.write_all(chunk)?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Sends one file in chunks. If `write` fails, the file lacks its end, so the server keeps nothing.
fn send(mut to: impl Write, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut chunks = BufWriter::with_capacity(CHUNK_MAX, ChunkWriter(&mut to));
    write(&mut chunks)?;
    chunks.into_inner()?;
    to.write_all(&[0; 4])
}

fn pack(path: &Path, name: &Path, to: &mut dyn Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    archive.sparse(false);
    let packed = if path.is_dir() {
        archive.append_dir_all(name, path)
    } else {
        archive.append_path_with_name(path, name)
    };
    packed
        .and_then(|()| archive.finish())
        .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

fn ensure_reachable(state: &State, friends: &[HomeName]) -> Result<(), CommandError> {
    if let Some(stranger) =
        friends.iter().find(|name| !state.friends.get(*name).is_some_and(|it| it.is_confirmed()))
    {
        return Err(CommandError::new(format!("{stranger} is not a friend"))
            .with_hint("`thermidor friend ls` lists all friends"));
    }
    if !friends.is_empty() && !has_vault(state) {
        return Err(CommandError::new("friends fetch jobs at this home's vault, and it has none")
            .with_hint("add a service of the recipe `vault` with `thermidor edit`"));
    }
    Ok(())
}

pub fn main(paths: &Paths, server: &JobsServer, args: NewJobArgs) -> Result<(), CommandError> {
    ensure_reachable(&client::call(paths, request::State)?, &args.at)?;
    let tasks = match &args.each {
        Some(folder) => names_in(folder)?,
        None => args.tasks.clone().map_or_else(|| vec!["1".into()], |numbers| numbers.0),
    };
    let own: Vec<PathBuf> =
        args.each.iter().flat_map(|folder| tasks.iter().map(|name| folder.join(name))).collect();
    if args.each.is_some()
        && let Some(shared) = &args.shared
    {
        ensure_distinct_inputs(shared, &tasks)?;
    }
    let largest = own.iter().try_fold(0, |most, path| bytes_below(path).map(|bytes| bytes.max(most)))?;
    let input_bytes = largest + args.shared.as_deref().map_or(Ok(0), bytes_below)?;

    let sample = ImageSample::of(&args.image)?;
    let spec = JobSpec {
        image: args.image,
        command: args.command,
        environment: sample.environment()?,
        architecture: std::env::consts::ARCH.to_owned(),
        has_shared_input: args.shared.is_some(),
        has_own_inputs: args.each.is_some(),
        tasks: tasks.clone(),
        cpus: args.cpus.into(),
        memory_bytes: args.memory,
        disk_bytes: args.disk.unwrap_or((1 << 30) + 3 * input_bytes),
        at: args.at.clone(),
        anyway: args.anyway,
    };

    let ((), mut connection) = server.request(&JobsRequest::Submit { spec })?;
    send_files(connection.get_ref(), &sample, args.shared.as_deref(), &own)
        .map_err(|error| CommandError::new(format!("can't send the job: {error}; no job was made")))?;

    let job: u64 = reply(&mut connection)?;
    println!("{job}");
    let when = if args.anyway { "at once" } else { "where heat is wanted" };
    let friends = if args.at.is_empty() {
        String::new()
    } else {
        format!(", also at {}", listed(&args.at.iter().map(ToString::to_string).collect::<Vec<_>>()))
    };
    let count = if tasks.len() == 1 { "one task".to_owned() } else { format!("{} tasks", tasks.len()) };
    eprintln!("Job {job} has {count}, and runs {when}{friends}. `thermidor job ls` shows its progress.");
    Ok(())
}

/// Refuses a task whose own input would have the same name in `in/` as a shared one.
fn ensure_distinct_inputs(shared: &Path, tasks: &[String]) -> Result<(), CommandError> {
    let is_shared = |name: &&String| {
        if shared.is_dir() { shared.join(name).exists() } else { shared.file_name() == Some(name.as_ref()) }
    };
    if let Some(name) = tasks.iter().find(is_shared) {
        return Err(CommandError::new(format!(
            "`--in` and `--each` would both be `in/{name}`; no job was made"
        ))
        .with_hint("rename one of them"));
    }
    Ok(())
}

/// Sends the image's files, then the shared input, then each task's own input.
fn send_files(
    stream: &TcpStream,
    sample: &ImageSample,
    shared: Option<&Path>,
    own: &[PathBuf],
) -> io::Result<()> {
    let base = |path: &Path| PathBuf::from(path.file_name().unwrap_or_default());
    send(stream, |to| sample.export(to))?;
    if let Some(path) = shared {
        let name = if path.is_dir() { ".".into() } else { base(path) };
        send(stream, |to| pack(path, &name, to))?;
    }
    own.iter().try_for_each(|path| send(stream, |to| pack(path, &base(path), to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_tasks_is_read_as_people_write_it() {
        assert_eq!(
            ["9-10", "3", "0-0", "008-10"].map(|text| range(text).unwrap().0.join(" ")),
            ["9 10", "1 2 3", "0", "008 009 010"]
        );
        assert!(["0", "5-4", "1..3", "-1", "1-100001"].iter().all(|text| range(text).is_err()));
    }
}
