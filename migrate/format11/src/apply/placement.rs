//! Which radiator runs a service, and which one holds the floating address.

use super::{Applied, advise, invalid, no_member, refuse, stale};
use crate::Feature;
use crate::command::{ActivationReason, Outcome, Refusal};
use crate::name::{NodeId, ServiceName, UnixMs, VolumeName};
use crate::state::{Moving, Phase, Role, Service, State, Weight};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3600 * 1000;

const MOVES_KEPT: usize = 32;

impl State {
    fn service_at(&self, service: &ServiceName, epoch_was: u64) -> Result<&Service, Refusal> {
        match self.services.get(service) {
            None => refuse(self.unknown_service(service)),
            Some(s) if s.epoch != epoch_was => {
                stale(format!("{service} is in epoch {}, not {epoch_was}", s.epoch))
            }
            Some(s) => Ok(s),
        }
    }

    fn radiator(&self, node: NodeId) -> Result<(), Refusal> {
        match self.members.get(&node) {
            Some(m) if m.role == Role::Radiator => Ok(()),
            Some(m) => invalid(format!("{} is a witness and runs no services", m.name)),
            None => no_member(node),
        }
    }

    pub(super) fn request_move(&mut self, service: &ServiceName, to: NodeId) -> Applied {
        self.radiator(to)?;
        if self.members.get(&to).is_some_and(|m| m.off.is_some()) {
            let name = self.name_of(to);
            return advise(format!("{name} is off"), ": ", format!("run `thermidor on {name}` first"));
        }
        let epoch = self.services.get(service).map_or(0, |s| s.epoch);
        self.service_at(service, epoch)?;
        let name = self.name_of(to);
        if let Some((volume, _)) = self.volumes_of(service).find(|(_, it)| !it.replicas.contains_key(&to)) {
            let hint = "choose a radiator that `thermidor volume ls` lists for it";
            return advise(format!("{name} has no replica of {volume}"), ": ", hint);
        }
        if !self.members_with_data(service).contains(&to) {
            return advise(format!("{name} is not in sync for {service}"), ": ", "see `thermidor volume ls`");
        }
        if let Some(s) = self.services.get_mut(service) {
            s.wish = (s.active != Some(to)).then_some(to);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn drop_move_request(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        to: NodeId,
        why: Option<&str>,
    ) -> Applied {
        if let Some(s) = self.services.get_mut(service).filter(|s| s.wish == Some(to)) {
            s.wish = None;
            // The person who asked for the move should see why it was given up.
            if let Some(why) = why {
                self.record_event(at, Weight::Note, &format!("wish/{service}"), why.to_string());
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
        why: ActivationReason,
        reason: &str,
    ) -> Applied {
        let present = self.service_at(service, epoch_was)?;
        self.radiator(to)?;
        match (why, present.active) {
            (ActivationReason::Failover | ActivationReason::Unfit, _) | (_, None) => {}
            (ActivationReason::Again, Some(active)) if active == to => {}
            (_, Some(active)) => {
                return stale(format!("{service} is active on {}: it must stop first", self.name_of(active)));
            }
        }
        if !self.spec().is_some_and(|s| s.services.contains_key(service)) {
            return stale(format!("{service} is no longer in home.yaml"));
        }
        for (name, volume) in self.volumes_of(service) {
            if volume.service != *service && volume.active.is_some() {
                return stale(format!("{name} is still in use by {}", volume.service));
            }
            if sets.get(name) != Some(&volume.set_version) {
                return stale(format!("the in-sync set of {name} is version {} by now", volume.set_version));
            }
            if !volume.in_sync.contains(&to) {
                return stale(format!("{} is not in sync for {name}", self.name_of(to)));
            }
        }
        let lost = present.active.filter(|lost| why == ActivationReason::Failover && *lost != to);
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
        if let Some(lost) = lost {
            self.leave_sets(at, service, lost)?;
        }
        let epoch = epoch_was + 1;
        let forgets_future = self.has(Feature::ForgottenFuture);
        if let Some(s) = self.services.get_mut(service) {
            s.epoch = epoch;
            s.active = Some(to);
            s.phase = Phase::Run;
            s.since_ms = at;
            s.wish = s.wish.filter(|w| *w != to);
            s.moving = None;
            s.avoid.retain(|_, until| *until > at);
            s.moved_ms.retain(|moved| moved + DAY_MS > at);
            if forgets_future {
                s.avoid.retain(|_, until| *until <= at + DAY_MS);
                s.moved_ms.retain(|moved| *moved <= at + DAY_MS);
            }
            if why == ActivationReason::Heat && s.moved_ms.len() < MOVES_KEPT {
                s.moved_ms.push(at);
            }
        }
        let unplanned = matches!(why, ActivationReason::Failover | ActivationReason::Unfit);
        let weight = if unplanned { Weight::Mail } else { Weight::Note };
        self.record_event(at, weight, &format!("active/{service}"), reason.to_string());
        Ok(Outcome::Epoch(epoch))
    }

    pub(super) fn stop(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        epoch_was: u64,
        next: Option<NodeId>,
        reason: &str,
    ) -> Applied {
        let present = self.service_at(service, epoch_was)?;
        let Some(from) = present.active else {
            return stale(format!("{service} runs nowhere"));
        };
        let group = self.spec().map(|spec| spec.group_of(service)).unwrap_or_default();
        let compelled = present.wish.is_some()
            || group.iter().any(|other| self.services.get(*other).is_some_and(|it| it.wish.is_some()))
            || self.is_to_change_volumes(service)
            || present.avoid.contains_key(&from)
            || self.members.get(&from).is_some_and(|m| m.off.is_some());
        let why = if compelled { ActivationReason::Planned } else { ActivationReason::Heat };
        if let Some(s) = self.services.get_mut(service) {
            s.phase = Phase::Stop { next };
            // A stop without a next radiator is no move, so it does not keep other services from moving.
            s.moving = next.map(|to| Moving { from, to: Some(to), why });
        }
        let weight = if next.is_some() { Weight::Note } else { Weight::Mail };
        self.record_event(at, weight, &format!("active/{service}"), reason.to_string());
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
            return stale(format!("{service} is not active on {}", self.name_of(node)));
        }
        if present.phase == Phase::Run {
            return stale(format!("{service} was not asked to stop"));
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
            let version = self.services.remove(service).and_then(|gone| gone.image_version);
            self.retired_versions.extend(version.map(|image| (service.clone(), image)));
            self.retired_epochs.insert(service.clone(), epoch_was);
            self.record_event(
                at,
                Weight::Note,
                &format!("active/{service}"),
                format!("{service} was removed; its volumes are kept"),
            );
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
        let name = self.name_of(node);
        if let Some(s) = self.services.get_mut(service) {
            s.avoid.retain(|_, until| *until > at);
            s.avoid.insert(node, until_ms);
        }
        let text = format!(
            "{service} keeps crashing on {name}: trying another radiator (see `thermidor logs {service}`)"
        );
        self.record_event(at, Weight::Mail, &format!("dies/{service}"), text);
        Ok(Outcome::Done)
    }

    pub(super) fn hold_address(&mut self, epoch_was: u64, to: Option<NodeId>) -> Applied {
        if self.address.epoch != epoch_was {
            return stale(format!("the address is in epoch {}", self.address.epoch));
        }
        if let Some(to) = to {
            self.radiator(to)?;
        }
        self.address.epoch += 1;
        self.address.holder = to;
        Ok(Outcome::Done)
    }
}
