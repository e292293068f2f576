//! The recovery kit and restores as commands show them.

use crate::events::Wording;
use serde::{Deserialize, Serialize};
use thermidor_model::State;
use thermidor_model::friends::{Friend, KitAcceptance, KitSplit};
use thermidor_model::name::{HomeName, ServiceName, UnixMs};
use thermidor_model::problem::{Delays, Problem, ProblemCode};
use thermidor_model::restore::{Restore, RestoreSource, RestoreStage};
use thermidor_model::restore_result::Remark;

/// The result of `kit print`. A secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct KitPrint {
    /// [`super::status::VERSION`].
    pub version: u32,
    pub page: String,
    pub words: Vec<String>,
}

/// The result of `kit split`. A secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct KitShares {
    /// [`super::status::VERSION`].
    pub version: u32,
    /// The two words with which each share of this split begins.
    pub split: String,
    /// Number of shares that are enough to recover the home.
    pub needed: usize,
    /// One page for each person.
    pub pages: Vec<SharePage>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SharePage {
    pub person: String,
    pub number: u8,
    pub page: String,
}

/// The recovery kit, without its words.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct KitLine {
    pub made_ms: UnixMs,
    /// When it was last printed.
    pub printed_ms: Option<UnixMs>,
    /// When a recovery with it was last tested or done.
    pub rehearsed_ms: Option<UnixMs>,
    /// The last split into shares.
    #[serde(default)]
    pub split: Option<KitSplit>,
    /// Friends that have not confirmed it yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<UnconfirmedKitLine>,
}

/// A friend that has not confirmed the new kit yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct UnconfirmedKitLine {
    pub friend: String,
    /// The name by which the friend knows this home.
    pub home: String,
    /// The words that the friend's person must see.
    pub words: [String; 4],
    /// When the new kit was announced to the friend; `None`: not yet.
    pub announced_ms: Option<UnixMs>,
    /// Whether the friend lends space. This home never connects to one that does not, so it can't announce the kit
    /// there.
    pub lends: bool,
    /// Whether it is a place, which gets the kit without a person, and has no words.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub place: bool,
}

/// The result of `kit replace`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KitReplaced {
    /// [`super::status::VERSION`].
    pub version: u32,
    /// Friends that must confirm the new kit.
    pub waits: Vec<UnconfirmedKitLine>,
}

/// A running restore, or a finished one whose replaced files are still kept.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RestoreLine {
    pub service: String,
    /// The friend; `None`: the one with the newest backup.
    pub from: Option<String>,
    pub begun_ms: UnixMs,
    /// The current stage, as a part of a sentence.
    pub state: String,
    /// Whether the service is stopped until the restore is done.
    pub held: bool,
    /// Whether the restore is done, and the user has to decide whether to keep or undo it.
    pub waits_for_a_person: bool,
    /// Whether the files from before the restore are in use again, and the restored ones are set aside.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undone: bool,
    /// Why it makes no progress; empty: it does.
    pub trouble: String,
    /// Whether no friend has ever had a backup of the service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_kept: bool,
    /// Whether this stage copies files from the friend.
    #[serde(default)]
    pub brings: bool,
    /// Bytes copied and bytes in total, while files are copied and the radiator reports it.
    #[serde(default)]
    pub progress: Option<(u64, u64)>,
    /// Seconds until all files are copied, at the recent speed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_s: Option<u64>,
    /// The backup, once it is chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RestoreSource>,
}

/// Turns the remarks into sentences, which is how scripts read them.
fn with_worded_remarks(service: &ServiceName, source: &RestoreSource) -> RestoreSource {
    let worded = |remark| Remark::Worded(Wording::of_remark(service, source, remark).to_string());
    RestoreSource { remarks: source.remarks.iter().map(worded).collect(), ..source.clone() }
}

pub fn kit_line(state: &State) -> Option<KitLine> {
    let kit = state.kit.as_ref()?;
    Some(KitLine {
        made_ms: kit.made_ms,
        printed_ms: kit.printed_ms,
        rehearsed_ms: kit.rehearsed_ms,
        waits: unconfirmed_kits(state),
        split: kit.split,
    })
}

