//! Tests of the verdict as programs read it. Whole screens are checked in the command line's tests.

use super::*;
use crate::leader_view::LeaderView;
use crate::status::tests::report;
use thermidor_model::disaster_recovery::Recoverer;
use thermidor_model::spec::Reminder;
use thermidor_model::telemetry::{Instance, ProbeLeg, ProbeReport, Readiness, Serving};
use thermidor_model::testing::{done, mail, serving_home};
use thermidor_model::tie_breaker::{Round, TieStatus, Unarmed, stand_in};

const NOW: UnixMs = 1_800_000_000_000;

/// Mail runs on the first of three radiators.
fn healthy() -> (State, LeaderView) {
    let mut state = serving_home(3, 1);
    let service = state.services.get_mut(&mail()).unwrap();
    service.since_ms = NOW;
    let instance = Instance {
        epoch: service.epoch,
        running: true,
        healthy: Some(true),
        ended_count: 0,
        ended_by_itself: false,
        serving: Default::default(),
        detail: String::new(),
        detail_repeats_parts: false,
        parts: Default::default(),
    };

    let mut view = LeaderView { leader: 1, voters: [1, 2, 3].into(), ..LeaderView::default() };
    view.reports = (1..=3).map(|node| (node, report(node, 0))).collect();
    view.silent_ms = (1..=3).map(|node| (node, 0)).collect();
    view.reports.get_mut(&1).unwrap().instances.insert(mail(), instance);
    (state, view)
}

fn verdict(state: &State, view: &LeaderView, now: UnixMs) -> Verdict {
    Verdict::of(&HomeStatus::of(state, Some(view)), Some(state), now)
}

fn codes(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(|problem| problem.code.to_string()).collect()
}

#[test]
fn the_taken_port_of_an_app_that_awaits_its_import_follows_from_that() {
    let name = mail();
    let mut problems = [ProblemCode::DataAwaited, ProblemCode::PortBlocked]
        .map(|code| Problem::new(code, "it is so").about(&name));
    causes::link(&mut problems, &HomeStatus::of(&healthy().0, None));
    assert_eq!(problems[1].cause, Some(problems[0].id()));
}

#[test]
fn jobs_need_the_engine_but_not_the_guard() {
    let cause_of_jobs = |broken| {
        let cave = || ProblemSubject::Radiator { name: "cave".into() };
        let mut problems =
            [broken, ProblemCode::Jobs].map(|code| Problem::new(code, "it is so").about(cave()));
        causes::link(&mut problems, &HomeStatus::of(&healthy().0, None));
        problems[1].cause.clone().map(String::from)
    };
    assert_eq!(cause_of_jobs(ProblemCode::Engine).as_deref(), Some("engine/radiator/cave"));
    assert_eq!(cause_of_jobs(ProblemCode::Guard), None);
}

#[test]
fn a_healthy_home_has_no_problem_and_each_reminder_can_be_silenced() {
    let (mut state, view) = healthy();
    let result = verdict(&state, &view, NOW);
    assert_eq!((&result.level, result.needs_a_person(), result.problems.len()), (&Level::Good, false, 0));
    assert!(codes(&result.to_do).starts_with(&["no-backup".into(), "nobody-to-notify".into()]), "{result:?}");
    state.declared.as_mut().unwrap().spec.silence = Reminder::ALL.into();
    assert_eq!(verdict(&state, &view, NOW).to_do, []);
}

#[test]
fn a_radiator_that_is_slow_is_no_problem_and_one_that_is_away_is_dated_by_the_first_word_of_it() {
    let (mut state, mut view) = healthy();
    view.reports.remove(&3);
    view.silent_ms.insert(3, 2_500);
    assert_eq!(verdict(&state, &view, NOW).problems, []);

    view.silent_ms.insert(3, 60_000);
    let result = verdict(&state, &view, NOW);
    let [away] = &result.problems[..] else { panic!("{result:?}") };
    assert_eq!((&result.level, away.since_ms), (&Level::Attention, Some(NOW - 60_000)));
    assert_eq!(away.meaning.as_deref(), Some("box has 2 of 3 copies."));

    let reported_ms = NOW - 600_000;
    thermidor_model::testing::report_problem(&mut state, reported_ms, away);
    assert_eq!(
        verdict(&state, &view, NOW).problems[0].since_ms,
        Some(reported_ms),
        "a new leader knows less"
    );
}

