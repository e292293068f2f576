//! The messages that a household gets for each sequence of faults: [`review`] decides, and [`Digest::of`] words them.

use super::*;
use thermidor_model::notification::review;
use thermidor_model::problem::Delays;
use thermidor_model::testing::{flood, mail, plain_service, record, serving_home};
use thermidor_model::{Command, ProblemCode::*, ProblemSubject, Proposal, State};

const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const SERVICES: [&str; 7] = ["blog", "dns", "files", "mail", "photos", "vault", "wiki"];

/// What is true from a second on, until the next step says otherwise.
#[derive(Clone)]
enum Step {
    Sees(Vec<Problem>),
    /// Nothing is seen, and nothing can be.
    Unknown,
    Happens(Fact),
    Does(fn(&mut State)),
    /// Whether any channel takes messages.
    ChannelsWork(bool),
}
use Step::*;

/// Simulates ten hours, and returns each message with its second and its priority.
fn messages(steps: &[(u64, Step)]) -> Vec<String> {
    let mut state = serving_home(3, 1);
    state.notified = state.next_event - 1;
    for name in SERVICES {
        state
            .declared
            .as_mut()
            .unwrap()
            .spec
            .services
            .entry(name.parse().unwrap())
            .or_insert_with(plain_service);
    }

    let mut seen = Vec::new();
    let mut is_unknown = false;
    let mut channels_work = true;
    let mut messages = Vec::new();
    for second in (0..10 * HOUR).step_by(5) {
        let at_ms = (1000 * HOUR + second) * 1000;
        for (_, step) in steps.iter().filter(|(at, _)| *at == second) {
            match step.clone() {
                Sees(problems) => {
                    seen = problems;
                    is_unknown = false;
                }
                Unknown => {
                    seen = Vec::new();
                    is_unknown = true;
                }
                Happens(fact) => record(&mut state, at_ms, fact),
                Does(change) => change(&mut state),
                ChannelsWork(work) => channels_work = work,
            }
        }

        if let Some(review) = review(&state, &seen, |_| is_unknown, at_ms) {
            state.apply(&Proposal { at_ms, command: Command::Review { review: Box::new(review) } });
            // Each review may be a new leader's, which has only the stored state.
            state = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
        }

        while channels_work && !state.outbox.is_empty() {
            let events = next_events(&state.outbox);
            let digest = Digest::of("maison", &events, &seen);
            messages.push(format!(
                "{second} s, {}: {}",
                digest.headline.urgency as u8,
                digest.body.trim_end()
            ));
            let numbers = events.iter().map(|event| event.number).collect();
            state.apply(&Proposal { at_ms, command: Command::Delivered { numbers } });
        }
    }
    messages
}

fn problem(code: ProblemCode, subject: ProblemSubject, remedy: &str) -> Problem {
    let id = ProblemId::new(code.clone(), subject.clone());
    Problem::new(code, title(&id)).about(subject).with_hint(remedy)
}

fn cave(code: ProblemCode, remedy: &str) -> Problem {
    problem(code, ProblemSubject::Radiator { name: "cave".into() }, remedy)
}

fn salon() -> ProblemSubject {
    ProblemSubject::Radiator { name: "salon".into() }
}

fn away() -> Problem {
    cave(RadiatorUnreachable, "switch it on")
}

fn full() -> Problem {
    cave(DiskFull, "free some space")
}

fn service(code: ProblemCode, name: &str) -> Problem {
    problem(code, ProblemSubject::Service { name: name.into() }, "read its logs")
}

fn degraded(name: &str) -> Problem {
    problem(VolumeDegraded, ProblemSubject::Volume { name: name.into() }, "add a copy")
}

fn because(cause: &Problem, consequence: Problem) -> Problem {
    Problem { cause: Some(cause.id()), ..consequence }
}

fn catching_up(name: &str) -> Problem {
    Problem { severity: Severity::Notice, ..degraded(name) }
}

fn failover(service: &str) -> Step {
    let service = service.parse().unwrap();
    Happens(ServiceEvent::FailedOver { service, from: "cave".into(), to: "salon".into() }.into())
}

fn outage() -> Step {
    Happens(
        OutageEvent::Ended { lasted_ms: 600_000, cause: OutageCause::PowerCut, were_only_paused: false }
            .into(),
    )
}

fn nothing() -> Step {
    Sees(Vec::new())
}

const FULL: &str = "120 s, 3: cave is running out of space. Free some space.";
const OUTAGE: &str =
    "the home has a majority again; all services were down for 10 min: its radiators were off";