/// The friends that have not confirmed the new kit yet.
pub fn unconfirmed_kits(state: &State) -> Vec<UnconfirmedKitLine> {
    let waiting = state.kit_change.iter().flat_map(|change| &change.waiting);
    let line = |(friend, waits): (&HomeName, &KitAcceptance)| UnconfirmedKitLine {
        friend: friend.to_string(),
        home: state.name_at(friend).map(ToString::to_string).unwrap_or_default(),
        words: waits.words.clone(),
        announced_ms: waits.announced_ms,
        place: state.is_place(friend),
        lends: state.friends.get(friend).is_some_and(|known| !known.identity.addresses.is_empty()),
    };
    waiting.map(line).collect()
}

/// Warnings about friends that report a new recovery kit. Nothing changes until the user confirms it.
pub fn kit_claims(state: &State) -> Vec<Problem> {
    let claim = |(home, friend): (&HomeName, &Friend)| {
        let text = match &friend.kit_claims[..] {
            [] => return None,
            [claim] => format!(
                "{home} reports that its recovery kit was replaced. Its admin must see these words: {}",
                claim.words.join(" ")
            ),
            claims => format!(
                "{home} reports {} different new recovery kits, because somebody found its old one",
                claims.len()
            ),
        };

        let hint = format!(
            "call its admin, but don't ask by mail, then run `thermidor friend confirm {home}`; until then nothing changes"
        );
        Some(
            Problem::new(ProblemCode::FriendKit, text)
                .about(home)
                .advise(". ", hint)
                .notified_after(Delays::SHORT),
        )
    };
    state.friends.iter().filter_map(claim).collect()
}

/// What to do about a friend that has not confirmed the new kit.
pub fn unconfirmed_kit_text(line: &UnconfirmedKitLine) -> String {
    let UnconfirmedKitLine { friend, home, words, announced_ms, lends, place } = line;
    if *place {
        return format!(
            "{friend} gets the new kit by itself within minutes, so keep it connected; if not, see `thermidor backup ls`"
        );
    }
    if !lends {
        return format!(
            "{friend} still uses the old kit, and can't be informed of the new one because it lends no space: run \
             `thermidor friend rm` in both homes, then pair again"
        );
    }

    let announced_remark = if announced_ms.is_some() { "" } else { " (not announced there yet)" };
    format!(
        "{friend} must confirm the new kit{announced_remark}: its admin runs `thermidor friend confirm {home}`, which must show: \
         {}",
        words.join(" ")
    )
}

pub fn restore_lines(state: &State) -> Vec<RestoreLine> {
    let line = |(service, restore): (&thermidor_model::ServiceName, &Restore)| RestoreLine {
        service: service.to_string(),
        from: restore.options.from.as_ref().map(ToString::to_string),
        begun_ms: restore.begun_ms,
        state: stage_description(restore, state.blocked_by_restore(service).is_some()).into(),
        held: restore.stage.holds_service(),
        waits_for_a_person: restore.stage == RestoreStage::Swapped,
        undone: restore.is_undone(),
        trouble: restore.error.clone(),
        never_kept: restore.never_kept,
        brings: matches!(restore.stage, RestoreStage::Filling { .. }),
        progress: None,
        left_s: None,
        source: restore.source.as_ref().map(|source| with_worded_remarks(service, source)),
    };
    // The restore of a service that has left home.yaml goes on when the service comes back.
    state.restores.iter().filter(|(service, _)| state.services.contains_key(*service)).map(line).collect()
}

fn stage_description(restore: &Restore, is_held: bool) -> &'static str {
    match restore.stage {
        RestoreStage::Filling { .. } if is_held => "copying files; the service starts when they are complete",
        RestoreStage::Filling { .. } => "copying files; the service keeps running",
        RestoreStage::Merging => "merging the files with the current ones",
        RestoreStage::Swapping => "replacing the current files",
        RestoreStage::Swapped if restore.is_undone() => {
            "undone; the files from before it are in use, and the restored ones are set aside (`restore --keep` deletes \
             the restored ones, `--undo` puts them back)"
        }
        RestoreStage::Swapped => {
            "done; the files it replaced are kept (`restore --undo` puts them back, `--keep` deletes them)"
        }
        RestoreStage::Undoing if restore.is_undone() => "putting the replaced files back",
        RestoreStage::Undoing => "putting the restored files back",
        RestoreStage::Cleaning => "cleaning up",
    }
}

