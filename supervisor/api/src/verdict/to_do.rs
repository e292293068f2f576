//! What a home lacks although nothing has failed.

use super::{has_code, is_unreachable, with_usual_remedy};
use crate::format::listed;
use crate::states::{RadiatorState, RadiatorUse};
use crate::status::HomeStatus;
use thermidor_model::spec::{HomeSpec, Reminder};
use thermidor_model::{Problem, ProblemCode, State};

pub(super) fn of(home: &HomeStatus, state: Option<&State>) -> Vec<Problem> {
    let Some((state, spec)) = state.and_then(|state| Some((state, state.spec()?))) else { return Vec::new() };
    let wanted = Reminder::ALL.into_iter().filter(|reminder| !spec.silence.contains(reminder));
    let item = |reminder| match reminder {
        Reminder::Backup => no_backup(state, spec),
        Reminder::Kit => no_kit(home),
        Reminder::Notify => nobody_to_notify(home, state, spec),
        Reminder::Address => no_address(home, spec),
        Reminder::Undeclared => undeclared(home),
        Reminder::Target => unfollowed_target(home, state, spec),
        Reminder::Heating => super::omissions::to_do(state, spec),
        Reminder::Failover => no_failover(home),
        Reminder::Apps => super::app_to_do::unaccepted_caveat(spec),
        Reminder::Certificate => super::mail_to_do::inherited_certificate(state),
        Reminder::Dns => super::mail_to_do::withdrawn_provider(state),
    };
    wanted.filter_map(item).collect()
}

/// Returns "a has" or "a and b have", or `None` without names.
fn subject_with_have(names: &[&str]) -> Option<String> {
    if names.is_empty() {
        return None;
    }
    let verb = if names.len() == 1 { "has" } else { "have" };
    Some(format!("{} {verb}", listed(names)))
}

fn no_backup(state: &State, spec: &HomeSpec) -> Option<Problem> {
    let unsaved = spec.services_without_backup().map(ToString::to_string);
    let folders = spec.services.iter().flat_map(|(name, service)| {
        service.unprotected_folders().into_iter().map(move |path| format!("{path} of {name}"))
    });
    let names: Vec<String> = unsaved.chain(folders).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();

    let text = subject_with_have(&names).map(|subject| format!("{subject} no backup"));
    match text.or_else(|| only_behind_this_home(state, spec)) {
        Some(text) => Some(with_usual_remedy(Problem::new(ProblemCode::NoBackup, text))),
        None => on_file_server(spec),
    }
}

fn on_file_server(spec: &HomeSpec) -> Option<Problem> {
    let (name, path) =
        spec.services.iter().find_map(|(name, it)| Some((name, it.unprotected_server_mounts().pop()?)))?;
    let text = format!("{path} of {name} is a volume of a file server, and has no backup");
    Some(Problem::new(ProblemCode::NoBackup, text).with_hint(format!(
        "mount it on the radiators and name it under `host:`, or give {name} `backup: {{ exclude: [ {path} ] }}` with \
         `thermidor edit`"
    )))
}

fn only_behind_this_home(state: &State, spec: &HomeSpec) -> Option<String> {
    let mut backups =
        spec.services.iter().filter_map(|(name, service)| Some((name, service.backup.as_ref()?)));
    let (name, backup) = backups.find(|(_, backup)| backup.places().all(|at| state.is_only_way_to(&at)))?;
    Some(format!(
        "the backups of {name} at {} are reached only through this home, so a recovery needs a visit there or that disk",
        listed(&Vec::from_iter(backup.to.iter().map(|it| it.as_str())))
    ))
}

/// Without backups there is nothing that a kit could recover.
fn no_kit(home: &HomeStatus) -> Option<Problem> {
    let is_printed = home
        .kit
        .as_ref()
        .is_some_and(|kit| kit.printed_ms.or(kit.rehearsed_ms).is_some() || kit.split.is_some());
    let text = "no recovery kit is printed, so the backups can't be read if all radiators are lost";
    (!home.backups.is_empty() && !is_printed)
        .then(|| with_usual_remedy(Problem::new(ProblemCode::NoKit, text)))
}

fn nobody_to_notify(home: &HomeStatus, state: &State, spec: &HomeSpec) -> Option<Problem> {
    let of_secret = home.own_secret_channels.last().map(|key| {
        format!(
            "`notify.{key}` can't report that this home is down, because its URL leads to the home itself"
        )
    });
    let reason = spec.own_channel_warnings(state).pop().or(of_secret);
    if spec.notifies_from_outside(state, &home.own_secret_channels) {
        return None;
    }

    Some(match reason {
        Some(text) => Problem::new(ProblemCode::NobodyToNotify, text)
            .with_hint("name a server outside the home under `notify:` with `thermidor edit`"),
        None => {
            with_usual_remedy(Problem::new(ProblemCode::NobodyToNotify, "nobody is notified of problems"))
        }
    })
}

