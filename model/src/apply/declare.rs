//! What people declare: home.yaml, secrets, mail accounts.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::{MemberEvent, ServiceEvent};
use crate::name::{RadiatorName, ServiceName, UnixMs, VolumeName};
use crate::refusal::{DeclarationRefusal, Refusal};
use crate::restore::RestoreStage;
use crate::spec::{HomeSpec, RecipeSpec, ServiceSpec};
use crate::state::{Declared, MailAccount, Phase, Sealed, Service, State, Volume, declared_service_of};
use std::collections::{BTreeMap, BTreeSet};

/// The TCP port of the first volume process. Each volume takes the lowest free port from here on.
pub const VOLUME_PORT_FIRST: u16 = 7500;

/// The size limit of a packed build context. Every radiator has the context in memory, and every backup of the home
/// contains it.
pub const CONTEXT_MAX_BYTES: usize = 4 << 20;

impl State {
    pub(super) fn declare(
        &mut self,
        at: UnixMs,
        revision_was: u64,
        text: &str,
        spec: &HomeSpec,
        keep_overrides: bool,
        not_grown: &BTreeMap<VolumeName, u64>,
    ) -> Applied {
        let revision = self.declared.as_ref().map_or(0, |d| d.revision);
        if revision != revision_was {
            return refuse(DeclarationRefusal::OtherRevision { revision });
        }

        // A radiator may have added a folder since the file was read.
        let mut spec = spec.clone();
        spec.inherit_unnamed_volumes(self);
        let spec = &spec;
        self.check_declaration(spec, not_grown)?;

        // These steps compare `spec` with the former declaration, which is still stored.
        self.home = Some(spec.home.clone());
        self.begin_applied_updates(at, spec);
        self.inherit_versions(spec);
        self.end_inherited_heating(spec);
        self.end_superseded_mail_passwords(spec);
        self.rename_accounts(spec);
        self.record_undeclared_mail_accounts(spec);
        self.keep_former_mail_hosts(spec);
        self.rename_backups(spec);
        self.forget_removed_places(at, spec);
        self.rename_stopped(spec);
        self.declare_stopped_parts(spec);
        self.repeat_changed_jobs(spec);

        self.declare_services(at, spec);
        self.declare_volumes(spec);
        self.settle_declared_contents(spec);
        self.forget_unused_contexts(spec);

        self.prune_overrides(spec, keep_overrides);

        let applied = applied_event(revision + 1, self.spec(), spec);
        self.declared = Some(Declared { revision: revision + 1, text: text.to_string(), spec: spec.clone() });
        self.fit_declaration_to_members();
        self.replace_made_mail_accounts(|_, settings, account| settings.features.reopened.contains(account));
        self.forget_removed_mail_accounts();

        self.memory.forget_replica_removals();
        self.applied_ms = Some(at);
        self.record(at, applied);
        Ok(Outcome::Done)
    }

    /// Drops the overrides of services that have left, and the targets that `spec` ends unless `keep_targets` is set.
    fn prune_overrides(&mut self, spec: &HomeSpec, keep_targets: bool) {
        self.overrides.stopped.retain(|service| spec.services.contains_key(service));
        self.overrides.holds.retain(|_, hold| spec.services.contains_key(&hold.app));
        if !keep_targets {
            for room in self.targets_ended_by(spec) {
                self.overrides.targets_c.remove(&room);
                self.overrides.target_ends_ms.remove(&room);
            }
        }
    }

    fn check_declaration(
        &self,
        spec: &HomeSpec,
        not_grown: &BTreeMap<VolumeName, u64>,
    ) -> Result<(), Refusal> {
        refuse_first(self.name_refusal(spec))?;
        refuse_first(spec.places_refusal(self))?;
        for (name, wanted) in &spec.volumes {
            let Some(existing) = self.volumes.get(name) else { continue };
            let size_bytes =
                not_grown.get(name).map_or(existing.size_bytes, |bytes| existing.size_bytes.min(*bytes));
            refuse_first(wanted.change_refusal(name, &existing.driver, size_bytes))?;
        }

        refuse_first(self.interrupted_restores(spec))?;
        refuse_first(self.interrupted_updates(spec))?;
        refuse_first(self.services_without_complete_radiator(spec))?;
        refuse_first(self.reused_mail_accounts(spec))?;
        refuse_first(spec.tie_breaker_refusal(self))
    }

