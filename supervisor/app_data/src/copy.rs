//! A whole copy: its passes, their repetition after an interruption, and its end.

use super::protocol::{CopyOrder, CopyResponse};
use super::sender::{CopyInterrupted, Destination, RECENT_S, send};
use super::source::{DataSource, SourceSurvey};
use anyhow::{bail, ensure};
use std::collections::BTreeSet;
use std::path::PathBuf;
use thermidor_api::format::bytes;
use thermidor_host::advised::Advised;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;

/// How often a pass is made over sources that should be at rest and are not.
const PASSES_MAX: u32 = 3;

/// A volume has room for one file per this many bytes.
const BYTES_PER_FILE: u64 = 16 << 10;

/// A volume's file system takes for itself at most a twentieth, plus this many bytes.
const OVERHEAD_BYTES: u64 = 8 << 20;

#[derive(Debug)]
pub struct DataCopy {
    /// Sorted by their paths in the volume.
    pub sources: Vec<DataSource>,
    /// The last survey of each source.
    pub surveys: Vec<SourceSurvey>,
    /// The awaited contents that arrive with the sources.
    contents: BTreeSet<String>,
    /// The jobs under `once:` whose work is in this data.
    pub completed_jobs: BTreeSet<String>,
    /// Whether `Finish` was sent without a response, so that the app may or may not have the data now.
    pub is_undecided: bool,
    /// The paths at which the volume has kept files that it had already.
    pub kept: Vec<String>,
}

impl DataCopy {
    pub fn of(sources: Vec<DataSource>, contents: BTreeSet<String>) -> anyhow::Result<Self> {
        let surveys = surveys(&sources)?;
        Ok(Self {
            sources,
            surveys,
            contents,
            completed_jobs: BTreeSet::new(),
            is_undecided: false,
            kept: Vec::new(),
        })
    }

    pub fn bytes(&self) -> u64 {
        self.surveys.iter().map(|survey| survey.bytes).sum()
    }

    /// Why a volume of this size is too small. `advice` says how to do without the copy of some folders.
    pub fn size_refusal(&self, app: &ServiceName, size_bytes: u64, advice: &[String]) -> Option<String> {
        let stored: u64 = self.surveys.iter().map(|survey| survey.stored_bytes).sum();
        let entries: u64 = self.surveys.iter().map(|survey| survey.entries).sum();
        let needed = (stored + stored / 20).max(entries * BYTES_PER_FILE) + OVERHEAD_BYTES;
        let roomy_gib = (needed + needed / 4).div_ceil(1 << 30);

        (needed > size_bytes).then(|| {
            let before = match advice {
                [] => ":".to_owned(),
                all => format!(". {}. To copy everything to each replica instead,", all.join(". ")),
            };
            format!(
                "`apps.{app}`: its data needs {} ({entries} files and folders), and its volume has {}{before} give it \
                 `size: {roomy_gib}g` or more",
                bytes(needed),
                bytes(size_bytes)
            )
        })
    }

    /// Copies sources that nothing should be changing, and lets the app have them.
    pub fn at_rest(&mut self, to: &mut dyn Destination) -> anyhow::Result<()> {
        self.complete(to, &mut |copy| {
            let now = surveys(&copy.sources)?;
            let before = std::mem::replace(&mut copy.surveys, now);
            let changed = before.iter().zip(&copy.surveys).position(|(before, now)| before != now);
            Ok(changed.map(|number| copy.sources[number].origin.clone()))
        })
    }

    /// Copies sources that are in use, so that little is left for [`Self::after_stop`].
    pub fn in_use(&mut self, to: &mut dyn Destination) -> anyhow::Result<()> {
        let is_awaited =
            self.retry_until_done(to, &mut |copy, to| send(&copy.sources, quiet_since(), to).map(drop))?;
        ensure!(is_awaited, "the app no longer waits for this data");
        Ok(())
    }

    /// Copies the difference and lets the app have it, unless `still_stopped` fails.
    pub fn after_stop(
        &mut self,
        to: &mut dyn Destination,
        still_stopped: &dyn Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.complete(to, &mut |_| still_stopped().map(|()| None))
    }

    /// Sends and finishes the copy in one session, because an interruption may undo what was not durable yet.
    fn complete(&mut self, to: &mut dyn Destination, changed: &mut ChangeCheck<'_>) -> anyhow::Result<()> {
        let ended = self.retry_until_done(to, &mut |copy, to| {
            for pass in 1..=PASSES_MAX {
                let torn = send(&copy.sources, quiet_since(), to)?;
                match changed(copy)?.or(torn) {
                    None => break,
                    Some(path) => ensure!(
                        pass < PASSES_MAX,
                        "{} keeps changing, so its copy would be torn: stop the program that writes to it first",
                        path.display()
                    ),
                }
            }

            let paths = copy.sources.iter().map(|source| source.at.clone()).collect();
            let contents = copy.contents.clone();
let completed_jobs = copy.completed_jobs.clone();
            copy.is_undecided = true;
            if let CopyResponse::Placed(kept) = to.request(CopyOrder::Finish { paths, contents, completed_jobs }, &[])? {
                copy.kept = kept;
            }
            Ok(())
        });

        self.is_undecided &= ended.is_err();
        ended.map(drop)
    }

    /// Does the work in a new session until it is not interrupted. Returns `false` if the contents have arrived instead.
    fn retry_until_done(
        &mut self,
        to: &mut dyn Destination,
        work: &mut SessionWork<'_>,
    ) -> anyhow::Result<bool> {
        loop {
            match self.attempt(to, work) {
                Ok(is_awaited) => return Ok(is_awaited),
                Err(e) => to.wait(&e.downcast::<CopyInterrupted>()?)?,
            }
        }
    }

    fn attempt(&mut self, to: &mut dyn Destination, work: &mut SessionWork<'_>) -> anyhow::Result<bool> {
        let CopyResponse::Awaited(awaited) = to.request(CopyOrder::Begin, &[])? else {
            bail!("the radiator has not said what the app waits for");
        };
        if self.contents.is_disjoint(&awaited) {
            return Ok(false);
        }

        self.is_undecided = false;
        ensure!(
            self.contents.is_subset(&awaited),
            Advised::new("the app was changed meanwhile", "run the command again")
        );
        work(self, to)?;
        Ok(true)
    }
}

type SessionWork<'a> = dyn FnMut(&mut DataCopy, &mut dyn Destination) -> anyhow::Result<()> + 'a;

/// Returns what has changed since the last pass began.
type ChangeCheck<'a> = dyn FnMut(&mut DataCopy) -> anyhow::Result<Option<PathBuf>> + 'a;

fn surveys(sources: &[DataSource]) -> anyhow::Result<Vec<SourceSurvey>> {
    sources.iter().map(DataSource::survey).collect()
}

fn quiet_since() -> i64 {
    (unix_ms() / 1000) as i64 - RECENT_S
}
