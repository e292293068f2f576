//! Renders the headline that sums up the home's state, and a card for each problem with its remedy.

use super::locale::{Language, Locale};
use super::restores::waiting_text;
use super::scene::{Scene, capitalized};
use super::translations::Word;
use super::widgets::{action, icon, marked, sentence};
use maud::{Html, html};
use std::mem::discriminant;
use thermidor_api::format::listed;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::{Health, HomeSummary};
use thermidor_api::verdict::{survives_a_failure, titles};
use thermidor_model::problem::marked_command;
use thermidor_model::{Problem, ProblemCode, ProblemSubject};

pub(super) fn urgent<'s>(scene: &'s Scene<'_>) -> Vec<&'s Problem> {
    scene.verdict.causes().into_iter().filter(|it| it.needs_a_person()).collect()
}

/// Describes the state of mail and apps, and adds the reason if the home has no majority.
pub(super) fn first_sentence(glance: &HomeSummary, locale: &Locale) -> String {
    let stands_still =
        |health| if !glance.quorum && health == Health::Failing { Health::Stopped } else { health };
    let of_mail = glance.mail.map(|health| match stands_still(health) {
        Health::Failing => Word::MailFailing,
        Health::Unknown => Word::MailUnknown,
        Health::Changing => Word::MailChanging,
        Health::Running => Word::MailRunning,
        Health::Stopped => Word::MailStopped,
    });
    let of_apps = glance.apps.map(|(health, count)| match stands_still(health) {
        Health::Failing if count == 1 => Word::AppFailing,
        Health::Failing => Word::AppsFailing,
        Health::Unknown => Word::AppsUnknown,
        Health::Changing => Word::AppsChanging,
        Health::Running => Word::AppsRunning,
        Health::Stopped => Word::AppsStopped,
    });

    let words = match (of_mail, of_apps) {
        (Some(Word::MailRunning), Some(Word::AppsRunning)) => vec![Word::AllRunning],
        (Some(Word::MailStopped), Some(Word::AppsStopped)) => vec![Word::AllStopped],
        (None, None) if glance.quorum => vec![Word::HomeIsReady],
        _ => of_mail.into_iter().chain(of_apps).collect(),
    };

    let failing = glance.apps.map_or(0, |(_, count)| count);
    let mut sentences: Vec<_> = words
        .into_iter()
        .map(|word| match word {
            Word::AppsFailing => locale.fill(word, &[&failing]),
            _ => locale.say(word).to_owned(),
        })
        .collect();
    if !glance.quorum {
        sentences.push(match glance.unreachable {
            0 => locale.say(Word::Electing).to_owned(),
            1 => locale.fill(Word::OneIsSilent, &[&glance.machines]),
            many => locale.fill(Word::ManyAreSilent, &[&many, &glance.machines]),
        });
    }
    sentences.join(" ")
}

pub(super) fn headline(scene: &Scene<'_>) -> Html {
    let urgent = urgent(scene);
    let first_urgent = if scene.home.quorum { urgent.first() } else { None };
    let warning = first_urgent.map(|first| match &first.subject {
        ProblemSubject::Radiator { name } | ProblemSubject::Service { name }
            if urgent.iter().all(|it| it.subject == first.subject) =>
        {
            scene.locale.fill(Word::NeedsALook, &[&scene.title(name)])
        }
        _ => scene.say(Word::SomethingNeedsALook).to_owned(),
    });

    html! {
        h1 #headline aria-live="polite" {
            (first_sentence(&scene.view.summary(), scene.locale))
            @if let Some(warning) = warning { " " a href="#problems" { (warning) } }
        }
    }
}

/// Renders the card that says which radiators may be switched off, and whether a tie-breaker protects the home.
pub(super) fn plugs(scene: &Scene<'_>) -> Html {
    let say = |word, names: &[String]| {
        scene.locale.fill(word, &[&Vec::from_iter(names.iter().map(|name| scene.title(name))).join(", ")])
    };
    let Some(plugs) = &scene.verdict.plugs else { return html! {} };

    let (heading, spare) = match &plugs.spare[..] {
        [one, other] if plugs.armed => {
            (scene.locale.fill(Word::SwitchOneOff, &[&scene.title(one), &scene.title(other)]), None)
        }
        [] => (say(Word::KeepOn, &plugs.keep_on), None),
        names => (say(Word::KeepOn, &plugs.keep_on), Some(say(Word::MaySwitchOff, names))),
    };
    let protection = if plugs.armed {
        survives_a_failure(scene.home).then_some(Word::SurvivesEither)
    } else {
        scene.home.tie_breaker.is_some().then_some(Word::NotArmed)
    };

    html! {
        section #plugs .card {
            h2 { (icon("info")) (heading) }
            @if let Some(spare) = spare { p { (spare) } }
            @if let Some(word) = protection { p { (scene.say(word)) } }
        }
    }
}