#[test]
fn data_on_a_radiator_that_is_away_is_not_called_no_copy() {
    let (mut state, mut view) = healthy();
    state.volumes.get_mut("box").unwrap().in_sync = [3].into();
    view.reports.remove(&3);
    view.silent_ms.insert(3, 60_000);
    let home = HomeStatus::of(&state, Some(&view));
    assert_eq!(copies(&home, &home.volumes[0]).unwrap().brief(), "only on cave");
    let away = unreachable(&home, &home.radiators[2], NOW);
    assert_eq!(away.meaning.as_deref(), Some("box has current data only on cave."));
}

#[test]
fn a_service_that_does_not_come_up_becomes_a_problem() {
    let (state, mut view) = healthy();
    let mut after = |serving| {
        view.reports.get_mut(&1).unwrap().instances.get_mut(&mail()).unwrap().serving = serving;
        let result = verdict(&state, &view, NOW + 100 * START_TIMEOUT_MS);
        (result.text, codes(&result.problems))
    };

    let restarted = Serving { awaits_response: true, unchanged_ms: 1_000, ..Serving::default() };
    assert_eq!(after(restarted), ("mail is starting.".into(), vec![]));
    let late = Serving { unchanged_ms: 2 * START_TIMEOUT_MS, ..restarted };
    assert_eq!(after(late).1, ["service-slow"]);
    assert_eq!(
        after(Serving { held_for_backup: true, ..late }),
        ("mail is paused for a backup.".into(), vec![])
    );
}

#[test]
fn a_service_that_runs_once_needs_a_person_only_if_it_has_failed() {
    let (mut state, mut view) = healthy();
    state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().restart = false;
    for has_succeeded in [true, false] {
        let instance = view.reports.get_mut(&1).unwrap().instances.get_mut(&mail()).unwrap();
        instance.running = false;
        instance.ended_by_itself = true;
        instance.ended_count = 1;
        instance.serving.has_succeeded = has_succeeded;
        assert_eq!(verdict(&state, &view, NOW).needs_a_person(), !has_succeeded);
    }
}

#[test]
fn a_completed_job_is_no_problem() {
    let mut state = thermidor_model::testing::home_with_job();
    let mut view = healthy().1;
    thermidor_model::testing::complete(&mut state);
    let instance = view.reports.get_mut(&1).unwrap().instances.get_mut(&mail()).unwrap();
    instance.running = false;
    instance.ended_by_itself = true;
    instance.ended_count = 1;
    instance.serving.has_succeeded = true;

    let home = HomeStatus::of(&state, Some(&view));
    assert_eq!(home.services[0].state, crate::states::ServiceState::Down);
    assert!(home.problems.iter().all(|it| it.code != ProblemCode::ServiceEnded), "{:?}", home.problems);
    let text = Verdict::of(&home, Some(&state), NOW).text;
    assert!(text.contains("mail has completed"), "{text}");
}

#[test]
fn without_a_majority_a_radiator_still_says_what_it_sees_by_itself() {
    let mut home = HomeStatus::of(&healthy().0, None);
    home.add_problems(
        [ProblemCode::DiskRolledBack, ProblemCode::VolumeBehind].map(|code| Problem::new(code, "it is so")),
    );
    assert_eq!(codes(&Verdict::of(&home, None, NOW).problems), ["no-quorum", "disk-rolled-back"]);
}

#[test]
fn a_service_that_refuses_is_running_and_one_that_says_nothing_is_down() {
    let (state, mut view) = healthy();
    for (leg, is_refusal, level, first_line, problem) in [
        ("greet", true, Level::Attention, "mail is running.", "mail answers on salon, but refuses mail: 452"),
        ("greet", false, Level::Attention, "mail is unhealthy.", "mail is unhealthy on salon: 452"),
        ("connect", false, Level::Down, "mail is unhealthy.", "mail is unhealthy on salon: 452"),
    ] {
        let legs = vec![ProbeLeg { name: leg.into(), took_ms: 1 }];
        let report = view.reports.get_mut(&1).unwrap();
        report.instances.get_mut(&mail()).unwrap().healthy = Some(false);
        let probe = ProbeReport { healthy: Some(false), age_ms: 0, trouble: "452".into(), legs, is_refusal };
        report.probes.insert(mail(), probe);

        let result = verdict(&state, &view, NOW);
        assert_eq!((result.level, result.problems[0].text.as_str()), (level, problem));
        assert!(result.text.starts_with(first_line), "{}", result.text);
    }
}

