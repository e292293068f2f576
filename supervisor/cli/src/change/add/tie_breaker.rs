//! `thermidor add tie-breaker`: tests a backup place or a friend, declares it, and waits until it is armed.

use super::AddArgs;
use super::home_file::{HomeFile, unsafe_form, with_top_key};
use crate::change::apply;
use crate::console::outcome::{Progress, Wait, failed};
use crate::console::question::{answer, answer_or_default, ensure_confirmed};
use crate::every_day::checks::print_step;
use thermidor_api::format::listed;
use thermidor_api::states::ServiceState;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::problem::Severity;
use thermidor_model::spec::HomeSpec;
use thermidor_model::tie_breaker::TiePlace;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_yaml::{NewKey, with_tie_breaker};

const HOW_TO_GET_ONE: &str = "run `thermidor add backup` for a friend, a rest-server, a bucket, or an NFS or SMB share that \
                              both radiators have mounted. Then run this again";

/// A backup place or a friend of the home.
struct Offer {
    name: HomeName,
    place: TiePlace,
    /// What kind of place this is, or why it can't serve.
    remark: String,
    may_serve: bool,
}

pub fn add(paths: &Paths, args: &AddArgs) -> Result<(), CommandError> {
    let AddArgs { file, consent, .. } = args;
    let state: State = client::call(paths, request::State)?;
    let home_file = HomeFile::complete(paths, file, &state, consent)?;
    let (old, _) = apply::validate(file, &home_file.text)?;
    let offers = offers(&old, &state);
    let declared = old.tie_breaker.as_ref();
    let Offer { name, place, .. } =
        choose_offer(&offers, args.place.as_deref().or(declared.map(HomeName::as_str)))?;

    let is_new = declared != Some(name);
    // Quotes keep a name such as `2024` a text.
    let value = format!("\"{name}\"");
    let text = match declared {
        None => {
            let key = NewKey { key: "tie_breaker".into(), value, comment: "decides between two radiators" };
            with_top_key(file, &home_file.text, key)?
        }
        Some(_) => with_tie_breaker(&home_file.text, &value)
            .ok_or_else(|| unsafe_form(file, "change `tie_breaker:` with `thermidor edit`".into()))?,
    };

    let proposal = home_file.proposal(paths, &text, consent)?;
    proposal.show(&[]);
    if let Some(warning) = address_warning(&old) {
        eprintln!("warning: {warning}");
    }
    if consent.dry_run {
        return proposal.ensure_not_refused();
    }

    let has_changes = !proposal.difference.is_empty();
    if has_changes {
        proposal.ensure_not_refused()?;
        if is_new && !consent.yes {
            ensure_independent(name)?;
        }
        proposal.confirm(consent)?;
    }

    client::wait_for(paths, request::TestTieBreaker { place: place.clone(), password: None })?;
    print_step(&format!("{name} can break a tie"));
    if has_changes {
        home_file.declare(paths, proposal, &[])?;
    }
    Wait { no_wait: args.no_wait }.until(paths, "`thermidor status` shows when it is armed.", arming_progress)
}

fn address_warning(spec: &HomeSpec) -> Option<&'static str> {
    spec.address.is_none().then_some(
        "home.yaml has no `address:`, so clients still depend on the one radiator that they point at. Add a free address \
         of your network with `thermidor edit`, such as `address: 192.168.1.50/24`, and point your devices and the \
         router's port forwards to it.",
    )
}

fn offers(spec: &HomeSpec, state: &State) -> Vec<Offer> {
    let places = spec.backup_places.iter().map(|(name, place)| {
        let (remark, may_serve) = match place.address.kind() {
            PlaceKind::Rest { .. } => ("a rest-server", true),
            PlaceKind::S3 { .. } => ("a bucket", true),
            // Only the radiators know what is mounted there.
            PlaceKind::Folder(_) => {
                ("serves only if it is an NFS or SMB share: a USB disk fails with its radiator", true)
            }
            PlaceKind::Sftp { .. } => {
                ("can't serve: after a power cut, an SFTP server may have forgotten who has won", false)
            }
        };
        let place = TiePlace::Own { name: name.clone(), spec: place.clone().into() };
        Offer { name: name.clone(), place, remark: remark.to_owned(), may_serve }
    });

    let friends = state.friends.keys().map(|name| {
        let (remark, may_serve) = match state.no_backups_reason(name) {
            Some((reason, _)) => (format!("can't serve: {reason}"), false),
            None => ("a friend".to_owned(), true),
        };
        Offer { name: name.clone(), place: TiePlace::Friend(name.clone()), remark, may_serve }
    });

    places.chain(friends).collect()
}

