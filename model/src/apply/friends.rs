//! Friends: pairing, confirming and removing them; the recovery kit; the results of backups.

use super::tie_breaker::REMOVE_FIRST;
use super::{Applied, advise, invalid, stale};
use crate::backup::{BackupRecord, Subject};
use crate::command::Outcome;
use crate::friends::{
    ADDRESSES_MAX, Friend, FriendIdentity, KIT_SECRET, KitRecord, KitSplit, PairingInvitation,
};
use crate::gateway::{GatewayOffer, PORTS_MAX};
use crate::kept_backups::NamedBackup;
use crate::name::{HomeName, ServiceName, UnixMs};
use crate::state::{Sealed, State, Turn, Weight};

impl State {
    /// Why no friend can be given this name with `--as`, whoever it is.
    pub fn given_name_refusal(&self, name: &HomeName) -> Option<String> {
        (self.home.as_ref() == Some(name))
            .then(|| format!("{name} is this home's own name: `--as` takes a name for the other home"))
    }

    /// Why a home can't become a friend under the name `home`. A pairing asks before it ends, so that both homes learn
    /// of a refusal.
    pub fn friend_refusal(&self, home: &HomeName, identity: &FriendIdentity) -> Option<String> {
        if self.home.as_ref() == Some(home) {
            return Some(format!("both homes are called {home}: pair again, with `--as NAME` in both"));
        }
        if self.is_place(home) {
            return Some(format!(
                "a place for backups is called {home}: pair again, with `--as NAME` in that home"
            ));
        }
        if let Some(why) = self.spread_name_refusal(home) {
            return Some(why);
        }
        if identity.addresses.len() > ADDRESSES_MAX {
            return Some(format!("{home} reports more than {ADDRESSES_MAX} addresses"));
        }
        let twin = self.friends.iter().find(|(name, friend)| {
            *name != home
                && (friend.identity.key == identity.key || friend.identity.transport == identity.transport)
        });
        if let Some((name, _)) = twin {
            return Some(format!(
                "{home} shows the key of {name}: pair again with `--as {name}`, or run `thermidor friend rm {name}` \
                 first"
            ));
        }
        let known = &self.friends.get(home).filter(|known| known.is_confirmed())?.identity;
        if known.key != identity.key || known.transport != identity.transport {
            return Some(format!(
                "{home} is a friend already, with another key. If this is a second home of that name, pair again and \
                 give it another one here with `--as NAME`; only if it is the same one with another kit, run \
                 `thermidor friend rm {home}`"
            ));
        }
        // The backups of both homes are stored and encrypted under the names that they had for each other.
        let before = self.name_at(home).filter(|_| known.calls_us != identity.calls_us)?;
        Some(format!(
            "{home} knew this home as {before}, and the backups depend on that name: pair again, with `--as {before}` \
             in the other home"
        ))
    }

    pub(super) fn invite_friend(&mut self, at: UnixMs, invitation: &PairingInvitation) -> Applied {
        if invitation.expires_ms <= at {
            return invalid("the invitation has expired already");
        }
        if invitation.sealed.key != self.keys.sealed_under {
            return stale("the home key has been changed meanwhile: run `thermidor friend invite` again");
        }
        if let Some(why) = invitation.name.as_ref().and_then(|name| self.given_name_refusal(name)) {
            return invalid(why);
        }
        // Only one code is valid at a time, so this one replaces the last.
        self.pairing = Some(invitation.clone());
        Ok(Outcome::Done)
    }

    /// Uses the code up. Only the first guess is answered with `Done`, and only that one may be checked.
    pub(super) fn use_up_pairing_code(&mut self, at: UnixMs, id: u64) -> Applied {
        match &mut self.pairing {
            Some(open) if open.id == id && !open.burnt && open.expires_ms > at => {
                open.burnt = true;
                Ok(Outcome::Done)
            }
            _ => stale("the code was used or replaced, or is too old"),
        }
    }

