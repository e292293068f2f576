//! Events about sites, their names and their certificates.

use super::Weight;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SiteEvent {
    CertificateObtained {
        site: String,
    },
    /// The home has signed another certificate for a mail host.
    OwnCertificateReplaced {
        host: String,
    },
    /// No site needs the record, and the home has no provider at which it could remove it.
    RecordLeft {
        name: String,
    },
}

impl SiteEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::CertificateObtained { .. } => Weight::Routine,
            Self::OwnCertificateReplaced { .. } | Self::RecordLeft { .. } => Weight::Mail,
        }
    }
}