/// The stage of a restore, and why it makes no progress.
pub fn stage_text(line: &RestoreLine) -> String {
    let from = line.source.as_ref().map(ToString::to_string).or_else(|| line.from.clone());
    let from = from.map(|from| format!(" from {from}")).unwrap_or_default();
    let trouble = if line.trouble.is_empty() { String::new() } else { format!("; {}", line.trouble) };
    format!("restore of {}{from}: {}{trouble}", line.service, line.state)
}

/// The line of `status` about a restore.
pub fn restore_text(line: &RestoreLine) -> String {
    match line.progress {
        Some((done, total)) if line.trouble.is_empty() => {
            format!("{}, {}", stage_text(line), progress_text(done, total, line.left_s))
        }
        _ => stage_text(line),
    }
}

/// Returns a text such as `37 %, 1.2 GiB of 3.2 GiB, about 5 min left`. It never says 100 %, because the files are
/// still synced at the end.
pub fn progress_text(done: u64, total: u64, left_s: Option<u64>) -> String {
    let percent = (u128::from(done) * 100 / u128::from(total.max(1))).min(99);
    let left = left_s.map(|seconds| format!(", about {} left", rounded_time(seconds))).unwrap_or_default();
    format!("{percent} %, {} of {}{left}", crate::format::bytes(done), crate::format::bytes(total))
}

fn rounded_time(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{} s", seconds.max(1)),
        60..5400 => format!("{} min", (seconds + 30) / 60),
        _ => format!("{} h {:02} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::restore::RestoreOptions;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn an_undone_restore_is_shown_as_undone() {
        let shown = |stage, turn| {
            let mut state = serving_home(3, 2);
            let restore = Restore::new(1, RestoreOptions::default(), false, 5);
            state.restores.insert(mail(), Restore { stage, turn, ..restore });
            restore_lines(&state).remove(0)
        };
        for (turn, begins, puts) in [(1, "undone; ", "replaced"), (2, "done; ", "restored")] {
            let line = shown(RestoreStage::Swapped, turn);
            assert!(line.state.starts_with(begins) && line.undone == (turn == 1), "{line:?}");
            assert_eq!(shown(RestoreStage::Undoing, turn).state, format!("putting the {puts} files back"));
        }
    }

    #[test]
    fn a_restore_shows_its_progress_while_files_are_copied() {
        let mut state = serving_home(3, 2);
        let restore = Restore::new(1, RestoreOptions::default(), false, 5);
        state.restores.insert(mail(), restore);
        let mut line = restore_lines(&state).remove(0);
        assert_eq!((line.brings, line.progress), (true, None));
        assert_eq!(restore_text(&line), "restore of mail: copying files; the service keeps running");

        line.progress = Some((3 << 29, 4 << 30));
        assert_eq!(
            restore_text(&line),
            "restore of mail: copying files; the service keeps running, 37 %, 1.5 GiB of 4.0 GiB"
        );
        assert_eq!(
            serde_json::to_value(&line).unwrap()["progress"],
            serde_json::json!([3u64 << 29, 4u64 << 30])
        );

        let friend = "alice".parse().unwrap();
        let snapshot = "0123abcd".into();
        line.source = Some(RestoreSource { friend, snapshot, made_ms: 1_795_629_600_000, remarks: vec![] });
        line.left_s = Some(90_000);
        assert_eq!(
            restore_text(&line),
            "restore of mail from alice's backup 0123abcd of 2026-11-25 18:00 UTC: copying files; the service \
             keeps running, 37 %, 1.5 GiB of 4.0 GiB, about 25 h 00 min left"
        );
        assert_eq!([0, 59, 100, 5400].map(rounded_time), ["1 s", "59 s", "2 min", "1 h 30 min"]);

        // A restore that is stopped by a problem copies nothing.
        line.trouble = "alice can't be reached".into();
        assert!(!restore_text(&line).contains('%'), "{}", restore_text(&line));
        assert_eq!(progress_text(0, 0, None), "0 %, 0 B of 0 B");
        assert_eq!(progress_text(9, 9, None), "99 %, 9 B of 9 B", "the files are still synced");
        state.restores.get_mut(&mail()).unwrap().stage = RestoreStage::Merging;
        assert!(!restore_lines(&state)[0].brings);
    }
}