/// The offer with the name that is given, or else the one that a person chooses.
fn choose_offer<'a>(offers: &'a [Offer], given: Option<&str>) -> Result<&'a Offer, CommandError> {
    if let Some(given) = given {
        let Some(offer) = offers.iter().find(|it| it.name.as_str() == given) else {
            let text = format!("this home has no backup place or friend `{given}`; nothing was changed");
            return Err(CommandError::new(text).with_hint(other_choices(offers)));
        };
        if !offer.may_serve {
            let text = format!("{given} {}; nothing was changed", offer.remark);
            return Err(CommandError::new(text).with_hint(other_choices(offers)));
        }
        return Ok(offer);
    }

    let width = offers.iter().map(|it| it.name.as_str().len()).max().unwrap_or_default();
    for offer in offers {
        eprintln!("  {:width$}  {}", offer.name.as_str(), offer.remark);
    }

    let usable: Vec<_> = offers.iter().filter(|offer| offer.may_serve).collect();
    let find_usable = |typed: &str| {
        let found = usable.iter().copied().find(|it| it.name.as_str() == typed);
        found.ok_or_else(|| format!("`{typed}` is none of those that can serve"))
    };

    match usable[..] {
        [] => Err(CommandError::new("this home has no place that can break a tie; nothing was changed")
            .with_hint(HOW_TO_GET_ONE)),
        [only] => {
            let question = format!("Which one breaks a tie (Enter for {})", only.name);
            answer_or_default("add", &question, "NAME", None, |typed| {
                if typed.is_empty() { Ok(only) } else { find_usable(typed) }
            })
        }
        _ => answer("add", "Which one breaks a tie", "NAME", None, find_usable)
            .map_err(|error| error.with_hint("name one of them: `thermidor add tie-breaker NAME`")),
    }
}

fn other_choices(offers: &[Offer]) -> String {
    let usable = Vec::from_iter(offers.iter().filter(|it| it.may_serve).map(|it| it.name.as_str()));
    if usable.is_empty() { HOW_TO_GET_ONE.to_owned() } else { format!("choose {}", usable.join(" or ")) }
}

/// Asks whether the place fails independently of the radiators, because no test can find that out.
fn ensure_independent(name: &HomeName) -> Result<(), CommandError> {
    eprintln!("If {name} fails together with a radiator, the home pauses until one of them is back.");
    ensure_confirmed(&format!("Is {name} on another plug and another host than each radiator?"), None)
}

fn arming_progress(home: &HomeStatus) -> Progress {
    let Some(tie) = &home.tie_breaker else {
        return Progress::Waiting("the tie-breaker is not declared yet".into());
    };
    let Some(reason) = &tie.reason else { return armed_progress(home, &tie.place) };
    match home.problems.iter().find(|it| it.code == ProblemCode::TieBreakerUnarmed) {
        _ if tie.arming || !home.quorum => Progress::Waiting(reason.clone()),
        Some(problem) => failed(problem),
        None => Progress::Done(format!("{} is the tie-breaker, and is not armed now: {reason}", tie.place)),
    }
}