#[test]
fn a_restore_that_is_stuck_needs_a_person() {
    let (mut state, view) = healthy();
    let restore = thermidor_model::restore::Restore::new(1, Default::default(), false, NOW);
    state.restores.insert(mail(), restore);
    assert_eq!(verdict(&state, &view, NOW).problems, []);

    state.restores.get_mut(&mail()).unwrap().error = "alpes is away".into();
    let result = verdict(&state, &view, NOW);
    assert!(
        result.needs_a_person() && result.problems[0].text == "the restore of mail is stuck: alpes is away"
    );
}

#[test]
fn a_radiator_that_is_cut_off_says_that_its_service_is_paused_and_why() {
    let state = serving_home(3, 1);
    let mut home = HomeStatus::of(&state, None);
    home.add_unreachable(&state, 3, &[2, 3].into());
    home.services[0].paused = true;

    let verdict = Verdict::of(&home, Some(&state), NOW);
    assert!(
        verdict
            .text
            .starts_with("mail is paused here, because this radiator reaches no leader. It goes on if")
    );
    assert_eq!((Condition::of(&home, &home.services[0]), verdict.level), (Condition::Paused, Level::Down));
    let hint = verdict.problems[0].hint.as_ref().unwrap();
    assert!(hint.contains("then go on by themselves"), "{hint}");
}

#[test]
fn without_a_majority_nothing_is_said_to_start() {
    let state = serving_home(3, 1);
    let alone = |voters, unreachable: &[u64]| {
        let mut home = HomeStatus::of(&state, None);
        home.add_unreachable(&state, voters, &unreachable.iter().copied().collect());
        assert_eq!(home.services[0].state, crate::states::ServiceState::Down);
        Verdict::of(&home, Some(&state), NOW)
    };

    assert_eq!(alone(3, &[2, 3]).text, "mail is stopped, unless bureau and cave still reach each other.");
    assert_eq!(alone(2, &[2]).text, "mail is stopped, because the home has no majority.");
    assert!(alone(3, &[]).needs_a_person());
}

#[test]
fn a_home_with_one_voter_says_which_plug_may_be_pulled() {
    let (mut state, mut view) = healthy();
    assert_eq!(verdict(&state, &view, NOW).plugs, None);
    view.reports.remove(&3);
    let mut text = |state: &State, voter| {
        view.voters = [voter].into();
        verdict(state, &view, NOW).plugs.unwrap().text()
    };
    assert_eq!(text(&state, 1), "Keep salon on. You can switch bureau off.");
    assert_eq!(text(&state, 2), "Keep bureau and salon on: mail stops if one of them is off.");

    for volume in state.volumes.values_mut() {
        volume.on_degraded = thermidor_model::spec::OnDegraded::Stop;
        volume.durability = 2;
        volume.in_sync = [1, 2].into();
    }
    assert_eq!(text(&state, 1), "Keep salon and bureau on: mail stops if one of them is off.");
}

#[test]
fn the_advice_on_plugs_counts_no_machine_that_is_off() {
    let (mut state, mut view) = healthy();
    view.voters = [1].into();
    state.volumes.get_mut("box").unwrap().in_sync = [2, 3].into();
    let text = |state: &State, view: &LeaderView| verdict(state, view, NOW).plugs.unwrap().text();
    assert_eq!(
        text(&state, &view),
        "Keep salon and cave on: mail stops if one of them is off. You can switch bureau off."
    );

    view.reports.remove(&3);
    view.silent_ms.insert(3, 60_000);
    assert_eq!(text(&state, &view), "Keep salon and bureau on: mail stops if one of them is off.");
    let caveat = unplugging_caveat(&HomeStatus::of(&state, Some(&view)), "bureau");
    assert_eq!(caveat, ", but the home then has no up-to-date copy of box");
}

