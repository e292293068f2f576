//! Which radiator runs a service, and which one holds the floating address.

use super::{Applied, no_member, refuse};
use crate::command::{ActivationReason, Outcome, Refusal};
use crate::event::ServiceEvent;
use crate::name::{NodeId, ServiceName, UnixMs, VolumeName};
use crate::placement::{Hindrance, StartReason, StopReason};
use crate::refusal::{ServiceRefusal, VolumeRefusal};
use crate::state::{Moving, Phase, Role, Service, State};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The most moves for heat whose times a service remembers.
const MOVES_MAX: usize = 32;

impl State {
    /// Returns a service, or a refusal if it is unknown or no longer has the epoch from which a command was computed.
    fn service_at(&self, service: &ServiceName, epoch_was: u64) -> Result<&Service, Refusal> {
        match self.services.get(service) {
            None => refuse(self.unknown_service(service)),
            Some(s) if s.epoch != epoch_was => refuse(ServiceRefusal::OtherEpoch {
                service: service.clone(),
                epoch: s.epoch,
                expected: epoch_was,
            }),
            Some(s) => Ok(s),
        }
    }

    /// Refuses a node that is not a radiator of the home.
    fn check_radiator(&self, node: NodeId) -> Result<(), Refusal> {
        match self.members.get(&node) {
            Some(m) if m.role == Role::Radiator => Ok(()),
            Some(m) => refuse(ServiceRefusal::Witness { name: m.name.clone() }),
            None => no_member(node),
        }
    }

