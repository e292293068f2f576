//! Why a backup job failed, as text for the person who can solve it, and whether the failure ends by itself.

use crate::restic::ResticError;
use crate::vault::{Capacity, Finding, SignatureError, VaultClientError};
use std::path::PathBuf;
use thermidor_model::backup::{FailureEnds, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::place_fault::PlaceFault;

#[derive(Debug, thiserror::Error)]
pub enum JobError {
    #[error(transparent)]
    Restic(#[from] ResticError),
    /// One of the job's own requests to the vault failed, as opposed to restic's.
    #[error(transparent)]
    VaultRequest(#[from] VaultClientError),
    #[error("the connection to the friend's vault is closed")]
    Connect(#[source] std::io::Error),
    /// The vault does not show what was stored there. No more backups go there until a person has looked.
    #[error(
        "the vault has lost something: {}. Backups at other friends are not affected, but no more go to {vault}: ask \
         its admin what happened. `thermidor backup repair {subject} --at {vault}` goes on with what is left there; \
         `thermidor friend rm {vault}` ends the friendship",
        join_findings(findings)
    )]
    Lost { vault: HomeName, subject: Subject, findings: Vec<Finding> },
    #[error(
        "the repository is damaged: {reason}. `thermidor backup repair {subject} --at {vault}` repairs it"
    )]
    Damaged { vault: HomeName, subject: Subject, reason: String },
    /// The friend's vault has space, but this home's quota is used up.
    #[error(
        "{vault}'s vault has no room left for this home: of its quota of {} MiB, {} MiB are used, and the next upload \
         needs more than the rest. Ask its admin to raise `lend` in the vault's settings{}",
        quota >> 20, used.div_ceil(1 << 20), room_advice(subject, vault, *old)
    )]
    QuotaUsed { vault: HomeName, subject: Subject, quota: u64, used: u64, old: OldBackups },
    #[error(
        "{vault}'s vault has no room left for this home: its quota allows no more files. Ask its admin to raise \
         `lend` in the vault's settings{}",
        room_advice(subject, vault, *old)
    )]
    FileQuotaUsed { vault: HomeName, subject: Subject, old: OldBackups },
    #[error("it is full. Make room there{}", room_advice(subject, vault, *old))]
    PlaceFull { vault: HomeName, subject: Subject, old: OldBackups },
    #[error(
        "a part of the backups of {subject} is lost or damaged there, so check its disk. `thermidor backup repair \
         {subject} --at {vault}` goes on with what is left"
    )]
    LostAtPlace { vault: HomeName, subject: Subject },
    #[error(
        "{0} is append-only, so nothing can be deleted there. Start its server without `--append-only` for this command"
    )]
    AppendOnly(HomeName),
    /// The agreed share of this home's data waits for deletion already.
    #[error(
        "{0} accepts no more deletions for now: at most half of this home's data may wait for deletion there, for two \
         weeks. Try again later"
    )]
    DeletionsWait(HomeName),
    #[error("another backup has used the repository meanwhile, so nothing was deleted. Try again later")]
    InUse,
    #[error(
        "{0}'s clock does not confirm this radiator's, so no backup is deleted for its age. Check the date here, and \
         ask its admin to check it there"
    )]
    ClockUnconfirmed(HomeName),
    /// The friend lends more than its disk holds.
    #[error(
        "{vault}'s vault has no room left: its disk is full ({} MiB are free), although {} of this home's {} MiB are \
         unused. Ask its admin to make room, for example by a larger `size` of the vault's volume",
        room.free >> 20, room.quota.saturating_sub(room.used) >> 20, room.quota >> 20
    )]
    VaultDiskFull { vault: HomeName, room: Capacity },
    /// The friend's disk takes no more files, although it may have many free bytes.
    #[error(
        "{vault}'s vault has no room left: its disk has no room for more files. Ask its admin to make room, for \
         example by a larger `size` of the vault's volume"
    )]
    VaultOutOfInodes { vault: HomeName },
    #[error("there is no room here for a test restore: {0}. Free some space on this radiator's disk")]
    NoRoom(crate::restore::NotEnoughSpace),
    #[error("can't derive a key from the recovery kit")]
    Kit,
    #[error(transparent)]
    Sign(#[from] SignatureError),
    /// The file with the retention challenges can't be read or written.
    #[error("can't read or write {0}: the vault is not asked for proofs")]
    ChallengeStore(PathBuf, #[source] std::io::Error),
    /// The service's name can't be a folder's name.
    #[error("a vault can't have a folder `{0}`: rename the service")]
    Folder(String),
}

/// What could be deleted where there is no room.
#[derive(Debug, Clone, Copy)]
pub enum OldBackups {
    /// The subject has no backup there yet.
    IsFirst,
    Nothing,
    /// There are several backups, and the oldest has this age in milliseconds.
    Aged(u64),
}

/// The end of a sentence that says how to get more room.
fn room_advice(subject: &Subject, vault: &HomeName, old: OldBackups) -> String {
    match old {
        OldBackups::IsFirst => format!(": the first backup of {subject} does not fit"),
        OldBackups::Nothing => String::new(),
        OldBackups::Aged(ms) => {
            let half = match ms / 2000 {
                seconds @ 86_400.. => format!("{}d", seconds / 86_400),
                seconds @ 3600.. => format!("{}h", seconds / 3600),
                seconds => format!("{}s", seconds.max(1)),
            };
            format!(
                ", or delete old backups, for example with `thermidor backup forget {subject} --at {vault} --older-than {half}`"
            )
        }
    }
}

fn join_findings(findings: &[Finding]) -> String {
    findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl JobError {
    /// Whether deleting this home's old backups would help.
    pub(super) fn is_out_of_room(&self) -> bool {
        matches!(self, Self::QuotaUsed { .. } | Self::FileQuotaUsed { .. } | Self::PlaceFull { .. })
    }

    /// Whether the error's message names the command that solves it.
    pub fn names_command(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::Damaged { .. } | Self::LostAtPlace { .. } => true,
            Self::QuotaUsed { old, .. } | Self::FileQuotaUsed { old, .. } | Self::PlaceFull { old, .. } => {
                matches!(old, OldBackups::Aged(_))
            }
            _ => false,
        }
    }

    pub(super) fn place_fault(&self) -> Option<PlaceFault> {
        matches!(self, Self::VaultDiskFull { .. } | Self::VaultOutOfInodes { .. }).then_some(PlaceFault::Full)
    }

    /// Whether the failure ends by itself, or needs a person.
    pub fn failure_ends(&self) -> FailureEnds {
        match self {
            Self::Restic(error) => error.failure_ends(),
            Self::VaultRequest(
                VaultClientError::Refused { .. }
                | VaultClientError::Nonsense(_)
                | VaultClientError::Broken(_),
            ) => FailureEnds::ByItself,
            Self::VaultRequest(VaultClientError::Silent(_)) | Self::Connect(_) => FailureEnds::ByItself,
            Self::InUse | Self::DeletionsWait(_) | Self::ClockUnconfirmed(_) => FailureEnds::ByItself,
            _ => FailureEnds::ByAPerson,
        }
    }
}