#[test]
fn a_radiator_that_was_unplugged_after_off_gives_no_failover() {
    let mut state = serving_home(4, 1);
    state.members.get_mut(&4).unwrap().off =
        Some(thermidor_model::state::Off { until_ms: None, power_off: false });
    let (_, mut view) = healthy();
    for (silent_ms, warns) in [(0, false), (700_000, true)] {
        view.silent_ms.insert(4, silent_ms);
        assert_eq!(failover_warning(&HomeStatus::of(&state, Some(&view)), "bureau").is_some(), warns);
    }
}

#[test]
fn the_advice_on_plugs_follows_the_backup_disk() {
    use thermidor_model::backup::{BackupRecord, FailureEnds, Subject};
    use thermidor_model::name::HomeName;
    use thermidor_model::place_fault::PlaceFault;

    let (mut state, mut view) = healthy();
    view.voters = [1].into();
    view.reports.remove(&3);
    let usb = HomeName::new("usb").unwrap();
    let place = thermidor_model::spec::BackupPlaceSpec::at("/mnt/usb".parse().unwrap());
    state.declared.as_mut().unwrap().spec.backup_places.insert(usb.clone(), place);

    let mut advice = |subject: Subject, record: BackupRecord| {
        state.backups.entry(subject).or_default().insert(usb.clone(), record);
        let caveat = unplugging_caveat(&HomeStatus::of(&state, Some(&view)), "bureau");
        (verdict(&state, &view, NOW).plugs.unwrap().text(), caveat)
    };
    let made = |at, node| BackupRecord { made: Some(at), disk_on: Some(node), ..BackupRecord::default() };

    let (text, caveat) = advice(Subject::HomeItself, made(NOW - 2, 2));
    assert_eq!(text, "Keep salon and bureau on: bureau has a backup disk.");
    assert_eq!(caveat, ", but usb gets no backups until you plug it into another radiator");

    let spare = ("Keep salon on. You can switch bureau off.".to_owned(), String::new());
    assert_eq!(advice(Subject::Service(mail()), made(NOW - 1, 1)), spare, "it was moved");
    let mut missed = made(NOW - 1, 2).after_failure(NOW, FailureEnds::ByItself, "not mounted".into());
    missed.failure.as_mut().unwrap().place_fault = Some(PlaceFault::NotMounted);
    assert_eq!(advice(Subject::Service(mail()), missed), spare, "it was taken away");

    state.backups.entry(Subject::HomeItself).or_default().insert(usb.clone(), made(NOW, 2));
    let disks = |state: &State| {
        HomeStatus::of(state, Some(&view)).radiators.iter().map(|it| it.backup_disks.len()).sum::<usize>()
    };
    assert_eq!(disks(&state), 1);
    state.declared.as_mut().unwrap().spec.tie_breaker = Some(usb);
    assert_eq!(disks(&state), 0, "it is a share");
}

/// Mail runs on the first of two radiators. With a status, the home has the tie-breaker `nas`.
fn home_of_two(tie: Option<TieStatus>) -> (State, LeaderView) {
    let mut state = serving_home(2, 1);
    let mut view = healthy().1;
    view.reports.remove(&3);
    view.silent_ms.remove(&3);
    if tie == Some(TieStatus::Armed) {
        view.voters = [1, 2, stand_in(1)].into();
    } else {
        view.voters = [1].into();
        view.warning = Some("one more loss stops the home".into());
    }
    if tie.is_some() {
        let spec = &mut state.declared.as_mut().unwrap().spec;
        let place = thermidor_model::spec::BackupPlaceSpec::at("rest:https://nas.example/a".parse().unwrap());
        spec.backup_places.insert("nas".parse().unwrap(), place);
        spec.tie_breaker = Some("nas".parse().unwrap());
    }
    view.tie_breaker = tie;
    (state, view)
}

