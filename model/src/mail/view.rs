//! What a change of one of mail's records may look at, and what it returns.

use super::addresses::MailNameError;
use crate::event::Weight;
use crate::feature::Feature;
use crate::name::{ServiceName, UnixMs};
use crate::spec::MailSpec;
use std::collections::BTreeSet;

#[derive(Clone, Copy)]
pub struct MailView<'a> {
    pub at: UnixMs,
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    /// As it was before the change.
    pub state: &'a dyn MailSurroundings,
}

/// The few things that the records need of the home's state.
pub trait MailSurroundings: Sync {
    fn has_feature(&self, feature: Feature) -> bool;
    fn has_secret(&self, name: &str) -> bool;
    /// The number of the home key that seals the secrets.
    fn sealed_under(&self) -> u64;
    fn accounts(&self, service: &ServiceName) -> BTreeSet<String>;
    fn ensure_account(&self, service: &ServiceName, account: &str) -> Result<(), MailNameError>;
    fn declares_alias(&self, service: &ServiceName, alias: &str) -> bool;
}

/// An event that a change causes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailEvent {
    pub weight: Weight,
    pub key: String,
    pub text: String,
}