    /// Returns the rooms with a target that somebody has set, and whose `comfort:` the declaration `new` changes. A
    /// room without a `comfort:` has no other target, and keeps its own.
    pub fn targets_ended_by(&self, new: &HomeSpec) -> Vec<RadiatorName> {
        let is_edited = |room: &&RadiatorName| {
            let old_comfort = self.spec().and_then(|old| old.radiators.get(*room)?.comfort.as_ref());
            let new_comfort = new.radiators.get(*room).and_then(|radiator| radiator.comfort.as_ref());
            new_comfort.is_some() && old_comfort != new_comfort
        };
        self.overrides.targets_c.keys().filter(is_edited).cloned().collect()
    }

    fn declare_services(&mut self, at: UnixMs, spec: &HomeSpec) {
        for name in spec.services.keys() {
            let retired = &mut self.retired_epochs;
            self.services.entry(name.clone()).or_insert_with(|| Service {
                epoch: retired.remove(name).unwrap_or(0),
                active: None,
                phase: Phase::Run,
                since_ms: at,
                requested_move: None,
                moved_ms: Vec::new(),
                avoid: BTreeMap::new(),
                moving: None,
            });
        }

        // A service that has left the file is stopped first.
        for (name, service) in &mut self.services {
            if !spec.services.contains_key(name) && service.active.is_some() {
                service.phase = Phase::Stop { next: None };
            }
        }

        // Once no radiator runs it, its epoch is kept, in case it returns.
        let stays = |name: &ServiceName, s: &Service| spec.services.contains_key(name) || s.active.is_some();
        for (name, service) in self.services.iter().filter(|(n, s)| !stays(n, s)) {
            self.retired_epochs.insert(name.clone(), service.epoch);
        }
        self.services.retain(|name, s| stays(name, s));
        self.keep_open_restores(|name| spec.services.contains_key(name));
    }

    /// Maps the old name to the new name for each service that `spec` renames. A service is renamed if it has left the
    /// file, and all its volumes now belong to one service that is new in it.
    pub fn renamed(&self, spec: &HomeSpec) -> BTreeMap<ServiceName, ServiceName> {
        let mut heirs: BTreeMap<&ServiceName, BTreeSet<&ServiceName>> = BTreeMap::new();
        for (name, volume) in &self.volumes {
            let before = self.service_of_volume(name).unwrap_or(&volume.service);
            if let Some(now) = declared_service_of(spec, name)
                && !spec.services.contains_key(before)
            {
                heirs.entry(before).or_default().insert(now);
            }
        }

        let is_new = |name: &ServiceName| !self.spec().is_some_and(|s| s.services.contains_key(name));
        let sole_heir = |(old, new): (&ServiceName, BTreeSet<&ServiceName>)| match new.first() {
            Some(&heir) if new.len() == 1 && is_new(heir) => Some((old.clone(), heir.clone())),
            _ => None,
        };
        heirs.into_iter().filter_map(sole_heir).collect()
    }

    fn repeat_changed_jobs(&mut self, spec: &HomeSpec) {
        let Some(before) = &self.declared else { return };
        self.completed_services.retain(|name| {
            let both = before.spec.services.get(name).zip(spec.services.get(name));
            both.is_some_and(|(was, now)| was.is_same_job_as(now))
        });
    }

    /// Keeps a service that a person has stopped from starting merely because it is renamed.
    fn rename_stopped(&mut self, spec: &HomeSpec) {
        for (old, new) in self.renamed(spec) {
            if self.overrides.stopped.contains(&old) && !self.services.contains_key(&new) {
                self.overrides.stopped.insert(new);
            }
        }
    }

    /// Lets a renamed mail service keep its accounts, because they belong to the mailboxes.
    fn rename_accounts(&mut self, spec: &HomeSpec) {
        for (old, new) in self.renamed(spec) {
            // Any other service has no use for accounts. They stay under the old name, in case that service returns.
            if !matches!(spec.services[&new].recipe, Some(RecipeSpec::Mail(_))) {
                continue;
            }

            if let Some(records) = self.mail.remove(&old) {
                self.mail.entry(new.clone()).or_insert(records);
            }
            let Some(accounts) = self.mail_accounts.remove(&old) else { continue };
            let known = self.mail_accounts.entry(new).or_default();
            for (name, account) in accounts {
                known.entry(name).or_insert(account);
            }
        }
    }

