//! The only way to change the home's state. It is deterministic: the same log gives the same state, bit for bit. A
//! refused command changes nothing.

mod app_data;
mod app_hold;
mod auto_update;
mod backup_check;
mod backup_folders;
mod certificates;
mod declare;
mod declared_secrets;
mod energy;
mod events;
mod former_replicas;
mod friends;
mod heat_off;
mod home_assistant;
mod home_name;
mod host_folders;
mod idempotency;
mod image_versions;
mod inherited_versions;
mod key_rotation;
mod kit_rotation;
mod lease_extension;
mod mail;
mod mail_passwords;
mod members;
mod mode;
mod page;
mod placement;
mod replicas;
mod restore;
mod runs;
mod spread;
mod stopped_parts;
mod superseded;
mod targets;
mod tie_breaker;
mod unlisted_radiators;
mod unnamed_volume;
mod update;
mod upgrade;
mod volume_deletion;

pub use backup_check::Survivor;
pub use declare::{CONTEXT_MAX_BYTES, VOLUME_PORT_FIRST};

use crate::command::{Command, Outcome, Proposal, Refusal};
use crate::name::{NodeId, UnixMs};
use crate::state::State;

/// The result of a command's handler.
type Applied = Result<Outcome, Refusal>;

fn refuse<T>(refusal: impl Into<Refusal>) -> Result<T, Refusal> {
    Err(refusal.into())
}

fn no_member<T>(node: NodeId) -> Result<T, Refusal> {
    refuse(crate::refusal::UnknownName::Member(node))
}

impl State {
    /// Applies one proposal. A refused one leaves the state as it was.
    pub fn apply(&mut self, proposal: &Proposal) -> Outcome {
        let applied = self.dispatch_command(proposal.at_ms, &proposal.command);
        if applied.is_ok() {
            // Many commands can make these steps due, so they follow every command.
            self.reassign_volumes();
            self.raise_awaited_durabilities();
            self.end_overtaken_updates();
            self.review_ways_back();
            self.forget_unused_versions();
            self.forget_unused_host_folders();
        }
        applied.unwrap_or_else(Outcome::Refused)
    }

