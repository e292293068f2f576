//! A task on a spread backup, from start to end: friends are filled first, a job does its work through the local server,
//! and what was found out about each friend goes into the record.

use super::holder::Holder;
use super::survey::{Survey, is_in};
use super::{FILL_SLICE, Spread, SpreadError, SpreadSetup, server};
use crate::vault::BlobKind;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::backup::{BackupFailure, BackupRecord, DOUBTS_MAX, FailureEnds};
use thermidor_model::name::UnixMs;
use thermidor_model::spread::{HolderRecord, SpreadRecord};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// A port on loopback that shows all friends as one vault. Dropping it closes the port.
pub struct SpreadServer {
    _task: JoinSet<()>,
    at: SocketAddr,
    spread: Arc<Spread>,
}

impl SpreadServer {
    /// Reads the friends' heads and opens the port, however few of them answer.
    pub async fn open(setup: SpreadSetup) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let at = listener.local_addr()?;
        let spread = Arc::new(Spread::open(setup).await);
        Ok(Self { _task: JoinSet::from_iter([server::serve(spread.clone(), listener, at)]), at, spread })
    }

    pub fn at(&self) -> SocketAddr {
        self.at
    }

    /// Why a request has last failed for lack of friends; restic reports only an HTTP status.
    pub fn last_shortage(&self) -> Option<String> {
        self.spread.known.lock().last_shortage.clone()
    }

    /// Fails if too few friends answer to read the backup.
    pub fn ensure_readable(&self) -> Result<(), SpreadError> {
        let answering = self.spread.holders.iter().filter(|holder| !holder.findings().is_silent).count();
        if answering < self.spread.needed() {
            Err(self.spread.too_few("reading", self.spread.needed()))
        } else {
            Ok(())
        }
    }

    /// Fails unless all friends answer, without which nothing is deleted.
    pub fn ensure_all_answer(&self) -> Result<(), SpreadError> {
        let all = self.spread.record.present_holders().count();
        if self.spread.all_answer() { Ok(()) } else { Err(self.spread.too_few("deleting", all)) }
    }

    /// A repair deletes what it can't read, so it also waits for the former friends that may have the missing shares.
    pub fn ensure_repairable(&self) -> Result<(), SpreadError> {
        self.ensure_all_answer()?;
        let Spread { holders, unreached_former, record, .. } = &*self.spread;
        let silent = holders.iter().filter(|holder| holder.findings().is_silent).map(|holder| &holder.name);
        match silent.chain(unreached_former).find(|name| record.holders[*name].head.is_some()) {
            Some(name) => Err(SpreadError::TooFew(format!(
                "{name} does not answer, and may still have the missing shares. Wait for it; if it is gone for good, run \
                 `thermidor friend rm {name}` first"
            ))),
            None => Ok(()),
        }
    }

    /// Fills the friends for `slice` at most, and fails unless enough of them can then take a backup.
    pub async fn prepare_writing(&self, slice: Duration) -> Result<(), SpreadError> {
        self.spread.fill(slice).await?;
        self.spread.ensure_quorum()
    }

    /// Fails unless enough friends can take a further key. Each gets the keys that it lacks; other filling is left to the
    /// radiator that makes the backups, which knows when it prunes.
    pub async fn prepare_adding_key(&self) -> Result<(), SpreadError> {
        self.spread.fill(Duration::ZERO).await?;
        self.spread.ensure_writers("a new key", self.spread.needed())
    }

    /// Whether a backup may prune, once writing is prepared. A friend that is behind would miss the repacked data, so
    /// pruning waits for it, unless it is full: then pruning is what makes room.
    pub fn may_prune(&self) -> bool {
        let agrees = |holder: &Holder| holder.takes_new_files() || holder.findings().is_full;
        self.spread.all_answer() && self.spread.members().all(agrees)
    }

    /// Whether the friends show more than one key now.
    pub async fn has_several_keys(&self) -> bool {
        self.spread.survey_of(None, &[BlobKind::Keys]).await.is_ok_and(|keys| keys.whole.sizes.len() > 1)
    }

    /// Runs a job that writes: a backup, a deletion, a repair, or a proof with its lock. `was` is the record so far.
    pub async fn run(
        &self,
        was: &BackupRecord,
        now: impl Fn() -> UnixMs,
        job: impl Future<Output = BackupRecord>,
    ) -> BackupRecord {
        let mut shortage = self.spread.shortage.subscribe();
        let done = async {
            self.prepare_writing(FILL_SLICE).await.map_err(|error| error.to_string())?;
            let short = async { shortage.wait_for(Option::is_some).await.ok()?.clone() };
            tokio::select! {
                biased;
                // restic would try again for minutes.
                Some(why) = short => Err(why),
                record = job => Ok(record),
            }
        };
        let mut record =
            done.await.unwrap_or_else(|why| was.after_failure(now(), FailureEnds::ByItself, why));
        // What looks lost may be with a friend that is away, and then no repair must be suggested.
        if let Some(failure) =
            record.failure.as_mut().filter(|failure| failure.passes == FailureEnds::ByAPerson)
            && !self.spread.all_answer()
            && self.spread.survey().await.is_ok_and(|survey| self.spread.bears(&survey) < Some(0))
        {
            failure.passes = FailureEnds::ByItself;
            failure.why = self.spread.too_few("a part of the backup", self.spread.needed()).to_string();
        }
        self.recorded(record, now()).await
    }

    /// Fills the friends for `slice` at most. That too few answer is no failure of the backup: their records show it.
    pub async fn fill(&self, was: &BackupRecord, slice: Duration, now: impl Fn() -> UnixMs) -> BackupRecord {
        let is_filling = self.spread.fill(slice).await.unwrap_or_else(|error| {
            tracing::info!(folder = %self.spread.folder, "can't fill the friends: {error}");
            false
        });
        let mut record = self.recorded(was.clone(), now()).await;
        record.spread.iter_mut().for_each(|spread| spread.is_filling = is_filling);
        record
    }

    /// Sends each friend some retention challenges. A wrong answer is that friend's fault, and filling repairs it.
    pub async fn audit(&self, was: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        let (ranges, kept) = self.spread.challenge().await;
        let mut record = was.clone();
        // Enough friends answer again.
        record.failure.take_if(|failure| failure.passes == FailureEnds::ByItself);
        let asked = record.asked.get_or_insert_default();
        (asked.at, asked.ranges, asked.kept) = (now(), asked.ranges + ranges, asked.kept + kept);
        self.recorded(record, now()).await
    }

    /// The record with what the friends have now, and what this task has found out about them.
    pub async fn recorded(&self, record: BackupRecord, now: UnixMs) -> BackupRecord {
        let spread = &self.spread;
        // If too few answer, each has noted why.
        let survey = spread.survey().await.ok();
        let mut whole = SpreadRecord { looked: now, is_filling: false, ..spread.record.clone() };
        whole.head = whole.head.max(spread.head_number());
        for (name, (passes, why)) in &spread.unreached {
            if let Some(holder) = whole.holders.get_mut(name) {
                holder.trouble =
                    Some(BackupFailure::next(holder.trouble.as_ref(), now, *passes, why.clone()));
                holder.is_away = true;
            }
        }
        for holder in spread.members() {
            spread.change_challenges(holder, |_| ());
            whole.holders.insert(holder.name.clone(), spread.holder_record(holder, survey.as_ref(), now));
        }
        let answering = whole.present_holders().filter(|(_, holder)| !holder.is_away).count();
        whole.bears = match &survey {
            Some(survey) => spread.bears(survey),
            None => whole.head.map(|_| (answering as i16 - spread.needed() as i16).min(-1)),
        };
        BackupRecord { spread: Some(Box::new(whole)), ..record }
    }
}