    /// Returns a refusal for each volume that `spec` gives to another service during a restore. A restore goes by the
    /// service's name, at home and in the friends' vaults, so a volume stays with its service until it is done.
    pub fn interrupted_restores(&self, spec: &HomeSpec) -> Vec<DeclarationRefusal> {
        let refusal_for = |(name, volume): (&VolumeName, &Volume)| {
            let service = &volume.service;
            // A restore that has changed nothing yet is given up with its service.
            let restore = self.restores.get(service)?;
            if restore.stage == (RestoreStage::Filling { held: false }) && restore.undecided.is_none() {
                return None;
            }

            let other = declared_service_of(spec, name).filter(|user| *user != service)?;
            let volume = name.clone();
            let from = service.clone();
            let to = other.clone();
            Some(match restore.stage {
                RestoreStage::Swapped => DeclarationRefusal::RestoreUndecided { volume, from, to },
                _ => DeclarationRefusal::BeingRestored { volume, from, to },
            })
        };

        self.volumes.iter().filter_map(refusal_for).collect()
    }

    /// Returns a refusal for each service that would get volumes of several others while no radiator has all of them in
    /// sync. Further replicas are made only of attached volumes, so such a service could never start.
    pub fn services_without_complete_radiator(&self, spec: &HomeSpec) -> Vec<DeclarationRefusal> {
        let scattered = |(service, declared): (&ServiceName, &ServiceSpec)| {
            let known = declared.volumes.iter().filter_map(|m| self.volumes.get_key_value(&m.volume));
            let volumes: Vec<(&VolumeName, &Volume)> = known.filter(|(_, v)| v.epoch > 0).collect();
            let former_services =
                volumes.iter().map(|(name, v)| self.service_of_volume(name).unwrap_or(&v.service));
            if former_services.collect::<BTreeSet<_>>().len() < 2 {
                return None;
            }

            let in_sync_with_all =
                volumes.iter().map(|(_, v)| v.in_sync.clone()).reduce(|all, set| &all & &set)?;
            let with_holders = |&(name, volume): &(&VolumeName, &Volume)| {
                (name.clone(), volume.in_sync.iter().map(|node| self.name_of(*node)).collect())
            };
            in_sync_with_all.is_empty().then(|| DeclarationRefusal::Scattered {
                service: service.clone(),
                volumes: volumes.iter().map(with_holders).collect(),
            })
        };

        spec.services.iter().filter_map(scattered).collect()
    }

    /// Gives each volume that nobody has attached to the service that home.yaml gives it to. Also ends the restores of
    /// services that are gone and have no data.
    ///
    /// This runs after every command, because many commands can detach a volume.
    pub(crate) fn reassign_volumes(&mut self) {
        let Some(declared) = &self.declared else { return };
        let mut receivers = BTreeSet::new();
        for (user, service) in &declared.spec.services {
            for name in service.volumes.iter().map(|mount| &mount.volume) {
                let detached = self.volumes.get_mut(name).filter(|v| v.active.is_none());
                let Some(volume) = detached.filter(|v| v.service != *user) else { continue };
                volume.service.clone_from(user);
                receivers.insert(user.clone());
            }
        }

        // New replicas are made where the service has its other volumes.
        let images = self.drop_empty_replicas(|volume| receivers.contains(&volume.service));
        self.removed_images.extend(images);

        let services = &self.services;
        let volumes = &self.volumes;
        self.restores.retain(|name, _| {
            services.contains_key(name) || volumes.values().any(|volume| volume.service == *name)
        });
    }

    pub(super) fn declare_volumes(&mut self, spec: &HomeSpec) {
        for (name, wanted) in &spec.volumes {
            let Some(owner) = declared_service_of(spec, name) else { continue };
            let port = self.free_volume_port();
            let volume = self.volumes.entry(name.clone()).or_insert_with(|| Volume {
                service: owner.clone(),
                size_bytes: wanted.size_bytes,
                driver: wanted.driver.clone(),
                replicas_wanted: wanted.replicas,
                durability: wanted.durability,
                on_degraded: wanted.on_degraded,
                port,
                epoch: 0,
                active: None,
                replicas: BTreeMap::new(),
                in_sync: BTreeSet::new(),
                set_version: 0,
                passed_over: BTreeMap::new(),
                settled: BTreeMap::new(),
            });

            volume.size_bytes = wanted.size_bytes;
            volume.replicas_wanted = wanted.replicas;
            volume.durability = wanted.durability;
            volume.on_degraded = wanted.on_degraded;
        }
    }

    fn forget_unused_contexts(&mut self, spec: &HomeSpec) {
        let used: BTreeSet<String> = spec
            .context_hashes()
            .into_iter()
            .chain(self.former_context_hashes())
            .map(|(_, hash)| hash)
            .collect();
        self.contexts.retain(|hash, _| used.contains(hash));
    }

