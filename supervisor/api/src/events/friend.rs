//! The sentences for events about friends and the recovery kit.

use super::Wording;
use std::fmt::Display;
use thermidor_model::event::{FriendEvent, PairingFailure};
use thermidor_model::name::HomeName;

pub(super) fn wording(event: &FriendEvent) -> Wording {
    match event {
        FriendEvent::Paired { friend, words } => Wording::new(format!("{friend} was paired")).advise(format!(
            "run `thermidor friend confirm {friend}` once its person sees the same words: {}",
            words.join(" ")
        )),
        FriendEvent::PairingFailed { reason, .. } => pairing_failed(reason),
        FriendEvent::Confirmed { friend } => Wording::new(format!("{friend} is a friend now")),
        FriendEvent::Removed { friend } => Wording::new(format!("{friend} is no longer a friend")),
        FriendEvent::DataDeleted { friend } => {
            Wording::new(format!("the backups that {friend} kept here are being deleted, as requested"))
        }
        FriendEvent::GatewayOffered { offer, .. } => {
            Wording::new(format!("the gateway {} now passes on {}", offer.via, offer.passage))
        }
        FriendEvent::RecoveryClaimed { friend, .. } => Wording::new(format!(
            "{friend} reports that it was recovered or rescued: it can read its backups here, but not write"
        ))
        .advise(format!("ask its person, but not by mail, then run `thermidor friend confirm {friend}`")),
        FriendEvent::RecoveryConfirmed { friend } => {
            Wording::new(format!("the recovery of {friend} is confirmed, so it can write backups here again"))
        }
        FriendEvent::KitClaimed { friend, words, is_rival } => kit_claimed(friend, &words.join(" "), *is_rival),
        FriendEvent::KitClaimConfirmed { friend } => {
            Wording::new(format!("the new recovery kit of {friend} is accepted from now on, and the old one refused"))
        }
        FriendEvent::KitChanged => Wording::new("the recovery kit was changed: earlier printouts are invalid")
            .advise("pair with each friend again"),
        FriendEvent::KitReplaced { waiting, has_places } => kit_replaced(waiting, *has_places),
        FriendEvent::FriendAcceptedKit { friend } => {
            Wording::new(format!("{friend} has confirmed the new recovery kit and refuses the old one from now on"))
        }
        FriendEvent::PlaceAcceptedKit { place } => Wording::new(format!("the new recovery kit opens the backups at {place}")),
        FriendEvent::PlaceRemovedWithOldKit { place } => Wording::new(format!(
            "{place} was removed before it got the new recovery kit: only the old paper opens the backups there"
        )),
        FriendEvent::OldKitStillNeeded { subjects } => Wording::new(format!(
            "keep the old recovery kit's paper: the new kit does not open the spread backup of {} yet. It will once \
             enough of its friends answer, and then another message says so",
            joined(subjects)
        )),
        FriendEvent::OldKitDropped { has_places: false } => {
            Wording::new("no friend accepts the old recovery kit now: its paper opens nothing, so destroy it")
        }
        FriendEvent::OldKitDropped { has_places: true } => Wording::new("the home no longer uses the old recovery kit").advise(
            "destroy its paper once `thermidor backup run` has succeeded, unless you keep backups that `thermidor backup \
             ls` does not list",
        ),
        FriendEvent::TieBroken { winner, other } => {
            Wording::new(format!("{winner} has lost contact with {other}, and goes on alone with the tie-breaker's vote"))
        }
    }
}

fn pairing_failed(failure: &PairingFailure) -> Wording {
    match failure {
        PairingFailure::WrongCode => Wording::new(
            "somebody tried a wrong code, so the code is no longer valid. Anybody who reaches the vault can do that",
        )
        .advise("`thermidor friend invite` prints a new one"),
        PairingFailure::RefusedThere => Wording::new(
            "a pairing failed: the other home can't have a friend under these names, for example because it has one of \
             this home's name: its admin sees why",
        )
        .advise("pair again, with `--as NAME` after `thermidor friend invite` or `accept` there"),
        PairingFailure::RefusedHere(refusal) => {
            let problem = refusal.problem();
            Wording { text: format!("a pairing failed: {}", problem.text), advice: problem.hint }
        }
    }
}

fn kit_claimed(friend: &HomeName, words: &str, is_rival: bool) -> Wording {
    let confirm =
        format!("but not by mail, then run `thermidor friend confirm {friend}`; until then nothing changes");
    if is_rival {
        let text = format!(
            "{friend} reports again that its recovery kit was replaced, but with other words ({words}): one of the two \
             reports is from somebody who found the old paper"
        );
        return Wording::new(text).advise(format!("ask its person which words they see, {confirm}"));
    }

    Wording::new(format!(
        "{friend} reports that its recovery kit was replaced. Its person must see these words: {words}"
    ))
    .advise(format!("ask, {confirm}"))
}

fn kit_replaced(waiting: &[HomeName], has_places: bool) -> Wording {
    let print = "print the new one with `thermidor kit print`";
    if waiting.is_empty() {
        return Wording::new("the recovery kit was replaced: the old paper no longer opens anything")
            .advise(print);
    }

    let until = if has_places { "each has got" } else { "its person has confirmed" };
    let text = format!(
        "the recovery kit was replaced: the old paper still opens the backups at {}, until {until} the new kit",
        joined(waiting)
    );
    Wording::new(text).advise(format!("{print}, and see `thermidor kit show`"))
}

fn joined(names: &[impl Display]) -> String {
    Vec::from_iter(names.iter().map(ToString::to_string)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_has_its_sentence() {
        let alpes = || "alpes".parse::<HomeName>().unwrap();
        let words = ["a", "b", "c", "d"].map(String::from);
        for (event, sentence) in [
            (
                FriendEvent::Paired { friend: alpes(), words: words.clone() },
                "alpes was paired; run `thermidor friend confirm alpes` once its person sees the same words: a b c d",
            ),
            (
                FriendEvent::KitClaimed { friend: alpes(), words, is_rival: true },
                "alpes reports again that its recovery kit was replaced, but with other words (a b c d): one of the two \
                 reports is from somebody who found the old paper; ask its person which words they see, but not by mail, \
                 then run `thermidor friend confirm alpes`; until then nothing changes",
            ),
            (
                FriendEvent::KitReplaced { waiting: vec![alpes()], has_places: false },
                "the recovery kit was replaced: the old paper still opens the backups at alpes, until its person has \
                 confirmed the new kit; print the new one with `thermidor kit print`, and see `thermidor kit show`",
            ),
        ] {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains('`'));
        }
    }
}
