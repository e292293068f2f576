//! Runs a task on a spread backup: the friends are filled first, then a job does its work through the local server,
//! and finally the findings about each friend go into the record.

use super::holder::Holder;
use super::survey::{Survey, is_in};
use super::{FILL_SLICE, Spread, SpreadError, SpreadSetup, server};
use crate::vault::BlobKind;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::backup::{BackupFailure, BackupRecord, DOUBTFUL_PACKS_MAX, FailureEnds};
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

    /// Why a request last failed for lack of friends. restic itself reports only an HTTP status.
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

    /// Fails unless all friends answer, which a deletion requires.
    pub fn ensure_all_answer(&self) -> Result<(), SpreadError> {
        let all = self.spread.record.present_holders().count();
        if self.spread.all_writable() { Ok(()) } else { Err(self.spread.too_few("deleting", all)) }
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

    /// Fails unless enough friends can take a further key. Each gets the keys that it lacks; other filling is left to
    /// the radiator that makes the backups, which knows when it prunes.
    pub async fn prepare_adding_key(&self) -> Result<(), SpreadError> {
        self.spread.fill(Duration::ZERO).await?;
        self.spread.ensure_writers("a new key", self.spread.needed())
    }

    /// Whether a backup may prune, once writing is prepared. A friend that is behind would miss the repacked data, so
    /// pruning waits for it. A full friend is not waited for, since only pruning makes room there.
    pub fn may_prune(&self) -> bool {
        let agrees = |holder: &Holder| holder.takes_new_files() || holder.findings().is_full;
        self.spread.all_writable() && self.spread.members().all(agrees)
    }

    /// Whether the friends show more than one key now.
    pub async fn has_several_keys(&self) -> bool {
        self.spread.survey_of(None, &[BlobKind::Keys]).await.is_ok_and(|keys| keys.whole.sizes.len() > 1)
    }

    /// Runs a job that writes: a backup, a deletion, a repair, or a proof with its lock. `previous` is the record so
    /// far.
    pub async fn run(
        &self,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
        job: impl Future<Output = BackupRecord>,
    ) -> BackupRecord {
        let mut shortage = self.spread.shortage.subscribe();
        let outcome = async {
            self.prepare_writing(FILL_SLICE).await.map_err(|error| error.to_string())?;
            let shortage_reason = async { shortage.wait_for(Option::is_some).await.ok()?.clone() };
            tokio::select! {
                biased;
                // restic would try again for minutes.
                Some(reason) = shortage_reason => Err(reason),
                record = job => Ok(record),
            }
        };
        let mut record = outcome
            .await
            .unwrap_or_else(|reason| previous.after_failure(now(), FailureEnds::ByItself, reason));

        // What looks lost may be with a friend that is away, and then no repair must be suggested.
        if let Some(failure) = &mut record.failure
            && failure.ends == FailureEnds::ByAPerson
            && !self.spread.all_writable()
            && self.spread.survey().await.is_ok_and(|survey| self.spread.losses_tolerated(&survey) < Some(0))
        {
            failure.ends = FailureEnds::ByItself;
            failure.error = self.spread.too_few("a part of the backup", self.spread.needed()).to_string();
        }

        self.with_findings(record, now()).await
    }

    /// Fills the friends for `slice` at most. If too few answer, the backup has not failed: their records show it.
    pub async fn fill(
        &self,
        previous: &BackupRecord,
        slice: Duration,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let is_filling = self.spread.fill(slice).await.unwrap_or_else(|error| {
            tracing::info!(folder = %self.spread.folder, "can't fill the friends: {error}");
            false
        });

        let mut record = self.with_findings(previous.clone(), now()).await;
        if let Some(spread) = &mut record.spread {
            spread.is_filling = is_filling;
        }
        record
    }

    /// Sends each friend some retention challenges. A wrong answer is that friend's fault, and filling repairs it.
    pub async fn audit(&self, previous: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        let (ranges, kept) = self.spread.challenge().await;

        let mut record = previous.clone();
        // Enough friends answer again.
        record.failure.take_if(|failure| failure.ends == FailureEnds::ByItself);
        let challenges = record.challenges.get_or_insert_default();
        challenges.at = now();
        challenges.ranges += ranges;
        challenges.kept += kept;

        self.with_findings(record, now()).await
    }

    /// Adds to a record what the friends have now, and what this task has found out about them.
    pub async fn with_findings(&self, record: BackupRecord, now: UnixMs) -> BackupRecord {
        let spread = &self.spread;
        // If too few friends answer, each of them has recorded why.
        let survey = spread.survey().await.ok();

        let mut spread_record = SpreadRecord { checked_ms: now, is_filling: false, ..spread.record.clone() };
        spread_record.head = spread_record.head.max(spread.head_number());

        for (name, (ends, reason)) in &spread.unreached {
            if let Some(holder) = spread_record.holders.get_mut(name) {
                holder.failure =
                    Some(BackupFailure::next(holder.failure.as_ref(), now, *ends, reason.clone()));
                holder.is_away = true;
            }
        }

        for holder in spread.members() {
            spread.change_challenges(holder, |_| ());
            spread_record
                .holders
                .insert(holder.name.clone(), spread.holder_record(holder, survey.as_ref(), now));
        }

        let answering = spread_record.present_holders().filter(|(_, holder)| !holder.is_away).count();
        spread_record.tolerable_losses = match &survey {
            Some(survey) => spread.losses_tolerated(survey),
            None => spread_record.head.map(|_| (answering as i16 - spread.needed() as i16).min(-1)),
        };
        BackupRecord { spread: Some(Box::new(spread_record)), ..record }
    }
}