    pub(super) fn request_move(&mut self, service: &ServiceName, to: NodeId) -> Applied {
        self.check_radiator(to)?;
        if self.members.get(&to).is_some_and(|m| m.off.is_some()) {
            return refuse(ServiceRefusal::RadiatorOff { radiator: self.name_of(to) });
        }
        let epoch = self.services.get(service).map_or(0, |s| s.epoch);
        self.service_at(service, epoch)?;

        let radiator = self.name_of(to);
        if let Some((volume, _)) = self.volumes_of(service).find(|(_, it)| !it.replicas.contains_key(&to)) {
            return refuse(ServiceRefusal::NoReplica { radiator, volume: volume.clone() });
        }
        if !self.members_with_data(service).contains(&to) {
            return refuse(ServiceRefusal::NotInSync { radiator, service: service.clone() });
        }

        if let Some(s) = self.services.get_mut(service) {
            s.requested_move = (s.active != Some(to)).then_some(to);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn drop_move_request(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        to: NodeId,
        hindrance: Option<&Hindrance>,
    ) -> Applied {
        if let Some(s) = self.services.get_mut(service).filter(|s| s.requested_move == Some(to)) {
            s.requested_move = None;
            // The person who asked for the move should see why it was given up.
            if let Some(hindrance) = hindrance.cloned() {
                self.record(
                    at,
                    ServiceEvent::MoveGivenUp { service: service.clone(), to: self.name_of(to), hindrance },
                );
            }
        }
        Ok(Outcome::Done)
    }

    #[allow(clippy::too_many_arguments)] // the fields of one command
    pub(super) fn activate(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        epoch_was: u64,
        to: NodeId,
        sets: &BTreeMap<VolumeName, u64>,
        cause: ActivationReason,
        reason: &StartReason,
    ) -> Applied {
        let present = self.service_at(service, epoch_was)?;
        self.check_radiator(to)?;
        match (cause, present.active) {
            (ActivationReason::Failover | ActivationReason::Unfit, _) | (_, None) => {}
            (ActivationReason::Again, Some(active)) if active == to => {}
            (_, Some(active)) => {
                return refuse(ServiceRefusal::StillActive {
                    service: service.clone(),
                    radiator: self.name_of(active),
                });
            }
        }
        if !self.spec().is_some_and(|s| s.services.contains_key(service)) {
            return refuse(ServiceRefusal::Undeclared { service: service.clone() });
        }
        self.check_volumes_for_activation(service, to, sets)?;

        let event = match (cause, present.active) {
            (ActivationReason::Failover, Some(from)) => ServiceEvent::FailedOver {
                service: service.clone(),
                from: self.name_of(from),
                to: self.name_of(to),
            },
            _ => ServiceEvent::Started {
                service: service.clone(),
                radiator: self.name_of(to),
                reason: reason.clone(),
            },
        };

        let lost = present.active.filter(|lost| cause == ActivationReason::Failover && *lost != to);
        self.attach_volumes(service, to);
        if let Some(lost) = lost {
            self.leave_sets(at, service, lost)?;
        }

        let epoch = epoch_was + 1;
        if let Some(s) = self.services.get_mut(service) {
            s.epoch = epoch;
            s.active = Some(to);
            s.phase = Phase::Run;
            s.since_ms = at;
            s.requested_move = s.requested_move.filter(|w| *w != to);
            s.moving = None;
            // Times from a clock that was far ahead are forgotten too. They would keep moves for heat from being counted.
            s.avoid.retain(|_, until| at < *until && *until <= at + DAY_MS);
            s.moved_ms.retain(|moved| at < moved + DAY_MS && *moved <= at + DAY_MS);
            if cause == ActivationReason::Heat && s.moved_ms.len() < MOVES_MAX {
                s.moved_ms.push(at);
            }
        }
        self.record(at, event);
        Ok(Outcome::Epoch(epoch))
    }

    /// Refuses an activation on `to` unless each volume of the service is released, has the set version that `sets`
    /// names, and is in sync there.
    fn check_volumes_for_activation(
        &self,
        service: &ServiceName,
        to: NodeId,
        sets: &BTreeMap<VolumeName, u64>,
    ) -> Result<(), Refusal> {
        for (name, volume) in self.volumes_of(service) {
            if volume.service != *service && volume.active.is_some() {
                return refuse(VolumeRefusal::NotReleased {
                    volume: name.clone(),
                    by: volume.service.clone(),
                });
            }
            if sets.get(name) != Some(&volume.set_version) {
                return refuse(VolumeRefusal::OtherSet { volume: name.clone(), version: volume.set_version });
            }
            if !volume.in_sync.contains(&to) {
                return refuse(VolumeRefusal::NotInSync { volume: name.clone(), radiator: self.name_of(to) });
            }
        }
        Ok(())
    }

    /// Makes `to` the active of each volume of the service, in a new epoch.
    fn attach_volumes(&mut self, service: &ServiceName, to: NodeId) {
        let given: BTreeSet<VolumeName> = self.volumes_of(service).map(|(name, _)| name.clone()).collect();
        for (name, volume) in &mut self.volumes {
            if given.contains(name) {
                volume.service.clone_from(service);
                volume.epoch += 1;
                volume.active = Some(to);
            } else if volume.service == *service {
                // home.yaml gave the volume to no service or another one while this service still had it attached.
                volume.active = None;
            }
        }
    }

    pub(super) fn stop(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        epoch_was: u64,
        next: Option<NodeId>,
        reason: &StopReason,
    ) -> Applied {
        let present = self.service_at(service, epoch_was)?;
        let Some(from) = present.active else {
            return refuse(ServiceRefusal::RunsNowhere { service: service.clone() });
        };

        // A move counts as one for heat unless something else forces it.
        let group = self.spec().map(|spec| spec.group_of(service)).unwrap_or_default();
        let is_forced = present.requested_move.is_some()
            || group
                .iter()
                .any(|other| self.services.get(*other).is_some_and(|it| it.requested_move.is_some()))
            || self.has_pending_volume_change(service)
            || present.avoid.contains_key(&from)
            || self.members.get(&from).is_some_and(|m| m.off.is_some());
        let cause = if is_forced { ActivationReason::Planned } else { ActivationReason::Heat };

        if let Some(s) = self.services.get_mut(service) {
            s.phase = Phase::Stop { next };
            // A stop without a next radiator is no move, so it does not keep other services from moving.
            s.moving = next.map(|to| Moving { from, to: Some(to), reason: cause });
        }
        let stopping = ServiceEvent::Stopping {
            service: service.clone(),
            radiator: self.name_of(from),
            next: next.map(|node| self.name_of(node)),
            reason: reason.clone(),
        };
        self.record(at, stopping);
        Ok(Outcome::Done)
    }

    pub(super) fn stopped(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        epoch_was: u64,
        node: NodeId,
    ) -> Applied {
        let present = self.service_at(service, epoch_was)?;
        if present.active != Some(node) {
            return refuse(ServiceRefusal::NotActive {
                service: service.clone(),
                radiator: self.name_of(node),
            });
        }
        if present.phase == Phase::Run {
            return refuse(ServiceRefusal::NotStopping { service: service.clone() });
        }

        for volume in self.volumes.values_mut().filter(|v| v.service == *service) {
            volume.active = None;
        }
        if self.spec().is_some_and(|s| s.services.contains_key(service)) {
            if let Some(s) = self.services.get_mut(service) {
                s.active = None;
                s.phase = Phase::Run;
            }
        } else {
            // The service has left home.yaml. Its epoch is kept, in case it returns.
            self.services.remove(service);
            self.retired_epochs.insert(service.clone(), epoch_was);
            self.record(at, ServiceEvent::Removed { service: service.clone() });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn avoid(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        epoch_was: u64,
        node: NodeId,
        until_ms: UnixMs,
    ) -> Applied {
        self.service_at(service, epoch_was)?;

        if let Some(s) = self.services.get_mut(service) {
            s.avoid.retain(|_, until| *until > at);
            s.avoid.insert(node, until_ms);
        }
        self.record(
            at,
            ServiceEvent::KeepsCrashing { service: service.clone(), radiator: self.name_of(node) },
        );
        Ok(Outcome::Done)
    }

    pub(super) fn hold_address(&mut self, epoch_was: u64, to: Option<NodeId>) -> Applied {
        if self.address.epoch != epoch_was {
            return refuse(ServiceRefusal::AddressMoved { epoch: self.address.epoch });
        }
        if let Some(to) = to {
            self.check_radiator(to)?;
        }

        self.address.epoch += 1;
        self.address.holder = to;
        Ok(Outcome::Done)
    }
}
