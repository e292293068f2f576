//! The verdict agrees with what a client finds, and reaches a server on the client's machine.

use parking_lot::Mutex;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::verdict::{Level, Verdict};
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Member};
use thermidor_lab::{CLIENT, switch};
use thermidor_tests::homes::agreement::Observation;
use thermidor_tests::homes::three_radiators::RecordHome;

const TIMEOUT: Duration = Duration::from_secs(240);

/// The path with its query, and the body of each request.
type Requests = Arc<Mutex<Vec<(String, String)>>>;

pub(super) fn server(home: &Home) -> (SocketAddr, Requests) {
    let listener = home.lab.as_client(|| TcpListener::bind((switch::address(CLIENT), 0))).unwrap().unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Requests::default();
    let recorded = requests.clone();
    let handle = move |mut stream: &TcpStream| -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = String::new();
        reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
        let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default().to_owned();
        recorded.lock().push((path, body));
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
    };

    std::thread::spawn(move || {
        for failed in listener.incoming().filter_map(|stream| stream.and_then(|it| handle(&it)).err()) {
            eprintln!("a client of {address} has gone: {failed}");
        }
    });
    (address, requests)
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let poll = || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(condition().then_some(()))
    };
    until(TIMEOUT, what, poll).unwrap();
}

/// Waits until the verdict on salon is so, and a client finds the same.
fn agrees(record: &RecordHome, level: Level, exit_code: i32) -> Verdict {
    let salon = record.radiator("salon").unwrap();
    let check = || salon.thermidor(&["status", "--check"], 60).unwrap().status.code();
    let sight =
        record.agrees(&level.to_string(), |sight| sight.verdict.level == level && check() == Some(exit_code));
    sight.unwrap().verdict
}

/// Runs `thermidor edit` on a radiator that has no home.yaml, with an editor that appends `lines`.
fn append_by_edit(home: &Home, lines: &str) {
    let bureau = home.lab.radiator("bureau").unwrap();
    let more = bureau.dir().join("more.yaml");
    std::fs::write(&more, lines).unwrap();
    let mut edit = bureau.thermidor_command(&["edit", "--yes"], 60).unwrap();
    let printed = edit.env("VISUAL", format!("cat {} >>", more.display())).output().unwrap();
    assert!(printed.status.success(), "{printed:?}");
}

#[test]
fn a_heater_counts_as_far_as_its_plug_reports_heat() {
    let home = Home::new(thermidor_tests::lab("plug-reports", &["salon"], &[]).unwrap(), "salon");
    home.form().unwrap();
    let (plug, requests) = server(&home);
    let reported = home.lab.radiator("salon").unwrap().dir().join("plug");
    home.apply(&format!(
        "home: maison\nradiators:\n  salon:\n    heats: room\n    power: 50\n    sensor: {{ command: [echo, \"12\"] }}\n    \
         comfort: {{ target: 20 }}\n    element:\n      power: 1000\n      reports: {{ file: {} }}\n      \
         http: {{ on: \"http://{plug}/on?timer=120\", off: \"http://{plug}/off\" }}\n",
        reported.display()
    ))
    .unwrap();

    let shows = |what: &str, wanted: &dyn Fn(&Member) -> bool| {
        home.wait(TIMEOUT.as_secs(), what, |status| wanted(&status.radiators[0])).unwrap();
    };
    shows("the missing report", &|salon| salon.troubles.iter().any(|it| it.contains("`element.reports`")));
    wait_until("the plug to be switched on", || {
        requests.lock().iter().any(|(path, _)| path.starts_with("/on?"))
    });
    for (report, watts) in [("940", 940.0), ("0", 0.0), ("on", 1000.0), ("off", 0.0)] {
        std::fs::write(&reported, report).unwrap();
        shows(report, &|salon| salon.heat.as_ref().is_some_and(|heat| heat.given.element == watts));
    }
}

