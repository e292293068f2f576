//! Refusals of commands about members and keys.

use super::plain::refused;
use crate::name::{HomeName, NodeId, RadiatorName, ServiceName, VolumeName, joined};
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MemberRefusal {
    HomeExists { home: HomeName },
    TooManyInvitations { open: usize },
    UnknownToken,
    ExpiredToken,
    NameTaken { node: NodeId, name: RadiatorName },
    AddressTaken { by: RadiatorName, address: SocketAddr },
    LastMember { name: RadiatorName },
    LeavesWithData { name: RadiatorName, copies: SoleCopies },
    OffWithData { name: RadiatorName, copies: SoleCopies },
    LeavesWithService { name: RadiatorName, service: ServiceName },
    OffInThePast { name: RadiatorName },
    LastRadiatorOn { name: RadiatorName },
    OtherGeneration { generation: u64 },
    NobodyRemains,
    OtherKey { name: String },
    KeysChanged { number: u64 },
    UnknownKeys { first: RadiatorName, all: Vec<RadiatorName> },
    Resealed { number: u64 },
    SecretChanged,
    KeyOnOneRadiator,
    OtherSecrets,
    WitnessOnlyVotes,
    NestedOnce,
    LeasesExtended,
    NoTieBreaker,
    TieRoundOpen { number: u64 },
    TieRoundClosed { number: u64 },
    TieRoundWithoutData,
}

impl MemberRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(
            self,
            Self::OtherGeneration { .. }
                | Self::KeysChanged { .. }
                | Self::Resealed { .. }
                | Self::SecretChanged
                | Self::LeasesExtended
                | Self::NoTieBreaker
                | Self::TieRoundOpen { .. }
                | Self::TieRoundClosed { .. }
                | Self::TieRoundWithoutData
        )
    }

    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::HomeExists { home } => refused(format!("the home {home} exists already")),
            Self::TooManyInvitations { open } => refused(format!("{open} invitations are open"))
                .advise(": ", "wait until one is used or expires"),
            Self::UnknownToken => {
                refused("this token is not known: it was used, has expired, or was never given out")
                    .advise(". ", "ask for a new one with `thermidor invite`")
            }
            Self::ExpiredToken => {
                refused("this token has expired").advise(". ", "ask for a new one with `thermidor invite`")
            }
            Self::NameTaken { node, name } => {
                let text = format!("member {node} is named {name} already");
                let hint = format!("choose another name, or run `thermidor leave {name}` on a member first");
                Problem::new(ProblemCode::NameTaken, text).about(name).advise(": ", hint).without_command()
            }
            Self::AddressTaken { by, address } => refused(format!("{by} already uses the address {address}")),

            Self::LastMember { name } => {
                let text = format!("{name} is the last member: a home can't be left empty");
                Problem::new(ProblemCode::LastMember, text).about(name)
            }
            Self::LeavesWithData { name, copies } => {
                let hint = format!(
                    "{}. If {name} is gone for good, continue with an older copy first (`thermidor volume promote`)",
                    copies.hint()
                );
                refused(copies.text(name)).advise(": ", hint)
            }
            Self::OffWithData { name, copies } => refused(copies.text(name)).advise(": ", copies.hint()),
            Self::LeavesWithService { name, service } => refused(format!("{service} is active on {name}"))
                .advise(": ", format!("run `thermidor off {name}` first")),
            Self::OffInThePast { name } => refused(format!("{name} can't be off until a time in the past")),
            Self::LastRadiatorOn { name } => {
                refused(format!("{name} is the last radiator that is on, and the services need one"))
                    .advise(". ", "run `thermidor on` for another first")
            }

            Self::OtherGeneration { generation } => {
                refused(format!("the home's generation is {generation} by now"))
            }
            Self::NobodyRemains => refused("at least one member must remain in the home"),
            Self::OtherKey { name } => refused(format!("{name} is known by another key")),
            Self::KeysChanged { number } => refused(format!("the home's keys are number {number} by now")),
            Self::UnknownKeys { first, all } => {
                refused(format!("the home does not know the key of {} yet", joined(all)))
                    .advise(": ", format!("switch it on, or run `thermidor leave {first}`"))
            }
            Self::Resealed { number } => refused(format!("the secrets are sealed under key {number} by now")),
            Self::SecretChanged => refused("a secret has changed"),
            Self::KeyOnOneRadiator => refused("only one radiator holds the new home key yet"),
            Self::OtherSecrets => refused("these are other secrets than the home has"),

            Self::WitnessOnlyVotes => refused("a witness only votes").advise(": ", "run this on a radiator"),
            Self::NestedOnce => refused("a `Once` command can't contain another one"),
            Self::LeasesExtended => refused("the leases were extended meanwhile"),
            Self::NoTieBreaker => refused("the home has no tie-breaker"),
            Self::TieRoundOpen { number } => {
                refused(format!("round {number} of the tie-breaker is still open"))
            }
            Self::TieRoundClosed { number } => {
                refused(format!("round {number} of the tie-breaker is not open"))
            }
            Self::TieRoundWithoutData => {
                refused("a round needs two radiators with the principal service's data")
            }
        }
    }
}

/// The volumes whose latest data only one member has.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SoleCopies {
    pub volumes: Vec<VolumeName>,
    /// The volume that the hint is about.
    pub first: VolumeName,
    pub because: SoleCopyReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SoleCopyReason {
    Undeclared,
    NotReplicated,
    OneReplica,
    OthersBehind,
}

impl SoleCopies {
    fn text(&self, member: &RadiatorName) -> String {
        format!("{member} alone has the latest data of {}", joined(&self.volumes))
    }

    fn hint(&self) -> String {
        let name = &self.first;
        match self.because {
            SoleCopyReason::Undeclared => {
                format!("declare {name} again, or delete it with `thermidor volume rm {name}`")
            }
            SoleCopyReason::NotReplicated => format!(
                "{name} is not replicated, so save its data with `thermidor export`, remove it from home.yaml, and run \
                 `thermidor volume rm {name}`"
            ),
            SoleCopyReason::OneReplica => format!(
                "give {name} `replicas: 2`, and wait until another radiator is in sync (`thermidor volume ls`)"
            ),
            SoleCopyReason::OthersBehind => {
                "wait until another radiator is in sync (`thermidor volume ls`)".to_owned()
            }
        }
    }
}
