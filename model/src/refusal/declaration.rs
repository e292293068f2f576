//! Refusals of commands about home.yaml and secrets.

use super::plain::refused;
use crate::friends::NotLending;
use crate::name::{HomeName, ServiceName, VolumeName};
use crate::problem::Problem;
use crate::spec::VolumeDriver;
use crate::spec::units::size_text;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DeclarationRefusal {
    OtherRevision {
        revision: u64,
    },
    HomeKeyChanged,
    SealedMeanwhile,
    NoHome {
        declared: HomeName,
    },
    OtherHome {
        home: HomeName,
        declared: HomeName,
    },
    RenamedWithFriend {
        old: HomeName,
        new: HomeName,
        friend: HomeName,
    },
    RenamedWithFolder {
        old: HomeName,
        new: HomeName,
        volume: VolumeName,
    },
    OtherDriver {
        volume: VolumeName,
        has: VolumeDriver,
        wanted: VolumeDriver,
    },
    Shrinks {
        volume: VolumeName,
        has_bytes: u64,
        wanted_bytes: u64,
    },
    /// A volume would go to another service while it is restored.
    BeingRestored {
        volume: VolumeName,
        from: ServiceName,
        to: ServiceName,
    },
    /// A volume would go to another service while its restore waits for `--keep` or `--undo`.
    RestoreUndecided {
        volume: VolumeName,
        from: ServiceName,
        to: ServiceName,
    },
    /// No radiator has all volumes of a service. Each is listed with the radiators that have it in sync.
    Scattered {
        service: ServiceName,
        volumes: Vec<(VolumeName, Vec<String>)>,
    },
    TieBreakerOnSftp {
        name: HomeName,
    },
    TieBreakerWithoutVault {
        name: HomeName,
        #[serde(rename = "why")]
        reason: NotLending,
    },
    ForeignSecret,
    BadSecretName,
    KitSecret,
    SealedByApply,
    DkimSecret {
        name: String,
    },
    TieBreakerSecret {
        name: String,
    },
    UnknownSecret {
        name: String,
    },
    NotMail {
        service: ServiceName,
    },
    DeclaredAccount {
        account: String,
    },
    RemovedAccount {
        account: String,
    },
    UnknownAccount {
        service: ServiceName,
        account: String,
    },
}

impl DeclarationRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(self, Self::OtherRevision { .. } | Self::HomeKeyChanged | Self::SealedMeanwhile)
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::OtherRevision { .. } => {
                refused("the home was changed meanwhile").advise(": ", "run the command again")
            }
            Self::HomeKeyChanged => {
                refused("the home key has been changed meanwhile").advise(": ", "run the command again")
            }
            Self::SealedMeanwhile => refused("home.yaml was replaced or sealed meanwhile"),
            Self::NoHome { declared } => {
                refused(format!("this home is not created yet, but the file declares {declared}"))
            }
            Self::OtherHome { home, declared } => {
                refused(format!("this home is {home}, but the file declares {declared}"))
            }
            Self::RenamedWithFriend { old, new, friend } => {
                let text =
                    format!("{old} can't be renamed to {new}: its friend {friend} knows it by that name");
                let hint = format!(
                    "if they keep no backups of each other yet, run `thermidor friend rm {friend}` and \
                     pair again afterwards"
                );
                refused(text).advise(". ", hint)
            }
            Self::RenamedWithFolder { old, new, volume } => refused(format!(
                "{old} can't be renamed to {new}: volume {volume} is a folder, which is marked with that name"
            )),

            Self::OtherDriver { volume, has, wanted } => {
                refused(format!("volume {volume} is {has} and can't become {wanted}"))
                    .advise(": ", "declare another volume, copy the data, and remove this one")
            }
            Self::Shrinks { volume, has_bytes, wanted_bytes } => {
                let has = size_text(*has_bytes);
                let wanted = size_text(*wanted_bytes);
                refused(format!("volume {volume} has {has} and can't shrink to {wanted}"))
                    .advise(": ", "create one with another name, copy the data, and remove the old one")
            }
            Self::BeingRestored { volume, from, to } => {
                let text = format!(
                    "volume {volume} can't go from {from} to {to} yet: it is being restored from backups of {from}"
                );
                refused(text).advise("; ", "wait until `thermidor status` shows that this is done")
            }
            Self::RestoreUndecided { volume, from, to } => {
                let text = format!(
                    "volume {volume} can't go from {from} to {to} yet: decide about the last restore first"
                );
                let hint = format!(
                    "`thermidor status` shows which files are set aside. `thermidor restore {from} --keep` deletes \
                     those for good, `--undo` swaps the two sets"
                );
                refused(text).advise(". ", hint).without_command()
            }
            Self::Scattered { service, volumes } => scattered_problem(service, volumes),

            Self::TieBreakerOnSftp { name } => refused(format!(
                "`tie_breaker`: {name} is an SFTP server, which may forget a write in a power cut, and both \
                 radiators would then take over: name a friend, a rest-server, a bucket, or an NFS or SMB share"
            )),
            Self::TieBreakerWithoutVault { name, reason } => {
                let (text, hint) = reason.explain(name);
                refused(format!("`tie_breaker`: {text}")).advise(": ", hint)
            }

            Self::ForeignSecret => refused("a declaration can't set other secrets than its own"),
            Self::BadSecretName => refused("a secret's name has 1 to 200 characters, like `mail/marie`"),
            Self::KitSecret => {
                refused("this name is reserved for the recovery kit").advise(": ", "use `thermidor kit`")
            }
            Self::SealedByApply => refused("this name is reserved for what `thermidor apply` seals"),
            Self::DkimSecret { name } => refused("the home makes its DKIM keys")
                .advise(": ", format!("`thermidor secret rm {name}` replaces this one")),
            Self::TieBreakerSecret { name } => {
                let hint =
                    "remove `tie_breaker:` from home.yaml, apply that, and try again a few seconds later";
                refused(format!("the tie-breaker needs the secret {name}")).advise(": ", hint)
            }
            Self::UnknownSecret { name } => refused(format!("there is no secret {name}"))
                .advise(": ", "`thermidor secret ls` lists all secrets"),

            Self::NotMail { service } => refused(format!("{service} does not use the recipe `mail`")),
            Self::DeclaredAccount { account } => refused(format!(
                "{account} is declared in home.yaml: change it there and run `thermidor apply home.yaml`"
            )),
            Self::RemovedAccount { account } => {
                let text = format!("a removed account {account} still has its mailbox");
                let hint = format!(
                    "choose another name, or give it that mail with `thermidor mail account add {account} --reopen`"
                );
                refused(text).advise(": ", hint)
            }
            Self::UnknownAccount { service, account } => {
                refused(format!("{service} has no account {account}"))
                    .advise(": ", "`thermidor mail account ls` lists all accounts")
            }
        }
    }
}

fn scattered_problem(service: &ServiceName, volumes: &[(VolumeName, Vec<String>)]) -> Problem {
    let places: Vec<_> =
        volumes.iter().map(|(name, holders)| format!("{name}: {}", holders.join(", "))).collect();
    let places = places.join("; ");
    let text =
        format!("{service} can't start, because no radiator has all of its volumes in sync ({places})");
    let hint = "raise `replicas` of a volume that is in use, wait until `thermidor volume ls` shows a radiator with \
                all, and apply this again";
    refused(text).advise(": ", hint)
}
