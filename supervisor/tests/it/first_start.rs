//! The units run from the installation on, so a daemon starts on a machine that belongs to no home yet.

use crate::program::{Daemon, once_it_works, start, thermidor};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

fn stderr_of(output: Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_daemon_waits_for_a_home_and_starts_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let status = thermidor(dir.path(), &["status"]).output().unwrap();
    assert_eq!(status.status.code(), Some(1));
    let text = stderr_of(status);
    assert!(text.contains("belongs to no home") && text.contains("thermidor join"), "{text}");

    let mut daemon = Daemon(thermidor(dir.path(), &["run"]).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(daemon.0.stderr.take().unwrap()).lines().map(|line| line.unwrap());
    assert!(log.any(|line| line.contains("waiting for `thermidor init`")), "it ended");
    // The log must still be read, or the daemon would wait for room in the pipe.
    let rest = std::thread::spawn(move || log.collect::<Vec<_>>().join("\n"));

    let init = ["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"];
    let output = thermidor(dir.path(), &init).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout.clone()).unwrap();
    let last = printed.lines().last().unwrap_or_default();
    assert!(last.starts_with("thermidor join thermidor-1/maison/"), "{output:?}");
    let text = stderr_of(output);
    assert!(text.contains("within an hour") && text.contains("! container engine: can't connect"), "{text}");
    assert!(text.lines().last().unwrap().starts_with("✓ maison answers at 127.0.0.1:"), "{text}");

    let status = thermidor(dir.path(), &["status"]).output().unwrap();
    let alive = daemon.0.try_wait().unwrap().is_none();
    drop(daemon);
    assert!(alive && status.status.success(), "{status:?}\n{}", rest.join().unwrap());
}

#[test]
fn an_address_that_this_machine_lacks_leaves_no_home_behind() {
    let dir = tempfile::tempdir().unwrap();
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let init = |listen: &str| {
        let arguments = ["init", "maison", "--radiator", "salon", "--listen", listen];
        thermidor(dir.path(), &arguments).output().unwrap()
    };

    // This address is reserved for documentation, so no machine has it.
    let text = stderr_of(init("192.0.2.7"));
    assert!(
        text.contains("does not have the address 192.0.2.7") && text.contains("ip -brief address"),
        "{text}"
    );

    let text = stderr_of(init(&other.local_addr().unwrap().to_string()));
    assert!(text.contains("another program listens on"), "{text}");
    assert!(text.contains(&format!("(process {}) uses it", std::process::id())), "{text}");
    assert!(init("127.0.0.1:0").status.success(), "it can still be created");
}

/// Runs a command on a terminal of its own, on which `answer` is typed.
fn run_on_terminal(dir: &Path, command: &str, answer: &str) -> Output {
    let line = format!("{} {command}", env!("CARGO_BIN_EXE_thermidor"));
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).env("THERMIDOR_DATA", dir.join("data"));
    script.env("THERMIDOR_DOCKER", dir.join("no-engine.sock"));

    let script = script.env("THERMIDOR_RUN", dir.join("run")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().unwrap();
    child.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn leaving_for_good_needs_consent_also_without_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let no = String::from_utf8(run_on_terminal(dir.path(), "leave cave", "n\n").stdout).unwrap();
    assert!(no.contains("cave leaves the home for good") && no.contains("nothing was changed"), "{no}");

    let unasked = stderr_of(thermidor(dir.path(), &["leave", "cave"]).output().unwrap());
    assert!(unasked.contains("nothing was changed") && unasked.contains("leave cave --yes"), "{unasked}");

    // There is no home, so what follows the question is refused.
    let confirmed = [
        String::from_utf8(run_on_terminal(dir.path(), "leave cave", "y\n").stdout).unwrap(),
        String::from_utf8(run_on_terminal(dir.path(), "leave cave --yes", "").stdout).unwrap(),
        stderr_of(thermidor(dir.path(), &["leave", "cave", "--yes"]).output().unwrap()),
    ];
    assert!(confirmed.iter().all(|text| text.contains("belongs to no home")), "{confirmed:?}");
}

#[test]
fn what_add_needs_to_know_is_asked_on_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let _daemon = Daemon(thermidor(dir.path(), &["run"]).stderr(Stdio::null()).spawn().unwrap());
    let init = ["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"];
    assert!(thermidor(dir.path(), &init).output().unwrap().status.success());
    while !thermidor(dir.path(), &["status"]).output().unwrap().status.success() {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }

    let file = dir.path().join("home.yaml");
    let command = format!("add mail --dry-run --file {}", file.display());
    let shown = run_on_terminal(dir.path(), &command, "example\nexample.org\nmarie@example.org\n");
    let text = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.status.success() && text.contains("`example` is not a domain"), "{text}");
    for line in ["home: maison", "marie: { password: secret:mail/marie }"] {
        assert!(text.contains(line), "{text}");
    }
    assert!(!file.exists());
}

#[test]
fn rescue_of_a_single_radiator_does_not_ask_to_unplug_others() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = Daemon(thermidor(dir.path(), &["run"]).stderr(Stdio::null()).spawn().unwrap());
    let init = ["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"];
    assert!(thermidor(dir.path(), &init).output().unwrap().status.success());
    while !thermidor(dir.path(), &["status"]).output().unwrap().status.success() {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }

    let text = stderr_of(thermidor(dir.path(), &["rescue"]).output().unwrap());
    assert!(text.contains("systemctl stop thermidor"), "its daemon runs: {text}");

    drop(daemon);
    let text = stderr_of(thermidor(dir.path(), &["rescue"]).output().unwrap());
    assert!(text.contains("only member") && !text.contains("unplug"), "{text}");
}