#[test]
fn a_home_of_two_is_offered_a_tie_breaker_and_needs_nobody() {
    let (state, view) = home_of_two(None);
    let result = verdict(&state, &view, NOW);
    let offer = result.to_do.iter().find(|it| it.code == ProblemCode::NoFailover).unwrap();
    assert_eq!(offer.command.as_deref(), Some("thermidor add tie-breaker"));
    assert_eq!((&result.level, result.needs_a_person()), (&Level::Good, false));
    let json = serde_json::to_value(HomeStatus::of(&state, Some(&view))).unwrap();
    assert_eq!(json.get("tie_breaker"), None);
}

#[test]
fn with_an_armed_tie_breaker_either_plug_may_be_pulled() {
    let (state, view) = home_of_two(Some(TieStatus::Armed));
    let mut home = HomeStatus::of(&state, Some(&view));
    let json = serde_json::to_value(&home.tie_breaker).unwrap();
    assert_eq!(json, serde_json::json!({ "place": "nas", "armed": true }));
    assert_eq!(home.radiators.iter().filter(|line| line.votes).count(), 2);

    home.address =
        Some(crate::status::AddressLine { address: "192.0.2.9/24".into(), holder: None, trouble: None });
    let mut text_of = |can_fail_over| {
        home.services[0].can_fail_over = can_fail_over;
        let result = Verdict::of(&home, Some(&state), NOW);
        assert!(!codes(&result.to_do).contains(&"no-failover".into()));
        format!("{} {}", result.text, result.plugs.unwrap().text())
    };
    assert_eq!(
        text_of(true),
        "mail is running. The home survives the loss of any one radiator. You can switch salon or bureau off, but not both."
    );
    assert_eq!(
        text_of(false),
        "mail is running. Keep salon on: mail can't fail over. You can switch bureau off."
    );
}

#[test]
fn without_a_floating_address_the_radiator_that_serves_clients_stays_on() {
    let (mut state, view) = home_of_two(Some(TieStatus::Armed));
    let mut home = HomeStatus::of(&state, Some(&view));
    home.services[0].can_fail_over = true;
    let text_of = |home: &HomeStatus, state: &State| Plugs::of(home, state).unwrap().text();
    let either = "You can switch salon or bureau off, but not both.";
    assert_eq!(text_of(&home, &state), either, "it has no ports");

    let port = thermidor_model::spec::PortSpec { published: 993, target: 993, proxy_protocol: false };
    state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().ports.push(port);
    assert_eq!(text_of(&home, &state), "Keep salon on: mail can't fail over. You can switch bureau off.");

    home.address =
        Some(crate::status::AddressLine { address: "192.0.2.9/24".into(), holder: None, trouble: None });
    assert_eq!(text_of(&home, &state), either);
}

#[test]
fn a_tie_breaker_that_stays_unarmed_in_a_home_of_two_needs_a_person() {
    let away = Unarmed::PlaceUnreachable { node: 2, error: "no answer".into() };
    let (mut state, mut view) = home_of_two(Some(TieStatus::Disarmed(away)));
    let result = verdict(&state, &view, NOW);
    let [problem] = &result.problems[..] else { panic!("{result:?}") };
    assert_eq!(problem.text, "the tie-breaker is not armed: bureau can't use nas: no answer");
    assert_eq!(problem.command.as_deref(), Some("thermidor add tie-breaker"));
    assert!(!result.needs_a_person(), "it may pass");

    thermidor_model::testing::report_problem(&mut state, NOW, problem);
    assert_eq!(verdict(&state, &view, NOW).level, Level::Attention);

    view.tie_breaker = Some(TieStatus::Disarmed(Unarmed::NotTwo));
    assert_eq!(verdict(&state, &view, NOW).problems, []);
}

#[test]
fn a_radiator_that_has_not_won_the_tie_says_that_its_partner_may_have() {
    let (mut state, _) = home_of_two(Some(TieStatus::Armed));
    let place = state.tie_place().unwrap();
    state.tie_round = Some(Round { number: 1, nonce: 7, preferred: 1, other: 2, place });
    let mut home = HomeStatus::of(&state, None);
    home.add_unreachable(&state, 2, &[2].into());

    let result = Verdict::of(&home, Some(&state), NOW);
    assert_eq!(result.text, "mail is stopped, unless bureau is on and has taken over.");
    let hint = result.problems[0].hint.as_ref().unwrap();
    assert!(
        hint.starts_with("switch bureau on") && hint.contains("only bureau has the newest data"),
        "{hint}"
    );
    assert!(hint.contains("Only if bureau is gone for good, and nas is gone or does not help"), "{hint}");
}