impl Spread {
    /// How many more shares the worst-off signed pack can lose.
    fn losses_tolerated(&self, survey: &Survey) -> Option<i16> {
        let head = self.head()?;
        let proved: Vec<&Holder> =
            self.members().filter(|holder| !holder.findings().evades_challenges).collect();
        let holding =
            |pack: &_| proved.iter().filter(|holder| survey.has(holder, (BlobKind::Data, *pack))).count();
        let fewest_shares = head.blobs.get(&BlobKind::Data)?.iter().map(holding).min()?;
        Some(fewest_shares as i16 - self.needed() as i16)
    }

    fn holder_record(&self, holder: &Holder, survey: Option<&Survey>, now: UnixMs) -> HolderRecord {
        let mut record = holder.record.clone();
        let head = self.head();
        let shown = survey.filter(|survey| survey.listed.contains_key(&holder.name));

        if let Some(survey) = shown {
            record.missing_files = survey.lacking(holder).count() as u64;
            let matters = |blob: &_| survey.whole.sizes.contains_key(blob) || is_in(head.as_deref(), *blob);
            holder.findings().damaged.retain(matters);
            record.head = holder.findings().head;
        }

        let findings = holder.findings();
        record.is_away = findings.is_silent;
        let damaged = findings.damaged.iter().map(|(kind, name)| format!("{}/{name}", kind.as_str()));
        record.damaged = damaged.take(DOUBTFUL_PACKS_MAX).collect();
        // Damaged files for which the record has no room must be found again.
        record.is_checked = findings.is_checked && (1..=DOUBTFUL_PACKS_MAX).contains(&findings.damaged.len());
        record.unanswered_since = findings.evades_challenges.then(|| record.unanswered_since.unwrap_or(now));
        record.fault = findings.fault.clone().map(|fault| (now, fault)).or(record.fault);
        record.failure = match findings.problem.clone() {
            Some((ends, reason)) => Some(BackupFailure::next(record.failure.as_ref(), now, ends, reason)),
            // A task that sends nothing can't tell whether a full vault has room again.
            None => record
                .failure
                .filter(|trouble| trouble.ends == FailureEnds::ByAPerson && !findings.is_in_step),
        };
        record
    }
}