    /// Passes a command to its handler. Every handler checks first and changes afterwards, so that a refusal leaves the
    /// state as it was.
    fn dispatch_command(&mut self, at: UnixMs, command: &Command) -> Applied {
        if self.is_blocked(command)
            && let Some(refusal) = self.superseded_refusal()
        {
            return Err(refusal);
        }

        match command {
            Command::Found { home, radiator, address, authority_pem, timing } => {
                self.create_home(at, home, radiator, *address, authority_pem, *timing)
            }
            Command::Invite { token_hash, expires_ms } => self.invite(at, token_hash, *expires_ms),
            Command::Join { token_hash, name, address, role } => {
                self.join(at, token_hash, name, *address, *role)
            }
            Command::Leave { node } => self.leave(at, *node),
            Command::Readdress { node, address } => self.readdress(at, *node, *address),
            Command::PinKey { node, key } => self.pin_key(*node, key),
            Command::ChangeKeys { number_was, authority_pem, home_key_hash } => {
                self.change_keys(at, *number_was, authority_pem, home_key_hash)
            }
            Command::HoldsKeys { node, number } => self.record_key_holder(*node, *number),
            Command::Reseal { number, secrets_was, secrets } => {
                self.reseal(at, *number, secrets_was, secrets)
            }
            Command::RaiseGeneration { generation_was, remain } => {
                self.raise_generation(at, *generation_was, remain)
            }
            Command::Off { node, off } => self.turn_off(at, *node, *off),
            Command::On { node } => self.turn_on(at, *node),

            Command::Declare { revision_was, text, spec, keep_overrides, not_grown, sealed } => self
                .with_password_check(at, |state| {
                    state.with_declared_secrets(sealed, |state| {
                        state.declare(at, *revision_was, text, spec, *keep_overrides, not_grown)
                    })
                }),
            Command::SealDeclaration { declared, values } => self.seal_declaration(declared, values),
            Command::Target { radiator, celsius } => self.set_target(at, radiator, *celsius),
            Command::TargetUntil { radiator, celsius, until_ms } => {
                self.set_target_until(at, radiator, *celsius, *until_ms)
            }

            Command::ExtendLeases { number } => self.extend_leases(*number),
            Command::EndLeaseExtension { number } => self.end_lease_extension(*number),
            Command::OpenTieRound { preferred, other, nonce } => {
                self.open_tie_round(*preferred, *other, *nonce)
            }
            Command::CloseTieRound { number } => self.close_tie_round(*number),

            Command::EndTargets => self.end_targets(at),
            Command::SetMode { mode } => self.set_mode(at, *mode),
            Command::SetHeat { radiator, on } => self.set_heat(at, radiator, *on),
            Command::SetTimeZone { zone, moved } => self.set_time_zone(at, zone, moved),
            Command::NotifyOfHomeAssistant => self.notify_of_assistant(at),

            Command::SetStopped { service, stopped } => self.set_stopped(at, service, *stopped),
            Command::SetPartStopped { app, part, stopped } => self.set_part_stopped(at, app, part, *stopped),
            Command::RepeatJobs { app, jobs, due } => self.repeat_jobs(app, jobs, *due),
            Command::RecordRun { service, node, epoch } => self.record_run(service, *node, *epoch),
            Command::RecordCompletion { service, run } => self.record_completion(service, run),
            Command::AddUnnamedFolders { service, folders, size_min_bytes } => {
                self.add_unnamed_folders(at, service, folders, *size_min_bytes)
            }
            Command::HoldApp { id, hold } => self.hold_app(*id, hold),
            Command::ReleaseApp { id } => self.release_app(*id),

            Command::AgreeImageVersion { service, epoch, part, image } => {
                self.agree_image_version(service, *epoch, part, image)
            }
            Command::SetImageVersions { images } => self.set_image_versions(at, images),
            Command::Update { service, order } => self.update(at, service, order),
            Command::RecordUpgrade { node, release, error } => {
                self.record_upgrade(at, *node, release, error.as_deref())
            }

            Command::SetSecret { name, sealed } => self.with_password_check(at, |state| {
                let outcome = state.set_secret(name, sealed.as_ref())?;
                state.replace_made_mail_accounts(|_, settings, account| {
                    settings.accounts[account].password.0 == *name
                });
                Ok(outcome)
            }),
            Command::SetMailAccount { service, account, value, reopen } => self
                .with_password_check(at, |state| {
                    state.set_mail_account(service, account, value.as_ref(), *reopen)
                }),
            Command::Mail { service, change } => self.change_mail(at, service, change),
            Command::WebAutoUpdate { service, change } => self.change_web_auto_update(at, service, change),

            Command::RequestMove { service, to } => self.request_move(service, *to),
            Command::ForgetMoveRequest { service, to, hindrance } => {
                self.drop_move_request(at, service, *to, hindrance.as_ref())
            }
            Command::Activate { service, epoch_was, to, sets, cause, reason } => {
                self.activate(at, service, *epoch_was, *to, sets, *cause, reason)
            }
            Command::Stop { service, epoch_was, next, reason } => {
                self.stop(at, service, *epoch_was, *next, reason)
            }
            Command::Stopped { service, epoch_was, node } => self.stopped(at, service, *epoch_was, *node),
            Command::Avoid { service, epoch_was, node, until_ms } => {
                self.avoid(at, service, *epoch_was, *node, *until_ms)
            }
            Command::HoldAddress { epoch_was, to } => self.hold_address(*epoch_was, *to),

            Command::AddReplica { volume, set_was, node, id } => {
                self.add_replica(volume, *set_was, *node, *id)
            }
            Command::RemoveReplica { volume, set_was, node } => {
                self.remove_replica(at, volume, *set_was, *node)
            }
            Command::JoinSet { volume, epoch, set_was, node, id } => {
                self.join_set(at, volume, *epoch, *set_was, *node, *id)
            }
            Command::DropFromSet { volume, epoch, set_was, node, passed_over_at } => {
                self.drop_from_set(at, volume, *epoch, *set_was, *node, *passed_over_at)
            }
            Command::Promote { volume, epoch, set_was, node, positions } => {
                self.promote(at, volume, *epoch, *set_was, *node, positions)
            }
            Command::RemoveVolume { volume } => self.remove_volume(at, volume),
            Command::ImageRemoved { volume, node, id } => self.record_image_removal(at, volume, *node, *id),
            Command::DataArrived { app, epoch, contents } => self.data_arrived(at, app, *epoch, contents),
            Command::RecordHostFolder { app, path, was, now, accepted_on } => {
                self.record_host_folder(at, app, path, (was.as_ref(), now), *accepted_on)
            }

            Command::Restore { service, order } => self.restore(at, service, order),
            Command::Record { fact } => {
                self.record(at, (**fact).clone());
                Ok(Outcome::Done)
            }
            Command::Review { review } => self.apply_review(at, review),
            Command::Delivered { numbers } => {
                self.outbox.retain(|event| !numbers.contains(&event.number));
                Ok(Outcome::Done)
            }
            Command::Page { change } => self.change_page(at, change),
            Command::Put { .. } => Ok(Outcome::Done),

            Command::InviteFriend { invitation } => self.invite_friend(at, invitation),
            Command::BurnPairing { id } => self.use_up_pairing_code(at, *id),
            Command::MeetFriend { home, identity, words } => self.meet_friend(at, home, identity, words),
            Command::ConfirmFriend { home, words } => self.confirm_friend(at, home, words),
            Command::RemoveFriend { home, delete_data } => self.remove_friend(at, home, *delete_data),
            Command::ReaddressFriend { home, addresses } => self.readdress_friend(home, addresses),

            Command::ReplaceSecret { name, was, sealed } => self.replace_secret(name, was.as_ref(), sealed),
            Command::SetMailCertificate { host, issued_was_ms, certificate, sealed } => {
                self.set_mail_certificate(at, host, *issued_was_ms, certificate, sealed)
            }
            Command::RecordAcmeAccount { url } => {
                self.acme_account = Some(url.clone());
                Ok(Outcome::Done)
            }
            Command::RecordSiteRecords { name, own } => {
                match own {
                    Some(own) => self.site_records.insert(name.clone(), own.clone()),
                    None => self.site_records.remove(name),
                };
                Ok(Outcome::Done)
            }

            Command::RecordGatewayOffer { offer } => self.record_gateway_offer(at, offer),
            Command::RecordFriendGeneration { home, generation } => {
                self.record_friend_generation(at, home, *generation)
            }
            Command::ConfirmGeneration { home, generation } => self.confirm_generation(at, home, *generation),

            Command::SetKit { was, record, sealed } => self.set_kit(at, *was, record, sealed),
            Command::RecordKit { printed_ms, rehearsed_ms, split } => {
                self.record_kit_use(*printed_ms, *rehearsed_ms, *split)
            }
            Command::ReplaceKit { was, record, sealed, before, waiting } => {
                self.replace_kit(at, *was, record, sealed, before, waiting)
            }
            Command::AnnouncedKit { friend, key } => self.friend_received_kit_notice(at, friend, *key),
            Command::TookKit { friend, key } => self.friend_accepted_kit(at, friend, *key),
            Command::KitOpensSpread { folder, key } => self.kit_opens_spread(at, folder, *key),
            Command::RecordFriendKit { home, claim } => self.record_friend_kit(at, home, claim),
            Command::ConfirmKit { home, words } => self.confirm_kit(at, home, words),

            Command::RecordBackup { subject, friend, was, record } => {
                self.record_backup(at, subject, friend, was, record)
            }
            Command::KeepBackups { service, order } => {
                self.change_kept_backups(at, service, order);
                Ok(Outcome::Done)
            }

            Command::RecordEnergy { node, ledger } => self.record_energy(*node, ledger),
            Command::StandDown { generation, since_ms, from } => {
                self.stand_down(at, *generation, *since_ms, from)
            }
            Command::Once { number, command } => self.apply_once(at, *number, command),
            Command::Overrule { generation } => self.overrule(at, *generation),
        }
    }
}

#[cfg(test)]
mod friends_tests;
#[cfg(test)]
mod kit_rotation_tests;
#[cfg(test)]
mod tests;