#[test]
fn each_failure_is_in_the_verdict_and_is_sent_once_when_it_begins_and_when_it_ends() {
    let mut record = RecordHome::form("verdict").unwrap();
    record.home.switch_to("salon");
    let home = &record.home;
    let (address, requests) = server(home);
    let count = |path: &str, text: &str| {
        requests.lock().iter().filter(|(to, body)| to.starts_with(path) && body.contains(text)).count()
    };
    let is_safe = |sight: &Observation| {
        sight.is_healthy()
            && sight.verdict.text == "record is running. The home survives the loss of any one radiator."
    };
    let healthy = record.agrees("a new home", is_safe).unwrap().verdict;
    assert_eq!(healthy.to_do.len(), 2, "{healthy:?}");

    // Notifications are set up.
    let old = home.lab.radiator("salon").unwrap().dir().join("old.yaml");
    std::fs::write(&old, home.run_here(&["home-yaml"]).unwrap()).unwrap();
    home.set_secret("topic", &format!("http://{address}/topic")).unwrap();
    let url = |path| format!("\"http://{address}/{path}\"");
    append_by_edit(
        home,
        &format!(
            "silence: [ backup ]\nnotify: {{ ntfy: secret:topic, webhook: {}, heartbeat: {} }}\n",
            url("hook"),
            url("beat"),
        ),
    );

    wait_until("nothing to be left to do", || agrees(&record, Level::Good, 0).to_do.is_empty());
    let printed = home
        .lab
        .radiator("salon")
        .unwrap()
        .thermidor(&["apply", "--dry-run", old.to_str().unwrap()], 60)
        .unwrap();
    assert!(String::from_utf8_lossy(&printed.stderr).contains("lacks 2 of its lines"), "{printed:?}");

    wait_until("a heartbeat", || count("/beat", "") > 0);
    home.run_here(&["notify", "test"]).unwrap();
    assert_eq!([count("/topic", "this is a test"), count("/hook", "this is a test")], [1, 1]);

    home.run_here(&["target", "salon", "19"]).unwrap();
    home.run_here(&["target", "salon", "+2", "--until", "5s"]).unwrap();
    wait_until("the target to end", || {
        let events = home.run_here(&["events", "-n", "3"]).unwrap();
        events.contains("set to 21 °C") && events.contains("salon follows the target in home.yaml again")
    });

    // One radiator is lost, and then the majority.
    home.lab.radiator("ballon").unwrap().power_off().unwrap();
    assert!(agrees(&record, Level::Attention, 1).problems[0].text.starts_with("ballon does not answer"));
    wait_until("a message about ballon", || {
        count("/topic", "ballon does not answer. record has 2 of 3 copies") > 0
    });

    // What was sent and not recorded as sent is sent again.
    wait_until("the home to record that", || {
        let state =
            client::call(&home.lab.radiator("salon").unwrap().paths().unwrap(), request::State).unwrap();
        state.is_reported(&"radiator-unreachable/radiator/ballon".to_owned().into())
            && state.outbox.is_empty()
    });
    home.lab.radiator("bureau").unwrap().power_off().unwrap();
    agrees(&record, Level::Down, 3);
    let beats = count("/beat", "");
    // The service is paused if it ran on salon, and else stopped.
    wait_until("salon to speak by itself", || count("/topic", "salon reports: record is ") > 0);
    assert_eq!(count("/beat", ""), beats, "the monitor must notice that the service is down");

    // Both return, and each message has been sent once.
    for name in ["bureau", "ballon"] {
        home.lab.radiator(name).unwrap().power_on().unwrap();
    }
    agrees(&record, Level::Good, 0);
    wait_until("the end of both", || {
        count("/hook", "solved after") > 0 && count("/topic", "solved after") > 0
    });

    for text in [
        "ballon does not answer. record has",
        "salon reports",
        "a majority again; all services were",
        "solved after",
    ] {
        let begun = |(to, body): &&(String, String)| {
            to.starts_with("/topic")
                && body.lines().any(|line| {
                    line.contains(text) && (text == "solved after" || !line.starts_with("solved"))
                })
        };
        let all = requests.lock().clone();
        assert_eq!(all.iter().filter(begun).count(), 1, "{text}: {all:#?}");
    }
    home.lab.ensure_no_panic().unwrap();
}