impl Spread {
    /// How many more losses the worst signed pack bears.
    fn bears(&self, survey: &Survey) -> Option<i16> {
        let head = self.head()?;
        let proved: Vec<&Holder> =
            self.members().filter(|holder| !holder.findings().evades_challenges).collect();
        let holding =
            |pack: &_| proved.iter().filter(|holder| survey.has(holder, (BlobKind::Data, *pack))).count();
        Some(head.blobs.get(&BlobKind::Data)?.iter().map(holding).min()? as i16 - self.needed() as i16)
    }

    fn holder_record(&self, holder: &Holder, survey: Option<&Survey>, now: UnixMs) -> HolderRecord {
        let mut record = holder.record.clone();
        let head = self.head();
        let shown = survey.filter(|survey| survey.listed.contains_key(&holder.name));
        if let Some(survey) = shown {
            record.lacks = survey.lacking(holder).count() as u64;
            let matters = |blob: &_| survey.whole.sizes.contains_key(blob) || is_in(head.as_deref(), *blob);
            holder.findings().damaged.retain(matters);
            record.head = holder.findings().head;
        }
        let findings = holder.findings();
        record.is_away = findings.is_silent;
        let damaged = findings.damaged.iter().map(|(kind, name)| format!("{}/{name}", kind.as_str()));
        record.damaged = damaged.take(DOUBTS_MAX).collect();
        // What the record has no room for must be found again.
        record.is_checked = findings.is_checked && (1..=DOUBTS_MAX).contains(&findings.damaged.len());
        record.unanswered_since = findings.evades_challenges.then(|| record.unanswered_since.unwrap_or(now));
        record.fault = findings.fault.clone().map(|what| (now, what)).or(record.fault);
        record.trouble = match findings.trouble.clone() {
            Some((passes, why)) => Some(BackupFailure::next(record.trouble.as_ref(), now, passes, why)),
            // A task that sends nothing can't tell whether a full vault has room again.
            None => record
                .trouble
                .filter(|trouble| trouble.passes == FailureEnds::ByAPerson && !findings.is_in_step),
        };
        record
    }
}