#[test]
fn the_warning_before_a_power_off_knows_the_tie_breaker() {
    let (mut state, view) = healthy();
    let warning = failover_warning(&HomeStatus::of(&state, Some(&view)), "cave").unwrap();
    assert!(warning.contains("run `thermidor add tie-breaker`, or add a witness"), "{warning}");

    let mut summer = HomeStatus::of(&state, Some(&view));
    summer.radiators.iter_mut().find(|it| it.name == "bureau").unwrap().state = RadiatorState::PoweredOff;
    let warning = failover_warning(&summer, "cave").unwrap();
    assert!(
        warning.ends_with("Failover needs two radiators that are on"),
        "no witness would help: {warning}"
    );

    state.declared.as_mut().unwrap().spec.tie_breaker = Some("nas".parse().unwrap());
    let warning = failover_warning(&HomeStatus::of(&state, Some(&view)), "cave").unwrap();
    assert!(warning.contains("Failover returns once the tie-breaker nas is armed"), "{warning}");
}

#[test]
fn a_missing_only_voter_is_to_be_switched_on_before_any_rescue() {
    let state = serving_home(3, 1);
    let mut home = HomeStatus::of(&state, None);
    home.add_unreachable(&state, 1, &[1].into());
    let hint = Verdict::of(&home, Some(&state), NOW).problems.remove(0).hint.unwrap();
    assert!(hint.starts_with("switch salon on") && hint.contains("Only if salon is broken"), "{hint}");
}

#[test]
fn a_radiator_that_answers_after_a_power_off_is_offered_to_be_switched_on() {
    let (mut state, mut view) = healthy();
    state.members.get_mut(&3).unwrap().off =
        Some(thermidor_model::state::Off { until_ms: None, power_off: true });
    let result = verdict(&state, &view, NOW);
    assert!(
        !result.needs_a_person() && result.problems[0].hint.as_ref().unwrap().contains("`thermidor on cave`")
    );

    view.reports.remove(&3);
    assert_eq!(verdict(&state, &view, NOW).problems, []);
}

#[test]
fn a_radiator_stays_plugged_in_until_another_has_the_floating_address() {
    let (state, mut view) = healthy();
    view.voters = [1].into();
    let mut home = HomeStatus::of(&state, Some(&view));
    for (holder, waits) in [(Some("salon"), false), (None, true), (Some("cave"), true)] {
        let address = "192.0.2.9/24".to_owned();
        let holder = holder.map(str::to_owned);
        home.address = Some(crate::status::AddressLine { address, holder, trouble: None });
        assert_eq!(not_off_yet(&home, "cave", true, &[]).is_some(), waits);
        assert_eq!(not_off_yet(&home, "cave", false, &[]), None);
    }

    for line in &mut home.radiators {
        line.state = crate::states::RadiatorState::PoweredOff;
    }
    assert_eq!(not_off_yet(&home, "cave", true, &[]), None);
}

#[test]
fn a_power_off_that_waits_for_the_vote_names_the_data_that_the_others_lack() {
    let (mut state, view) = healthy();
    let waits = |state: &State| {
        let home = HomeStatus { address: None, ..HomeStatus::of(state, Some(&view)) };
        not_off_yet(&home, "cave", true, &[]).unwrap()
    };
    assert_eq!(waits(&state), "cave is giving up its vote");
    state.volumes.get_mut("box").unwrap().in_sync = [3].into();
    assert!(waits(&state).contains("no other radiator that is on has an up-to-date copy of box"));
}

#[test]
fn the_last_copy_is_named_before_its_radiator_is_unplugged() {
    let (mut state, view) = healthy();
    let caveat = |state: &State, name| unplugging_caveat(&HomeStatus::of(state, Some(&view)), name);
    state.volumes.get_mut("box").unwrap().in_sync = [1, 2].into();
    assert_eq!(caveat(&state, "salon"), "");
    state.volumes.get_mut("box").unwrap().in_sync = [1].into();
    assert_eq!(caveat(&state, "salon"), ", but the home then has no up-to-date copy of box");
    assert_eq!(caveat(&state, "bureau"), "");
}

