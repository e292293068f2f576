//! Replacing the recovery kit. Each friend accepts the old kit until its person has confirmed the new one. In the other
//! direction a friend's new kit is only a claim until a person here has asked.

use super::friends::unknown_friend;
use super::{Applied, advise, invalid, stale};
use crate::backup::Subject;
use crate::command::Outcome;
use crate::friends::{
    KIT_CLAIMS_MAX, KIT_SECRET, KitAcceptance, KitChange, KitClaim, KitRecord, OLD_KIT_SECRET, PublicKey,
};
use crate::name::{HomeName, UnixMs};
use crate::state::{Sealed, State, Weight};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Whether a friend still accepts only the old kit.
    pub fn accepts_only_old_kit(&self, friend: &HomeName) -> bool {
        self.kit_change.as_ref().is_some_and(|change| change.waiting.contains_key(friend))
    }

    /// The spread backups that may open only with the old kit.
    pub fn closed_to_new_kit(&self) -> impl Iterator<Item = &Subject> {
        self.backups.keys().filter(|subject| {
            let is_closed = |change: &KitChange| !change.opens.contains(self.backup_folder(subject));
            self.recorded_spread(subject).is_some() && self.kit_change.as_ref().is_some_and(is_closed)
        })
    }

    pub(super) fn replace_kit(
        &mut self,
        at: UnixMs,
        was: PublicKey,
        record: &KitRecord,
        sealed: &Sealed,
        before: &Sealed,
        waiting: &BTreeMap<HomeName, [String; 4]>,
    ) -> Applied {
        let Some(kit) = &self.kit else {
            return advise(
                "there is no recovery kit to replace yet",
                ": ",
                "`thermidor kit print` creates one",
            );
        };
        if self.superseded_by().is_some() {
            return invalid("this home was recovered elsewhere: replace the kit there");
        }
        if let Some(change) = &self.kit_change {
            if let Some(subject) = self.closed_to_new_kit().next().filter(|_| change.waiting.is_empty()) {
                return advise(
                    format!(
                        "the kit was replaced already, and does not open the spread backup of {subject} yet"
                    ),
                    ": ",
                    "`thermidor backup ls` shows which of its friends don't answer",
                );
            }
            let who = names(&change.waiting);
            return advise(
                format!("the kit was replaced already, and {who} must confirm that first"),
                ": ",
                "see `thermidor kit show`",
            );
        }
        if kit.key != was {
            return stale("the home has another kit by now");
        }
        if record.key == was {
            return invalid("the home has this kit already");
        }
        if [sealed, before].iter().any(|sealed| sealed.key != self.keys.sealed_under) {
            return stale("the home key has been changed meanwhile");
        }
        if !waiting.keys().eq(self.friends.keys()) {
            return stale("a friend was added or removed meanwhile");
        }
        let before_record = kit.clone();
        self.kit = Some(record.clone());
        self.secrets.insert(KIT_SECRET.into(), sealed.clone());
        let mut text =
            "the recovery kit was replaced: print the new one with `thermidor kit print`".to_string();
        let places = Vec::from_iter(self.backup_places().map(|(name, _)| (name.clone(), Default::default())));
        let until = if places.is_empty() { "its person has confirmed" } else { "each has got" };
        let waiting = BTreeMap::from_iter(waiting.clone().into_iter().chain(places));
        if waiting.is_empty() {
            text += "; the old paper no longer opens anything";
        } else {
            let waits = |words: &[String; 4]| KitAcceptance { words: words.clone(), announced_ms: None };
            let waiting = waiting.iter().map(|(home, words)| (home.clone(), waits(words))).collect();
            text += &format!(
                "; the old paper still opens the backups at {}, until {until} the new kit: see `thermidor kit show`",
                names(&waiting)
            );
            self.secrets.insert(OLD_KIT_SECRET.into(), before.clone());
            self.kit_change =
                Some(KitChange { begun_ms: at, before: before_record, waiting, opens: BTreeSet::new() });
        }
        self.record_event(at, Weight::Mail, "kit", text);
        Ok(Outcome::Done)
    }

    pub(super) fn friend_received_kit_notice(
        &mut self,
        at: UnixMs,
        friend: &HomeName,
        key: PublicKey,
    ) -> Applied {
        let now = self.kit.as_ref().map(|kit| kit.key);
        let waits = self.kit_change.as_mut().and_then(|change| change.waiting.get_mut(friend));
        let Some(waits) = waits.filter(|_| now == Some(key)) else {
            return stale(format!("{friend} has not been asked to confirm this kit"));
        };
        waits.announced_ms.get_or_insert(at);
        Ok(Outcome::Done)
    }

    pub(super) fn friend_accepted_kit(&mut self, at: UnixMs, friend: &HomeName, key: PublicKey) -> Applied {
        if !self.accepts_only_old_kit(friend) || self.kit.as_ref().map(|kit| kit.key) != Some(key) {
            return stale(format!("{friend} has not been asked to confirm this kit"));
        }
        let text = match self.is_place(friend) {
            true => format!("the new recovery kit opens the backups at {friend}"),
            false => {
                format!("{friend} has confirmed the new recovery kit and refuses the old one from now on")
            }
        };
        self.record_event(at, Weight::Mail, &format!("kit/{friend}"), text);
        self.finish_kit_change_for(at, friend);
        Ok(Outcome::Done)
    }

    pub(super) fn kit_opens_spread(&mut self, at: UnixMs, folder: &str, key: PublicKey) -> Applied {
        let now = self.kit.as_ref().map(|kit| kit.key);
        let Some(change) = self.kit_change.as_mut().filter(|_| now == Some(key)) else {
            return stale("this kit is not replacing another one");
        };
        change.opens.insert(folder.into());
        self.drop_unused_old_kit(at);
        Ok(Outcome::Done)
    }

    /// A friend has confirmed the new kit or was removed.
    pub(super) fn finish_kit_change_for(&mut self, at: UnixMs, friend: &HomeName) {
        let Some(change) = &mut self.kit_change else { return };
        let was_last = change.waiting.remove(friend).is_some() && change.waiting.is_empty();
        let closed: Vec<String> = self.closed_to_new_kit().map(ToString::to_string).collect();
        if was_last && !closed.is_empty() {
            let text = format!(
                "keep the old recovery kit's paper: the new kit does not open the spread backup of {} yet. It will once \
                 enough of its friends answer, and then another mail says so",
                closed.join(", ")
            );
            self.record_event(at, Weight::Mail, "kit/spread", text);
        }
        self.drop_unused_old_kit(at);
    }

    /// Deletes the old kit once no friend and no spread backup needs it.
    pub(super) fn drop_unused_old_kit(&mut self, at: UnixMs) {
        let Some(change) = &self.kit_change else { return };
        if change.waiting.is_empty() && self.closed_to_new_kit().next().is_none() {
            self.kit_change = None;
            self.secrets.remove(OLD_KIT_SECRET);
            let text = match self.backup_places().next() {
                None => "no friend accepts the old recovery kit now: its paper opens nothing, destroy it",
                Some(_) => {
                    "the home no longer uses the old recovery kit: destroy its paper once `thermidor backup run` has succeeded, \
                     unless you keep backups that `thermidor backup ls` does not list"
                }
            };
            self.record_event(at, Weight::Mail, "kit", text.into());
        }
    }

    /// A friend reports a new kit. That is recorded, and accepted only when a person has asked. Different reports are
    /// kept side by side.
    pub(super) fn record_friend_kit(&mut self, at: UnixMs, home: &HomeName, claim: &KitClaim) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        let is_same = |known: &KitClaim| known.key == claim.key && known.transport == claim.transport;
        if friend.identity.key == claim.key || friend.kit_claims.iter().any(is_same) {
            return Ok(Outcome::Done);
        }
        if friend.kit_claims.len() >= KIT_CLAIMS_MAX {
            return advise(
                format!("{home} has reported more than {KIT_CLAIMS_MAX} new recovery kits"),
                ": ",
                format!("ask its person, then run `thermidor friend rm {home}` in both homes and pair again"),
            );
        }
        let others = friend.kit_claims.len();
        friend.kit_claims.push(KitClaim { heard_ms: at, ..claim.clone() });
        let words = claim.words.join(" ");
        let text = if others == 0 {
            format!(
                "{home} reports that its recovery kit was replaced. Its person must see these words: {words}. Ask, but not by \
                 mail, then run `thermidor friend confirm {home}`; until then nothing changes"
            )
        } else {
            format!(
                "{home} reports again that its recovery kit was replaced, but with other words ({words}): \
                 one of the two reports is from somebody who found the old paper. Ask its person which words they see, but not by \
                 mail, then run `thermidor friend confirm {home}`; until then nothing changes"
            )
        };
        self.record_event(at, Weight::Mail, &format!("friend/{home}/kit/{others}"), text);
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_kit(&mut self, at: UnixMs, home: &HomeName, words: &[String; 4]) -> Applied {
        let Some(friend) = self.friends.get(home) else { return unknown_friend(home) };
        let meant: Vec<&KitClaim> = friend.kit_claims.iter().filter(|claim| claim.words == *words).collect();
        let claim = match meant[..] {
            [] => return stale(format!("{home} has reported no kit with those words")),
            [claim] => claim.clone(),
            [..] => {
                return advise(
                    format!("{home} has reported two kits with the same words, so one of them is forged"),
                    ": ",
                    format!("run `thermidor friend rm {home}` in both homes and pair again"),
                );
            }
        };
        let twin = self.friends.iter().find(|(name, friend)| {
            *name != home
                && (friend.identity.key == claim.key || friend.identity.transport == claim.transport)
        });
        if let Some((name, _)) = twin {
            return advise(
                format!("{home} shows the key of {name}"),
                ": ",
                format!("run `thermidor friend rm {name}` first"),
            );
        }
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        friend.identity.key = claim.key;
        friend.identity.transport = claim.transport;
        friend.kit_claims.clear();
        let text = format!("the new recovery kit of {home} is accepted from now on, and the old one refused");
        self.record_event(at, Weight::Mail, &format!("friend/{home}"), text);
        Ok(Outcome::Done)
    }
}

fn names(waiting: &BTreeMap<HomeName, KitAcceptance>) -> String {
    waiting.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