fn no_address(home: &HomeStatus, spec: &HomeSpec) -> Option<Problem> {
    if spec.address.is_some() || spec.radiators.len() <= 1 || home.services.is_empty() {
        return None;
    }
    let text = "the home has no floating address, so clients depend on one radiator";
    Some(with_usual_remedy(Problem::new(ProblemCode::NoFloatingAddress, text)))
}

/// The declaration of an upgraded home lacks such members until the next one is applied.
fn undeclared(home: &HomeStatus) -> Option<Problem> {
    let undeclared = home.radiators.iter().filter(|line| line.heats == RadiatorUse::NotDeclared);
    let names = Vec::from_iter(undeclared.map(|line| line.name.as_str()));
    let subject = subject_with_have(&names)?;
    let first = names.first()?;
    let text = format!("{subject} joined, but only radiators in home.yaml run services and keep copies");
    Some(
        Problem::new(ProblemCode::RadiatorUndeclared, text)
            .with_hint(format!("add `{first}: {{}}` under `radiators:` with `thermidor edit`")),
    )
}

/// With a sensor, services still move to where heat is wanted.
fn unfollowed_target(home: &HomeStatus, state: &State, spec: &HomeSpec) -> Option<Problem> {
    let has_target =
        |name| spec.radiators[name].comfort.is_some() || state.overrides.targets_c.contains_key(name);
    let blind =
        spec.radiators.iter().filter(|(name, radiator)| radiator.sensor.is_none() && has_target(*name));
    let (lack, key, names) = match blind.map(|(name, _)| name.as_str()).collect::<Vec<_>>() {
        names if !names.is_empty() => ("no sensor", "`sensor:` to its entry", names),
        _ => {
            let idle = home
                .radiators
                .iter()
                .filter(|line| line.target_c.is_some() && line.has_filler == Some(false));
            (
                "nothing that makes heat on demand",
                "`filler: [load]` at the top level of home.yaml",
                idle.map(|line| line.name.as_str()).collect(),
            )
        }
    };

    let problem = Problem::new(
        ProblemCode::TargetUnfollowed,
        format!("{} a target but {lack}", subject_with_have(&names)?),
    );
    Some(problem.with_hint(format!("add {key} with `thermidor edit`")))
}

fn no_failover(home: &HomeStatus) -> Option<Problem> {
    // A voter that has just fallen silent is not yet unreachable, and no witness is missing.
    let has_voters = home.radiators.iter().filter(|line| line.votes).count() >= 3;
    if has_voters || !has_code(home, &ProblemCode::Voters) || home.radiators.iter().any(is_unreachable) {
        return None;
    }
    // A radiator that has power but is off needs `thermidor on`, and no further machine.
    if super::plugs::still_off(home).next().is_some() {
        return None;
    }
    // The problem of an unarmed tie-breaker has the remedy.
    if has_code(home, &ProblemCode::TieBreakerUnarmed) {
        return None;
    }

    let off = home
        .radiators
        .iter()
        .filter(|line| matches!(line.state, RadiatorState::Off | RadiatorState::PoweredOff));
    let off: Vec<&str> = off.map(|line| line.name.as_str()).collect();
    let is_on = |line: &&crate::status::RadiatorLine| line.state == RadiatorState::On;
    let heating =
        home.radiators.iter().filter(is_on).filter(|line| line.heats != RadiatorUse::Witness).count();

    let text = match off.len() {
        0 => "there is no failover, so one failure stops the home".to_owned(),
        count => format!(
            "there is no failover while {} {} off",
            listed(&off),
            if count == 1 { "is" } else { "are" }
        ),
    };
    let hint = match heating {
        ..2 if !off.is_empty() => "switch radiators on again when you need failover".to_owned(),
        ..2 => "failover takes at least two radiators, so add one: `thermidor invite`".to_owned(),
        _ => match home.tie_breaker.as_ref().and_then(|tie| tie.reason.as_ref()) {
            Some(reason) => format!("the tie-breaker is not armed: {reason}"),
            None => "run `thermidor add tie-breaker`, or let a third machine with Debian vote, such as a Raspberry \
                     Pi: `thermidor invite --witness`"
                .to_owned(),
        },
    };
    Some(Problem::new(ProblemCode::NoFailover, text).with_hint(hint))
}