#[test]
fn a_channel_through_the_home_itself_does_not_count() {
    use thermidor_model::spec::{AddressSpec, EnvValue, NotifySpec, NotifyUrl, SecretName};
    let (mut state, view) = healthy();
    let radiator = state.members[&1].address.to_string();

    for (host, is_own) in [
        ("ntfy.example", false),
        ("marie@[fd00::50]:8080", true),
        ("Maison.local.", true),
        ("salon:81", true),
        (&radiator, true),
    ] {
        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.address = Some(AddressSpec { ip: "fd00::50".parse().unwrap(), prefix: 64 });
        let ntfy = Some(NotifyUrl { url: EnvValue::Plain(format!("https://{host}/topic")), token: None });
        spec.notify = Some(NotifySpec { ntfy, ..NotifySpec::default() });
        assert_eq!(
            codes(&verdict(&state, &view, NOW).to_do).contains(&"nobody-to-notify".into()),
            is_own,
            "{host}"
        );

        let ntfy = Some(NotifyUrl { url: EnvValue::Secret(SecretName("topic".into())), token: None });
        state.declared.as_mut().unwrap().spec.notify = Some(NotifySpec { ntfy, ..NotifySpec::default() });
        let mut home = HomeStatus::of(&state, Some(&view));
        home.own_secret_channels =
            state.spec().unwrap().own_secret_channels(&state, |_| Some(format!("https://{host}/sesame\n")));
        let to_do = Verdict::of(&home, Some(&state), NOW).to_do;
        assert_eq!(codes(&to_do).contains(&"nobody-to-notify".into()), is_own, "{host} as a secret");
        assert!(to_do.iter().all(|it| !it.text.contains(host) && !it.text.contains("sesame")), "{to_do:?}");
    }
}

#[test]
fn one_cause_is_one_problem_and_its_consequences_keep_their_entries() {
    let (state, mut view) = healthy();
    let about_cave = ProblemSubject::Radiator { name: "cave".into() };
    let step = |reason| Problem::new(ProblemCode::StepFailed, format!("mail: {reason}")).about(&mail());
    view.reports
        .get_mut(&3)
        .unwrap()
        .problems
        .extend([step("no engine"), Problem::new(ProblemCode::Engine, "it is gone").about(about_cave)]);

    let result = verdict(&state, &view, NOW);
    assert_eq!(codes(&result.problems), ["step-failed", "engine"]);
    assert_eq!(result.problems[0].cause, Some("engine/radiator/cave".to_owned().into()));
    assert_eq!(result.text, "mail is running. One problem needs you.");

    view.reports.get_mut(&2).unwrap().problems.extend([step("no such image")]);
    assert_eq!(verdict(&state, &view, NOW).causes().len(), 2, "the engine of bureau works");
}

#[test]
fn a_new_service_may_wait_for_its_image_but_not_for_ever() {
    let (state, mut view) = healthy();
    let mut home = HomeStatus::of(&state, Some(&view));
    home.services[0].state = ServiceState::Down;
    home.services[0].epoch = 0;
    home.add_problems([
        Problem::new(ProblemCode::ServiceWaiting, "mail is down: no image yet").about(&mail())
    ]);

    let after = |ms| Verdict::of(&home, Some(&state), state.applied_ms.unwrap() + ms).level;
    assert_eq!([after(60_000), after(FIRST_START_TIMEOUT_MS)], [Level::Changing, Level::Down]);

    let report = view.reports.get_mut(&1).unwrap();
    report.images.insert(mail(), Readiness::Preparing("in any words".into()));
    report.retried_images.insert(mail());
    home.services[0].retries_image = HomeStatus::of(&state, Some(&view)).services[0].retries_image;
    assert_eq!(codes(&Verdict::of(&home, None, NOW).problems), ["service-down"]);
}