#[test]
fn without_a_daemon_init_explains_how_to_start_one() {
    let dir = tempfile::tempdir().unwrap();
    let init = ["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"];
    let text = stderr_of(thermidor(dir.path(), &init).output().unwrap());
    assert!(text.contains("`thermidor system install`"), "{text}");

    // The address is kept when a second `init` is refused.
    let again = ["init", "maison", "--radiator", "salon", "--listen", "127.0.0.2:0"];
    assert!(!thermidor(dir.path(), &again).output().unwrap().status.success());
    assert_eq!(std::fs::read_to_string(dir.path().join("data/listen")).unwrap(), "127.0.0.1:0\n");
}

/// Runs a command while the daemon is restarted whenever it ends, as systemd does.
fn with_restarts(dir: &Path, daemon: &mut Daemon, arguments: &[&str]) -> Output {
    std::thread::scope(|scope| {
        let command = scope.spawn(|| thermidor(dir, arguments).output().unwrap());
        while !command.is_finished() {
            if daemon.0.try_wait().unwrap().is_some() {
                *daemon = start(dir);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        command.join().unwrap()
    })
}

#[test]
fn a_declared_radiator_counts_its_energy_and_saves_it_when_it_stops() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    once_it_works(dir, &["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"]);
    let mut daemon = start(dir);
    assert!(once_it_works(dir, &["energy"]).starts_with("no energy was counted yet"));

    let file = dir.join("home.yaml");
    let salon = "salon: { heats: room, power: 250, idle: 20 }";
    std::fs::write(&file, format!("home: maison\nradiators:\n  {salon}\n")).unwrap();
    once_it_works(dir, &["apply", "--yes", file.to_str().unwrap()]);

    let given_kwh = || {
        let report: serde_json::Value =
            serde_json::from_str(&once_it_works(dir, &["energy", "-o", "json"])).unwrap();
        report["total"]["given_kwh"].as_f64().unwrap()
    };
    let mut attempts = (0..300).map(|_| {
        std::thread::sleep(Duration::from_millis(100));
        given_kwh()
    });
    let before = attempts.find(|kwh| *kwh > 0.0).expect("it counts");

    rustix::process::kill_process(rustix::process::Pid::from_child(&daemon.0), rustix::process::Signal::TERM)
        .unwrap();
    assert!(daemon.0.wait().unwrap().success());
    let saved: serde_json::Value =
        serde_json::from_slice(&std::fs::read(dir.join("data/energy.json")).unwrap()).unwrap();
    // The two sums are added in another order.
    assert!(saved["ledger"]["total_kwh"].as_f64().unwrap() >= 0.999 * before, "{saved}");
}

#[test]
fn a_machine_keeps_its_identity_until_it_has_left_and_a_good_token_has_given_it_another() {
    let first = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    let salon = first.path();
    let cave = second.path();
    let run = |dir, arguments: &[&str]| stderr_of(thermidor(dir, arguments).output().unwrap());

    run(salon, &["init", "maison", "--radiator", "salon", "--listen", "127.0.0.1:0"]);
    let mut salon_daemon = start(salon);
    let used = once_it_works(salon, &["invite", "--witness"]);
    let text = run(cave, &["join", &used, "--radiator", "cave", "--listen", "127.0.0.1:0"]);
    assert!(
        text.contains("cave has joined the home maison as a witness") && !text.contains("engine"),
        "{text}"
    );

    let cave_daemon = start(cave);
    once_it_works(cave, &["status"]);
    for command in [&["invite"][..], &["leave", "salon", "--yes"]] {
        let text = run(cave, command);
        assert!(text.contains("a witness only votes"), "{command:?}: {text}");
    }

    let token = once_it_works(salon, &["invite"]);
    assert!(run(cave, &["join", &token]).contains("belongs to a home already"));
    assert!(run(cave, &["join", &token, "--start-over"]).contains("belongs to a home already"));
    assert!(run(salon, &["init", "alpes", "--start-over"]).contains("has other members"));

    // The witness is removed while it is off, and does not know that.
    drop(cave_daemon);
    assert!(run(cave, &["join", &token]).contains("belongs to a home already"));
    once_it_works(salon, &["leave", "cave", "--yes"]);

    let key = || std::fs::read(cave.join("data/identity/member.key")).unwrap();
    let before = key();
    assert!(run(cave, &["join", &used]).contains("it was used"));
    assert!(key() == before && !cave.join("data/former.1").exists() && !cave.join("data/next").exists());

    let text = run(cave, &["join", &token]);
    assert!(text.contains("may join again: it has left") && text.contains("cave has joined"), "{text}");
    assert!(key() != before && cave.join("data/identity/home.key").exists());
    assert_eq!(std::fs::read(cave.join("data/former.1/identity/member.key")).unwrap(), before);

    once_it_works(salon, &["leave", "cave", "--yes"]);
    assert!(run(salon, &["init", "alpes"]).contains("`thermidor init alpes --start-over`"));
    let text = stderr_of(with_restarts(salon, &mut salon_daemon, &["init", "alpes", "--start-over"]));
    assert!(text.lines().last().unwrap().starts_with("✓ alpes answers at"), "{text}");
    assert!(text.contains("with salon as its first") && salon.join("data/former.1/raft").exists(), "{text}");

    // `init` was typed on a machine that was meant to join.
    let third = tempfile::tempdir().unwrap();
    let bureau = third.path();
    run(bureau, &["init", "maison", "--radiator", "bureau", "--listen", "127.0.0.1:0"]);
    let token = once_it_works(salon, &["invite"]);
    assert!(run(bureau, &["join", &token]).contains("`thermidor join --start-over`"));
    let text = run(bureau, &["join", &token, "--start-over", "--radiator", "bureau"]);
    assert!(
        text.contains("bureau has joined the home alpes") && bureau.join("data/former.1").exists(),
        "{text}"
    );
}
