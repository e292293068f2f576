//! Events about mail, and about the security updates that the images of mail and of the web server get.

use super::Weight;
use crate::mail::imports::{ImportEnd, ImportTotals};
use crate::mail::send_limit::LimitRefusal;
use crate::name::{HomeName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MailEvent {
    pub service: ServiceName,
    pub kind: MailEventKind,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailEventKind {
    People(PeopleEvent),
    Dkim(DkimEvent),
    Import {
        account: String,
        user: String,
        host: String,
        step: ImportEvent,
    },
    SecurityUpdate(SecurityUpdateEvent),
    SendLimitReached(LimitRefusal),
    /// Somebody at `client` has made a change on mail's web page, with the password of `address`.
    ChangedOnPage {
        address: String,
        client: IpAddr,
        change: MailboxChangeKind,
    },
    /// A domain refuses the home's address, so its mail goes through the relay.
    Relayed {
        domain: String,
        relay: String,
        error: String,
    },
    AddressChanged {
        was: IpAddr,
        now: IpAddr,
    },
    FormerHostDropped {
        host: String,
    },
    /// The web server has obtained a certificate for mail.
    CertificateObtained {
        host: String,
    },
    /// `host` is the mail server of a friend that holds mail, or `None` if the friend is no longer asked to.
    HeldBy {
        friend: HomeName,
        host: Option<String>,
    },
    HoldsFor {
        friend: HomeName,
        domains: BTreeSet<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PeopleEvent {
    /// If `accounts` is empty, the alias is deleted.
    AliasChanged {
        alias: String,
        accounts: BTreeSet<String>,
    },
    QuotaChanged {
        account: String,
    },
    AppPasswordAdded {
        account: String,
        label: String,
    },
    AppPasswordRemoved {
        account: String,
        label: String,
    },
    /// The account's app passwords were deleted, because it has a new password (`has_password`) or none any more.
    AppPasswordsDropped {
        account: String,
        has_password: bool,
    },
    ImporterAdmitted {
        address: IpAddr,
    },
}

/// A step in the life of the DKIM key named `key`. `by_hand` is set if a person writes the DNS records, and
/// `is_signing` if no older key signs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DkimEvent {
    Made { key: String, by_hand: bool, is_signing: bool },
    Published { key: String },
    Unpublished { key: String, domains: Vec<String>, is_signing: bool },
    Signs { key: String },
    Retired { key: String, by_hand: bool },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ImportEvent {
    Begun,
    /// The import has been through all folders for the first time.
    CaughtUp(ImportTotals),
    LeftMessageBehind,
    Paused {
        error: String,
    },
    Ended {
        end: ImportEnd,
        totals: ImportTotals,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SecurityUpdateEvent {
    UpToDate,
    Prepared(NamedPackages),
    /// The newest packages are those with which an update has failed.
    AwaitsNewer(NamedPackages),
    NotBuilt {
        radiator: String,
        error: String,
    },
    /// The update to the new image has ended before anything was changed.
    NotTried {
        causes: crate::update_cause::UpdateCauses,
    },
}

/// The names of the first few packages of an update, and whether it has more.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NamedPackages {
    pub first: Vec<String>,
    pub has_more: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailboxChangeKind {
    Password,
    AppPassword { label: String },
}

impl MailEvent {
    pub fn new(service: &ServiceName, kind: MailEventKind) -> Self {
        Self { service: service.clone(), kind }
    }

    pub(super) fn weight(&self) -> Weight {
        use MailEventKind::*;
        match &self.kind {
            People(event) => event.weight(),
            Dkim(event) => event.weight(),
            SecurityUpdate(event) => event.weight(),
            Import { step: ImportEvent::Begun, .. } | CertificateObtained { .. } => Weight::Routine,
            AddressChanged { .. } | FormerHostDropped { .. } | HeldBy { .. } | HoldsFor { .. } => {
                Weight::Note
            }
            Import { .. } | SendLimitReached(_) | ChangedOnPage { .. } | Relayed { .. } => Weight::Mail,
        }
    }
}

impl PeopleEvent {
    fn weight(&self) -> Weight {
        match self {
            Self::AliasChanged { .. } | Self::QuotaChanged { .. } | Self::ImporterAdmitted { .. } => {
                Weight::Routine
            }
            Self::AppPasswordAdded { .. }
            | Self::AppPasswordRemoved { .. }
            | Self::AppPasswordsDropped { .. } => Weight::Note,
        }
    }
}

impl DkimEvent {
    fn weight(&self) -> Weight {
        match self {
            Self::Made { by_hand: true, .. }
            | Self::Retired { by_hand: true, .. }
            | Self::Unpublished { .. } => Weight::Mail,
            Self::Made { .. } | Self::Retired { .. } | Self::Published { .. } | Self::Signs { .. } => {
                Weight::Note
            }
        }
    }
}

impl SecurityUpdateEvent {
    fn weight(&self) -> Weight {
        match self {
            Self::UpToDate => Weight::Routine,
            Self::Prepared(_) | Self::AwaitsNewer(_) => Weight::Note,
            Self::NotBuilt { .. } | Self::NotTried { .. } => Weight::Mail,
        }
    }
}