    fn free_volume_port(&self) -> u16 {
        let taken: BTreeSet<u16> = self.volumes.values().map(|v| v.port).collect();
        (VOLUME_PORT_FIRST..).find(|port| !taken.contains(port)).unwrap_or(VOLUME_PORT_FIRST)
    }

    pub(super) fn set_stopped(&mut self, at: UnixMs, service: &ServiceName, stopped: bool) -> Applied {
        if !self.spec().is_some_and(|spec| spec.services.contains_key(service)) {
            return refuse(self.unknown_service(service));
        }

        if stopped {
            self.overrides.holds.retain(|_, hold| hold.app != *service);
        }
        self.overrides.stopped_parts.remove(service);
        let changed = if stopped {
            self.overrides.stopped.insert(service.clone())
        } else {
            self.overrides.stopped.remove(service)
        };
        if changed {
            self.record(at, ServiceEvent::Switched { service: service.clone(), part: None, stopped });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn set_secret(&mut self, name: &str, sealed: Option<&Sealed>) -> Applied {
        if name.is_empty() || name.len() > 200 {
            return refuse(DeclarationRefusal::BadSecretName);
        }
        if [crate::friends::KIT_SECRET, crate::friends::OLD_KIT_SECRET].contains(&name) {
            return refuse(DeclarationRefusal::KitSecret);
        }
        if crate::spec::is_declarations_secret(name) {
            return refuse(DeclarationRefusal::SealedByApply);
        }
        if sealed.is_some() && self.dkim_secrets().iter().any(|own| own == name) {
            return refuse(DeclarationRefusal::DkimSecret { name: name.to_owned() });
        }
        if sealed.is_none() && self.is_tie_password(name) {
            return refuse(DeclarationRefusal::TieBreakerSecret { name: name.to_owned() });
        }

        match sealed {
            Some(sealed) if sealed.key != self.keys.sealed_under => {
                return refuse(DeclarationRefusal::HomeKeyChanged);
            }
            Some(sealed) => {
                self.secrets.insert(name.to_string(), sealed.clone());
            }
            None => {
                if self.secrets.remove(name).is_none() {
                    return refuse(DeclarationRefusal::UnknownSecret { name: name.to_owned() });
                }
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn set_mail_account(
        &mut self,
        service: &ServiceName,
        account: &str,
        value: Option<&MailAccount>,
        reopen: bool,
    ) -> Applied {
        let Some(spec) = self.spec().and_then(|s| s.services.get(service)) else {
            return refuse(self.unknown_service(service));
        };
        let Some(RecipeSpec::Mail(mail)) = &spec.recipe else {
            return refuse(DeclarationRefusal::NotMail { service: service.clone() });
        };

        let is_change = value.is_some() && self.is_made_mail_account(service, account);
        if mail.accounts.contains_key(account) && !is_change {
            return refuse(DeclarationRefusal::DeclaredAccount { account: account.to_owned() });
        }
        if value.is_some() && !reopen && self.is_removed_mail_account(service, account) {
            return refuse(DeclarationRefusal::RemovedAccount { account: account.to_owned() });
        }

        let accounts = self.mail_accounts.entry(service.clone()).or_default();
        match value {
            Some(value) => {
                accounts.insert(account.to_string(), value.clone());
            }
            None => {
                if accounts.remove(account).is_none() {
                    return refuse(DeclarationRefusal::UnknownAccount {
                        service: service.clone(),
                        account: account.to_owned(),
                    });
                }
                self.mail.entry(service.clone()).or_default().people.removed.insert(account.to_owned());
            }
        }
        self.forget_removed_mail_accounts();
        Ok(Outcome::Done)
    }
}

fn refuse_first(refusals: impl IntoIterator<Item = impl Into<Refusal>>) -> Result<(), Refusal> {
    match refusals.into_iter().next() {
        Some(refusal) => refuse(refusal),
        None => Ok(()),
    }
}

fn applied_event(revision: u64, before: Option<&HomeSpec>, after: &HomeSpec) -> MemberEvent {
    let none = BTreeMap::new();
    let before = before.map_or(&none, |home| &home.services);
    let after = &after.services;
    let differs = |name: &&ServiceName| before.get(*name).is_some_and(|was| Some(was) != after.get(*name));
    MemberEvent::Applied {
        revision,
        added: after.keys().filter(|name| !before.contains_key(*name)).cloned().collect(),
        changed: after.keys().filter(differs).cloned().collect(),
        removed: before.keys().filter(|name| !after.contains_key(*name)).cloned().collect(),
    }
}