/// The vote alone takes no service over, so this waits for images that a standby is still fetching or building.
fn armed_progress(home: &HomeStatus, place: &str) -> Progress {
    let is_preparing = |it: &&Problem| it.code == ProblemCode::NoStandby && it.severity == Severity::Notice;
    if let Some(problem) = home.problems.iter().find(is_preparing) {
        return Progress::Waiting(problem.text.clone());
    }

    let without_failover =
        home.services.iter().filter(|line| line.state == ServiceState::Runs && !line.can_fail_over);
    let without_failover = Vec::from_iter(without_failover.map(|line| line.name.as_str()));
    let mut text = format!("{place} is armed: if either radiator fails, the other takes over");
    if !without_failover.is_empty() {
        text += &format!(", except for {}. `thermidor explain` says why", listed(&without_failover));
    }
    Progress::Done(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::status::TieBreakerStatus;
    use thermidor_model::spec::BackupPlaceSpec;
    use thermidor_model::testing::serving_home;

    fn offers_of(places: &[(&str, &str)]) -> Vec<Offer> {
        let state = serving_home(2, 1);
        let mut spec = state.spec().unwrap().clone();
        for (name, address) in places {
            spec.backup_places.insert(name.parse().unwrap(), BackupPlaceSpec::at(address.parse().unwrap()));
        }
        offers(&spec, &state)
    }

    #[test]
    fn a_place_that_cannot_break_a_tie_is_refused_with_the_reason() {
        let offers = offers_of(&[
            ("nas", "sftp:me@nas.example:/a"),
            ("rest", "rest:https://nas.example/a"),
            ("usb", "/mnt/usb"),
        ]);
        let refusal = |name| choose_offer(&offers, Some(name)).err().map(|error| error.to_string());

        assert_eq!(refusal("rest"), None);
        assert!(refusal("nas").unwrap().contains("an SFTP server may have forgotten"));
        assert!(refusal("far").unwrap().contains("no backup place or friend `far`"));
        assert_eq!(
            choose_offer(&offers, Some("far")).err().unwrap().hint.as_deref(),
            Some("choose rest or usb")
        );
        assert!(offers[2].remark.contains("a USB disk fails with its radiator"));
    }

    #[test]
    fn a_home_without_a_place_for_a_tie_is_told_how_to_get_one() {
        for offers in [offers_of(&[]), offers_of(&[("nas", "sftp:me@nas.example:/a")])] {
            let hint = choose_offer(&offers, None).err().and_then(|error| error.hint);
            assert_eq!(hint.as_deref(), Some(HOW_TO_GET_ONE));
        }
    }

    #[test]
    fn a_home_without_a_floating_address_is_told_how_to_add_one() {
        let mut spec = thermidor_model::testing::home_spec(2);
        assert!(address_warning(&spec).unwrap().contains("`thermidor edit`"));
        spec.address = Some(thermidor_model::spec::AddressSpec { ip: [192, 0, 2, 9].into(), prefix: 24 });
        assert_eq!(address_warning(&spec), None);
    }

    #[test]
    fn the_wait_ends_when_the_tie_breaker_is_armed_or_will_not_be() {
        let progress = |reason: Option<&str>, is_arming, is_problem: bool| {
            let mut home = HomeStatus { quorum: true, ..HomeStatus::of(&serving_home(2, 1), None) };
            let reason = reason.map(str::to_owned);
            home.tie_breaker = Some(TieBreakerStatus {
                place: "nas".into(),
                armed: reason.is_none(),
                reason,
                arming: is_arming,
            });
            home.add_problems(is_problem.then(|| Problem::new(ProblemCode::TieBreakerUnarmed, "it is so")));
            arming_progress(&home)
        };

        assert!(
            matches!(progress(None, false, false), Progress::Done(text) if text.starts_with("nas is armed"))
        );
        assert_eq!(progress(Some("soon"), true, true), Progress::Waiting("soon".into()));
        assert!(matches!(progress(Some("away"), false, true), Progress::Failed(_)));
        assert!(
            matches!(progress(Some("three"), false, false), Progress::Done(text) if text.ends_with("now: three"))
        );
    }

    #[test]
    fn an_armed_home_is_said_to_take_over_only_what_it_can() {
        let mut home = HomeStatus::of(&serving_home(2, 1), None);
        home.services[0].state = ServiceState::Runs;
        let with_problem = |severity| {
            let problem = Problem { severity, ..Problem::new(ProblemCode::NoStandby, "bureau: building") };
            armed_progress(&HomeStatus { problems: vec![problem], ..home.clone() }, "nas")
        };
        assert_eq!(with_problem(Severity::Notice), Progress::Waiting("bureau: building".into()));
        assert!(
            matches!(with_problem(Severity::Warning), Progress::Done(text) if text.contains("except for mail"))
        );

        home.services[0].can_fail_over = true;
        assert!(matches!(armed_progress(&home, "nas"), Progress::Done(text) if text.ends_with("takes over")));
    }
}