    pub(super) fn meet_friend(
        &mut self,
        at: UnixMs,
        home: &HomeName,
        identity: &FriendIdentity,
        words: &[String; 4],
    ) -> Applied {
        if let Some(why) = self.friend_refusal(home, identity) {
            return invalid(why);
        }
        let (identity, words) = (identity.clone(), words.clone());
        let met = words.join(" ");
        let friend = Friend { identity, words, confirmed_ms: None, claims: None, kit_claims: Vec::new() };
        self.friends.insert(home.clone(), friend);
        self.record_event(
            at,
            Weight::Mail,
            &format!("friend/{home}"),
            format!(
                "{home} was paired: run `thermidor friend confirm {home}` once its person sees the same words: {met}"
            ),
        );
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_friend(&mut self, at: UnixMs, home: &HomeName, words: &[String; 4]) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if friend.words != *words {
            return stale(format!("{home} was paired again meanwhile, with other words"));
        }
        if friend.is_confirmed() {
            return Ok(Outcome::Done);
        }
        friend.confirmed_ms = Some(at);
        // Backups from an earlier friendship that the vault has not deleted yet are kept.
        self.parted.remove(home);
        self.record_event(at, Weight::Mail, &format!("friend/{home}"), format!("{home} is a friend now"));
        Ok(Outcome::Done)
    }

    /// `delete_data`: the vault also deletes the backups that the home kept here.
    pub(super) fn remove_friend(&mut self, at: UnixMs, home: &HomeName, delete_data: bool) -> Applied {
        if let Some(why) = self.removal_refusal(home).filter(|_| self.friends.contains_key(home)) {
            return invalid(why);
        }
        if self.is_tie_friend(home) {
            return advise(format!("{home} is the tie-breaker"), ": ", REMOVE_FIRST);
        }
        let was_friend = self.friends.remove(home).is_some();
        if delete_data && self.parted.insert(home.clone(), at).is_none() {
            let text = format!("the backups that {home} kept here are being deleted, as requested");
            self.record_event(at, Weight::Mail, &format!("parted/{home}"), text);
        }
        if !was_friend {
            return if delete_data { Ok(Outcome::Done) } else { unknown_friend(home) };
        }
        self.forget_backups_at(home);
        self.gateway_offer.take_if(|offer| offer.via == *home);
        self.record_event(
            at,
            Weight::Mail,
            &format!("friend/{home}"),
            format!("{home} is no longer a friend"),
        );
        self.finish_kit_change_for(at, home);
        Ok(Outcome::Done)
    }

    fn forget_backups_at(&mut self, name: &HomeName) {
        for records in self.backups.values_mut() {
            records.remove(name);
        }
        self.backups.retain(|_, records| !records.is_empty());
    }

    pub(super) fn forget_removed_places(&mut self, at: UnixMs, spec: &crate::spec::HomeSpec) {
        let names = Vec::from_iter(self.backup_places().map(|(name, _)| name.clone()));
        for name in names.iter().filter(|name| !spec.backup_places.contains_key(*name)) {
            self.forget_backups_at(name);
            if self.accepts_only_old_kit(name) {
                let text = format!(
                    "{name} was removed before it got the new recovery kit: only the old paper opens the backups there"
                );
                self.record_event(at, Weight::Mail, &format!("kit/{name}"), text);
            }
            self.finish_kit_change_for(at, name);
        }
    }

    pub(super) fn readdress_friend(&mut self, home: &HomeName, addresses: &[String]) -> Applied {
        if addresses.len() > ADDRESSES_MAX {
            return invalid(format!("{home} reports more than {ADDRESSES_MAX} addresses"));
        }
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        friend.identity.addresses = addresses.to_vec();
        Ok(Outcome::Done)
    }