#[test]
fn a_recovered_service_may_wait_like_a_new_one() {
    let (lost, _) = healthy();
    let address = "192.0.2.1:7470".parse().unwrap();
    let key = "key".to_owned();
    let (_, state) = lost.recovered(NOW, &Recoverer { radiator: "salon".parse().unwrap(), address, key });
    let mut home = HomeStatus::of(&state, Some(&LeaderView::default()));
    assert_eq!(home.services[0].state, ServiceState::Down);
    home.add_problems([
        Problem::new(ProblemCode::ServiceWaiting, "mail is down: no image yet").about(&mail())
    ]);

    let after = |ms| Verdict::of(&home, Some(&state), NOW + ms);
    let needs_a_person = |ms| {
        after(ms).problems.iter().any(|it| it.code == ProblemCode::ServiceWaiting && it.needs_a_person())
    };
    assert_eq!([needs_a_person(60_000), needs_a_person(FIRST_START_TIMEOUT_MS)], [false, true]);
    assert!(after(60_000).text.starts_with("mail is starting."), "{}", after(60_000).text);
}

#[test]
fn too_few_copies_call_for_a_new_radiator_when_there_is_none_to_switch_on() {
    let (mut state, view) = healthy();
    state.volumes.values_mut().for_each(|volume| volume.in_sync.retain(|node| *node == 1));
    let remedy = |state: &State| {
        let problems = verdict(state, &view, NOW).problems;
        problems.into_iter().find(|it| it.code == ProblemCode::VolumeDegraded).unwrap().hint.unwrap()
    };
    assert!(remedy(&state).starts_with("switch on another radiator"), "{}", remedy(&state));
    state.members.retain(|node, _| *node == 1);
    assert!(remedy(&state).starts_with("add a radiator with `thermidor invite`"), "{}", remedy(&state));
}

#[test]
fn the_volumes_that_lack_copies_after_a_rescue_are_one_problem() {
    let (mut state, view) = healthy();
    done(&mut state, thermidor_model::Command::RaiseGeneration { generation_was: 1, remain: vec![1] });
    let volume = state.volumes.values().next().unwrap().clone();
    state.volumes.insert("wiki".parse().unwrap(), volume);

    let result = verdict(&state, &view, NOW);
    let causes =
        Vec::from_iter(result.causes().into_iter().filter(|it| it.code == ProblemCode::VolumeDegraded));
    let [cause] = causes[..] else { panic!("{causes:?}") };
    assert_eq!(cause.heading(), "The data of the home has too few copies");
    assert!(cause.hint.as_ref().unwrap().starts_with("add a radiator"), "{cause:?}");
    assert_eq!(result.consequences(cause).len(), 2);
}

#[test]
fn the_problems_of_a_stopped_service_keep_their_entries_and_need_nobody() {
    let (state, view) = healthy();
    let mut home = HomeStatus::of(&state, Some(&view));
    home.services[0].state = ServiceState::Down;
    home.services[0].down_on_purpose = true;
    home.add_problems([Problem::new(ProblemCode::StepFailed, "mail: no such image").about(&mail())]);
    let result = Verdict::of(&home, Some(&state), NOW);
    assert_eq!(codes(&result.problems), ["step-failed"]);
    assert!(result.causes().is_empty() && !result.needs_a_person(), "{result:?}");
    assert!(result.problems[0].is_moot());
}

#[test]
fn an_app_that_was_crashing_is_not_running_as_soon_as_it_has_moved() {
    use thermidor_model::app_start::{PartReport, PartState};
    let (mut state, mut view) = healthy();
    let crashing = Problem::new(ProblemCode::PartUnwell, "it crashes").about(&mail());
    thermidor_model::testing::report_problem(&mut state, 0, &crashing);
    for (unchanged_ms, condition) in [(1_000, Condition::Starting), (20_000, Condition::Running)] {
        let instance = view.reports.get_mut(&1).unwrap().instances.get_mut(&mail()).unwrap();
        instance.parts.insert("web".into(), PartReport::new(PartState::Runs, ""));
        instance.serving.unchanged_ms = unchanged_ms;
        let home = HomeStatus::of(&state, Some(&view));
        assert_eq!(Condition::of(&home, &home.services[0]), condition);
    }
}