/// Returns the button that may fix a problem: its label, advice that refers to it, and its action.
fn remedy(problem: &Problem) -> Option<(&'static str, &'static str, PageAction)> {
    let (ProblemSubject::Radiator { name } | ProblemSubject::Service { name }) = &problem.subject else {
        let advice = "check the address that the details name, then send a test";
        return (problem.code == ProblemCode::NotifyFails).then_some((
            "Send a test",
            advice,
            PageAction::TestNotifications,
        ));
    };
    Some(match problem.code {
        ProblemCode::RadiatorUnreachable => (
            "It’s off on purpose",
            "check its power and its network cable. If you have unplugged it, say so here",
            PageAction::Off { radiator: name.parse().ok()?, power_off: true },
        ),
        ProblemCode::RadiatorStillOff => {
            ("Switch it on", "switch it on to use it again", PageAction::On { radiator: name.parse().ok()? })
        }
        ProblemCode::Heat | ProblemCode::Price => (
            "Test its sensors",
            "check the battery and the connection of what the details name, then test it",
            PageAction::TestSensors { radiator: name.parse().ok()? },
        ),
        ProblemCode::ServiceSilent => (
            "Restart it",
            "look at its log, or restart it",
            PageAction::Restart { service: name.parse().ok()? },
        ),
        ProblemCode::BackupAtRisk => (
            "Back up now",
            "check that the place for its backups is connected, then back up",
            PageAction::BackUp { service: problem.service().and_then(|it| it.parse().ok()) },
        ),
        _ => return None,
    })
}

/// Returns a problem's title, in which a room or an app is called as on its card.
pub(super) fn title(scene: &Scene<'_>, problem: &Problem, language: Language) -> String {
    let name = problem.subject.name().map(|name| match problem.subject {
        ProblemSubject::Secret { .. } => name.to_owned(),
        _ => scene.title(name),
    });
    titles(&problem.code, name.as_deref())[language as usize].clone()
}

/// Renders the cards of the problems that match, or that have caused one that does.
pub(super) fn cards(scene: &Scene<'_>, is_wanted: impl Fn(&Problem) -> bool) -> Html {
    let is_shown =
        |it: &&Problem| is_wanted(it) || scene.verdict.consequences(it).into_iter().any(&is_wanted);
    html! { @for problem in scene.verdict.causes().into_iter().filter(is_shown) { (card(scene, problem)) } }
}

/// Renders a problem's card, for an admin.
pub(super) fn card(scene: &Scene<'_>, problem: &Problem) -> Html {
    let service = problem.service().filter(|name| scene.view.apps.contains_key(*name));
    if matches!(problem.code, ProblemCode::RestoreStuck | ProblemCode::BackupMayBeNewer)
        && let Some(waiting) = service.and_then(|name| waiting_text(scene, name))
    {
        return html! {
            section.card.problem.warn lang="en" data-problem=(problem.id()) {
                h2 { (icon("warn")) span { (title(scene, problem, Language::English)) } }
                p.remedy { (sentence(&waiting)) }
                .do { a.button.first href="/backups" { "Show the restore" } }
            }
        };
    }

    let more = match (&problem.code, service) {
        (ProblemCode::BackupAtRisk, _) => ("/backups".to_owned(), "Show the backups"),
        (_, Some(name)) => (format!("/apps/{name}"), "Show its log"),
        _ => ("/system#events".to_owned(), "What happened"),
    };
    let hint = match (&problem.hint, problem.needs_a_person()) {
        (Some(hint), _) => hint,
        (None, true) => "`thermidor doctor` checks the home, and says how to fix each fault",
        (None, false) => "nothing needs to be done now",
    };

    let consequences = scene.verdict.consequences(problem);
    let is_alike = |it: &&ProblemSubject| discriminant(*it) == discriminant(&problem.subject);
    let others = Vec::from_iter(
        problem.affects.iter().filter(is_alike).filter_map(|it| Some(scene.title(it.name()?))),
    );
    let remedy = remedy(problem);
    // Advice for a terminal moves into the details if a button does the same.
    let is_for_terminal = |page_action: &PageAction| {
        marked_command(hint).is_some_and(|command| page_action.command().starts_with(command))
    };
    let advice = remedy
        .as_ref()
        .filter(|(.., page_action)| is_for_terminal(page_action))
        .map(|(_, advice, _)| *advice);

    html! {
        section.card.problem.warn[problem.needs_a_person()] lang="en" data-problem=(problem.id()) {
            h2 { (icon(if problem.needs_a_person() { "warn" } else { "info" })) span { (title(scene, problem, Language::English)) } }
            @if problem.since_ms.is_some() || problem.meaning.is_some() {
                p {
                    @if problem.since_ms.is_some() { "Since " (scene.when(problem.since_ms)) ". " }
                    (marked(&capitalized(problem.meaning.as_deref().unwrap_or_default())))
                    @if !others.is_empty() { " This also affects " (listed(&others)) "." }
                }
            }
            @for it in consequences.iter().filter(|it| it.title != problem.title) { p { "As a result: " (title(scene, it, Language::English)) "." } }
            p.remedy { (sentence(advice.unwrap_or(hint))) }
            details {
                summary { "Details" }
                @for it in [problem].iter().chain(&consequences) { p { (marked(&it.text)) } }
                @if advice.is_some() { p { (sentence(hint)) } }
            }
            .do {
                a.button.first href=(more.0) { (more.1) }
                @if let Some((label, _, page_action)) = &remedy { (action(scene, label, page_action)) }
            }
        }
    }
}

/// What the home lacks although nothing has failed.
pub(super) fn to_do(scene: &Scene<'_>) -> Html {
    html! {
        @if !scene.verdict.to_do.is_empty() {
            section #to-do .card lang="en" {
                h2 { "To do" }
                ul.rows {
                    @for item in &scene.verdict.to_do {
                        li { div {
                            span.tile { (icon("info")) }
                            span {
                                (sentence(&item.text))
                                small {
                                    (sentence(item.hint.as_deref().unwrap_or("see `thermidor status`")))
                                    @if item.code == ProblemCode::NobodyToNotify { " You can also " a href="/system#notifications" { "set up ntfy on this page" } "." }
                                }
                            }
                        } }
                    }
                }
            }
        }
    }
}