    /// The gateway alone decides about its offer, so a change is told to the household.
    pub(super) fn record_gateway_offer(&mut self, at: UnixMs, offer: &GatewayOffer) -> Applied {
        let GatewayOffer { via, passage, .. } = offer;
        if passage.ports.len() > PORTS_MAX {
            return invalid(format!("the home can't record the offer of {via}"));
        }
        if !self.friends.contains_key(via) {
            return unknown_friend(via);
        }
        let before = self.gateway_offer.replace(offer.clone());
        if before.as_ref().is_none_or(|it| (&it.via, &it.passage) != (via, passage)) {
            let weight = if before.is_some_and(|it| it.via == *via) { Weight::Mail } else { Weight::Note };
            self.record_event(
                at,
                weight,
                &format!("gateway/{via}"),
                format!("the gateway {via} now passes on {passage}"),
            );
        }
        Ok(Outcome::Done)
    }

    /// A friend reports a higher generation. That is recorded once, and accepted only when a person has asked.
    pub(super) fn record_friend_generation(
        &mut self,
        at: UnixMs,
        home: &HomeName,
        generation: u64,
    ) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if generation <= friend.identity.generation || friend.claims.is_some_and(|known| known >= generation)
        {
            return Ok(Outcome::Done);
        }
        friend.claims = Some(generation);
        let text = format!(
            "{home} reports that it was recovered or rescued: it can read its backups here, but \
             not write. Ask its person, but not by mail, then run `thermidor friend confirm {home}`"
        );
        self.record_event(at, Weight::Mail, &format!("friend/{home}"), text);
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_generation(&mut self, at: UnixMs, home: &HomeName, generation: u64) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if friend.claims != Some(generation) {
            return stale(format!("{home} has not reported this recovery"));
        }
        friend.identity.generation = generation;
        friend.claims = None;
        let text = format!("the recovery of {home} is confirmed, so it can write backups here again");
        self.record_event(at, Weight::Mail, &format!("friend/{home}"), text);
        Ok(Outcome::Done)
    }

    /// `was` is the key of the kit that this one replaces: if another radiator has made a kit meanwhile, that one
    /// stays.
    pub(super) fn set_kit(
        &mut self,
        at: UnixMs,
        was: Option<crate::friends::PublicKey>,
        record: &KitRecord,
        sealed: &Sealed,
    ) -> Applied {
        if self.kit.as_ref().map(|kit| kit.key) != was {
            return stale("the home has another kit by now");
        }
        if self.kit_change.is_some() {
            return advise("a kit is being replaced", ": ", "see `thermidor kit show`");
        }
        if sealed.key != self.keys.sealed_under {
            return stale("the home key has been changed meanwhile");
        }
        let is_new = was != Some(record.key);
        if is_new && was.is_some() {
            let text =
                "the recovery kit was changed: earlier printouts are invalid; pair with each friend again";
            self.record_event(at, Weight::Mail, "kit", text.into());
        }
        self.kit = Some(record.clone());
        self.secrets.insert(KIT_SECRET.into(), sealed.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn note_kit(
        &mut self,
        printed_ms: Option<UnixMs>,
        rehearsed_ms: Option<UnixMs>,
        split: Option<KitSplit>,
    ) -> Applied {
        let Some(kit) = &mut self.kit else { return stale("the home has no kit") };
        kit.printed_ms = kit.printed_ms.max(printed_ms);
        kit.rehearsed_ms = kit.rehearsed_ms.max(rehearsed_ms);
        kit.split = [kit.split, split].into_iter().flatten().max_by_key(|split| split.at_ms);
        Ok(Outcome::Done)
    }

    pub(super) fn note_backup(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        friend: &HomeName,
        was: &BackupRecord,
        record: &BackupRecord,
    ) -> Applied {
        let is_spread = self.is_spread(friend);
        if !self.friends.contains_key(friend) && !is_spread && !self.is_place(friend) {
            return unknown_friend(friend);
        }
        let known = self.backups.get(subject).and_then(|records| records.get(friend));
        if known.cloned().unwrap_or_default() != *was {
            return stale(format!(
                "another radiator has reported the backup of {subject} to {friend} meanwhile"
            ));
        }
        // A person gets a mail about the first failure that needs one, and when it is over.
        let needs = |record: &BackupRecord| {
            record.failure.as_ref().filter(|f| f.passes == crate::backup::FailureEnds::ByAPerson).cloned()
        };
        // A place fails for all subjects at once, so they share one mail.
        let key = if self.is_place(friend) {
            format!("backup/{friend}")
        } else {
            format!("backup/{subject}/{friend}")
        };
        match (needs(was), needs(record)) {
            // Backups that were deleted have not begun to work.
            (Some(_), None) if record.made.is_none() => {}
            (None, Some(failure)) => {
                let text = format!("the backup of {subject} to {friend} fails: {}", failure.why);
                self.record_turn(at, Weight::Mail, &key, text, Some(Turn::Failure));
            }
            (Some(_), None) if record.failure.is_none() && !self.fails_for_others(friend, subject) => {
                let text = format!("the backup of {subject} to {friend} works again");
                self.record_turn(at, Weight::Mail, &key, text, Some(Turn::Recovery));
            }
            _ => {}
        }
        self.tell_about_holders(at, subject, was, record);
        // One key for all subjects, so that they share one mail.
        let key = format!("clock/{friend}");
        match (was.clock_ahead_ms, record.clock_warning(friend)) {
            (None, Some(warning)) => {
                self.record_event(at, Weight::Mail, &key, format!("{subject}: {warning}"))
            }
            (Some(_), None) => {
                let text =
                    format!("{subject}: old backups at {friend} are no longer kept because of a clock");
                self.record_event(at, Weight::Note, &key, text);
            }
            _ => {}
        }
        if let (Subject::Service(service), Some(made)) = (subject, record.made)
            && record.made != was.made
        {
            self.redate_loss(service, made);
            self.tell_of_shrinking(at, service, friend, was, record);
        }
        if record.made.is_some() && record.made != was.made {
            self.backup_days.note(subject, friend, at);
        }
        self.backups.entry(subject.clone()).or_default().insert(friend.clone(), record.clone());
        if let (Subject::Service(service), Some(_), None) = (subject, was.made, record.made) {
            self.forget_kept_backups_at(service, friend);
        }
        if is_spread {
            self.note_forgotten_spread(at, subject, was, record);
        }
        Ok(Outcome::Done)
    }

    fn tell_of_shrinking(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        friend: &HomeName,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        let Some((before, size)) = record.shrinking_since(was) else { return };
        let is_kept = record.order.is_some_and(|order| self.kept_between(service, was, order).is_some());
        let advice = match was.snapshot.as_ref().filter(|_| is_kept) {
            Some(id) => {
                let fuller = NamedBackup::new(friend.clone(), id).snapshot;
                format!(
                    "`thermidor restore {service} --snapshot {fuller}` restores the fuller one. It is kept until you \
                     run `thermidor backup release {service} {fuller}`"
                )
            }
            None => format!("`thermidor backup ls {service}` lists the backups to restore it from"),
        };
        let text = format!(
            "the new backup of {service} at {friend} contains far less ({size}) than the one before ({before}). If \
             nobody meant to delete that, {advice}"
        );
        self.record_event(at, Weight::Mail, &format!("shrunk/{service}"), text);
    }

    /// Whether that is a place, and another subject that is still backed up there needs a person.
    fn fails_for_others(&self, place: &HomeName, subject: &Subject) -> bool {
        let goes_there = |other: &Subject| {
            let Subject::Service(name) = other else { return true };
            let backup = self.spec().and_then(|spec| spec.services.get(name)?.backup.as_ref());
            backup.is_some_and(|backup| backup.to.contains(place))
        };
        let others = self.backups.iter().filter(|(other, _)| *other != subject && goes_there(other));
        let mut failures = others.filter_map(|(_, records)| records.get(place)?.failure.as_ref());
        self.is_place(place)
            && failures.any(|failure| failure.passes == crate::backup::FailureEnds::ByAPerson)
    }
}

pub(super) fn unknown_friend(home: &HomeName) -> Applied {
    advise(format!("there is no friend {home}"), ": ", "`thermidor friend ls` lists all friends")
}