#[test]
fn each_sequence_of_faults_has_its_messages() {
    let unplugged = || {
        let consequences = SERVICES.map(|name| because(&away(), degraded(name)));
        Sees([vec![away()], consequences.to_vec()].concat())
    };
    let sick = || service(ServiceSick, "mail");
    let down = || service(ServiceDown, "mail");
    let flapping = |interval: u64, times: u64, first: Step, second: Step| -> Vec<(u64, Step)> {
        (0..times)
            .flat_map(|n| [(2 * n * interval, first.clone()), ((2 * n + 1) * interval, second.clone())])
            .collect()
    };

    let table: Vec<(&str, _, Vec<String>)> = vec![
        ("a problem that passes by itself", vec![(0, Sees(vec![full()])), (115, nothing())], vec![]),
        (
            "a problem that lasts, while routine events flood the list",
            vec![(0, Sees(vec![full()])), (300, Does(flood)), (30 * MINUTE, nothing())],
            vec![FULL.into(), "1860 s, 2: solved after 30 min: cave is running out of space".into()],
        ),
        (
            "one pulled plug, with seven volumes and four failovers",
            vec![
                (5, Sees(vec![away()])),
                (10, failover("mail")),
                (10, failover("photos")),
                (10, unplugged()),
                (15, failover("wiki")),
                (60, failover("blog")),
                (605, Sees(SERVICES.map(catching_up).to_vec())),
                (1200, nothing()),
            ],
            vec![
                "25 s, 3: cave does not answer. salon has taken over mail, photos and wiki. As a result: The data of blog \
                 has too few copies (also dns, files, mail and 3 more). Switch it on."
                    .into(),
                "665 s, 2: solved after 10 min: cave does not answer".into(),
            ],
        ),
        (
            "a reboot of a radiator that has copies",
            vec![(0, unplugged()), (100, Sees(vec![degraded("mail")])), (130, nothing())],
            vec![],
        ),
        (
            "a failover from a radiator that is back at once",
            vec![(0, Sees(vec![away()])), (10, failover("mail")), (15, nothing())],
            vec![format!("30 s, 3: {}", {
                let Happens(fact) = failover("mail") else { unreachable!() };
                Wording::of(&fact)
            })],
        ),
        (
            "copies that are still catching up an hour after their cause",
            vec![
                (0, Sees(vec![away(), because(&away(), degraded("mail"))])),
                (300, Sees(vec![catching_up("mail")])),
            ],
            vec![
                "120 s, 3: cave does not answer. As a result: The data of mail has too few copies. Switch it on.".into(),
                "360 s, 2: solved after 5 min: cave does not answer".into(),
                "3900 s, 3: The data of mail has too few copies. Add a copy.".into(),
            ],
        ),
        (
            "an unhealthy service without a cause",
            vec![(0, Sees(vec![sick()])), (300, nothing())],
            vec![
                "20 s, 4: mail is not working properly. Read its logs.".into(),
                "315 s, 2: solved after 5 min: mail is not working properly".into(),
            ],
        ),
        (
            "an unhealthy service whose cause shows a moment later, and which outlasts it",
            vec![(0, Sees(vec![sick()])), (10, Sees(vec![full(), because(&full(), sick())])), (610, Sees(vec![sick()]))],
            vec![
                "130 s, 4: cave is running out of space. As a result: mail is not working properly. Free some space.".into(),
                "670 s, 2: solved after 10 min: cave is running out of space".into(),
                "730 s, 4: mail is not working properly. Read its logs.".into(),
            ],
        ),
        (
            "an app that crashes, and is well for a moment after each start",
            flapping(10, 9, Sees(vec![sick()]), nothing()),
            vec![
                "20 s, 4: mail is not working properly. Read its logs.".into(),
                "185 s, 2: solved after 2 min: mail is not working properly".into(),
            ],
        ),
        ("a service that is unhealthy for a moment", vec![(0, Sees(vec![sick()])), (15, nothing())], vec![]),
        (
            "one problem that ends just as another one is due",
            vec![(0, Sees(vec![full()])), (300, nothing()), (340, Sees(vec![sick()]))],
            vec![
                FULL.into(),
                "360 s, 2: solved after 5 min: cave is running out of space".into(),
                "360 s, 4: mail is not working properly. Read its logs.".into(),
            ],
        ),
        (
            "a later consequence that is no worse than its cause",
            vec![(0, Sees(vec![full()])), (600, Sees(vec![full(), because(&full(), service(NoStandby, "mail"))]))],
            vec![FULL.into()],
        ),
        (
            "later consequences that are worse",
            vec![
                (0, Sees(vec![full()])),
                (600, Sees(vec![full(), because(&full(), down()), because(&full(), service(ServiceDown, "wiki"))])),
            ],
            vec![FULL.into(), "720 s, 4: mail can't start. Cause: cave is running out of space. Free some space.".into()],
        ),
        (
            "copies that are lost long after their cause was sent",
            vec![(0, Sees(vec![full()])), (600, Sees(vec![full(), because(&full(), degraded("mail"))]))],
            vec![
                FULL.into(),
                "720 s, 3: The data of mail has too few copies. Cause: cave is running out of space. Free some space.".into(),
            ],
        ),
        (
            "a consequence whose cause comes and goes",
            flapping(MINUTE, 3, Sees(vec![down()]), Sees(vec![full(), because(&full(), down())])),
            vec!["300 s, 4: cave is running out of space. As a result: mail can't start. Free some space.".into()],
        ),
        (
            "a problem that comes and goes twenty times",
            flapping(5 * MINUTE, 20, Sees(vec![full()]), nothing()),
            vec![
                FULL.into(),
                "360 s, 2: solved after 5 min: cave is running out of space".into(),
                "720 s, 3: cave is running out of space. Free some space.".into(),
                "13500 s, 2: solved after 3 h: cave is running out of space".into(),
            ],
        ),
        ("a problem that can no longer be observed", vec![(0, Sees(vec![full()])), (600, Unknown)], vec![FULL.into()]),
        (
            "a service that is stopped instead of mended",
            vec![(0, Sees(vec![down()])), (600, Unknown), (600, Does(|state| state.overrides.stopped.extend([mail()])))],
            vec![
                "120 s, 4: mail can't start. Read its logs.".into(),
                "660 s, 2: closed after 10 min, because mail was stopped: mail can't start".into(),
            ],
        ),
        (
            "one failure of two radiators, which the verdict has merged, and of which the first ends",
            vec![
                (0, Sees(vec![full().affecting([salon()])])),
                (600, Sees(vec![problem(DiskFull, salon(), "free some space")])),
            ],
            vec![
                "120 s, 3: cave is running out of space (also salon). Free some space.".into(),
                "660 s, 2: solved after 10 min: cave is running out of space".into(),
            ],
        ),
        (
            "the same problem in seven services",
            vec![(0, Sees(SERVICES.map(|name| service(ServiceDown, name)).to_vec()))],
            vec!["120 s, 4: blog can't start (also dns, files, mail and 3 more). Read its logs.".into()],
        ),
        (
            "a second fault with the same code and subject",
            vec![
                (0, Sees(vec![cave(Heat, "change the battery").with_aspect("sensor")])),
                (600, Sees(vec![cave(Heat, "change the battery").with_aspect("sensor"), cave(Heat, "unplug it").with_aspect("plug")])),
            ],
            vec![
                "120 s, 3: cave may not be heated properly. Change the battery.".into(),
                "720 s, 3: cave may not be heated properly. Unplug it.".into(),
            ],
        ),
        (
            "notices, of which one asks to be sent",
            vec![(0, Sees(vec![service(ImageAwaited, "mail"), cave(WindowOpen, "close it").notified_after(Delays::SHORT)]))],
            vec!["20 s, 3: A window is open in cave. Close it.".into()],
        ),
        (
            "the same news every 40 minutes",
            vec![(0, outage()), (40 * MINUTE, outage()), (80 * MINUTE, outage())],
            vec![format!("5 s, 3: {OUTAGE}"), format!("4805 s, 3: {OUTAGE}")],
        ),
        (
            "a problem that begins, ends and returns while no channel works",
            vec![
                (0, ChannelsWork(false)),
                (0, Sees(vec![full()])),
                (300, nothing()),
                (600, outage()),
                (600, Sees(vec![full()])),
                (900, ChannelsWork(true)),
            ],
            vec![format!("900 s, 3: cave is running out of space. Free some space.\n{OUTAGE}")],
        ),
    ];

    let mut wrong = Vec::new();
    for (name, steps, expected) in table {
        let sent = messages(&steps);
        if sent != expected {
            wrong.push(format!("{name}: {sent:#?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_clock_that_was_years_ahead_holds_up_no_message() {
    let mut state = serving_home(3, 1);
    state.notified = state.next_event - 1;
    let Happens(news) = outage() else { unreachable!() };
    record(&mut state, u64::MAX / 2, news);

    for at_ms in [u64::MAX / 2, 1_000, 121_000] {
        let review = Box::new(review(&state, &[full()], |_| false, at_ms).unwrap());
        state.apply(&Proposal { at_ms, command: Command::Review { review } });
    }
    assert_eq!(Digest::of("maison", &state.outbox, &[]).body.lines().count(), 2);
}

#[test]
fn a_problem_that_is_gone_before_its_message_leaves_has_the_usual_words_and_its_details() {
    let began = ProblemEvent::Began {
        id: full().id(),
        cause: None,
        details: "2 MiB\nare free".into(),
        is_sent: true,
    };
    let digest = Digest::of("maison", &[Event { number: 7, at_ms: 0, fact: began.into() }], &[]);

    assert_eq!((digest.up_to, digest.headline.title.as_deref()), (7, Some("cave is running out of space")));
    assert_eq!(
        digest.body,
        "cave is running out of space. A radiator with a full disk can't keep its copies up to date. Free some space on \
         that disk, but delete nothing in Thermidor's data folder. Details: 2 MiB are free.\n"
    );
}
