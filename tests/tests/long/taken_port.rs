//! Another program has the port of a new service on some radiators or all, as Debian's own mail program has port 25.
//! The same home then runs a service with `restart: no`.

use std::net::TcpListener;
use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_planner::placement::PORT_BLOCKED_TIMEOUT_MS;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const WEB: &str = "  web:\n    image: thermidor/record:1\n    command: [ sleep, infinity ]\n    \
    ports: [ \"8080:7000\" ]\n    stop_grace_period: 1s\n";

#[test]
fn a_port_that_another_program_has_is_named_with_that_program() {
    let home = RecordHome::form("taken-port").unwrap();
    let listen = |name| home.radiator(name).unwrap().on_network(|| TcpListener::bind("0.0.0.0:8080"));
    let listeners = RADIATORS.map(|name| listen(name).unwrap().unwrap());
    let this_program = std::fs::read_to_string("/proc/self/comm").unwrap();
    let names_program = |text: &str| text.contains("port 8080") && text.contains(this_program.trim());

    let salon = home.radiator("salon").unwrap();
    let file = salon.dir().join("web.yaml");
    let declared = home.home.run_here(&["home-yaml"]).unwrap();
    std::fs::write(&file, declared.replace("services:\n", &format!("services:\n{WEB}"))).unwrap();
    let applied = salon.thermidor(&["apply", "--yes", &file.to_string_lossy()], 60).unwrap();
    assert!(
        applied.status.success() && names_program(&String::from_utf8_lossy(&applied.stderr)),
        "{applied:?}"
    );

    home.home
        .wait(30, "status to name the program", |s| {
            s.service("web").is_some_and(|web| web.state == ServiceState::Sick)
                && s.radiators.iter().all(|radiator| radiator.troubles.iter().any(|text| names_program(text)))
        })
        .unwrap();
    let findings = home.home.expect_refusal_on("bureau", &["doctor"]).unwrap();
    assert!(names_program(&findings), "{findings}");

    drop(listeners);
    home.home
        .wait(30, "the port to be opened", |s| {
            s.runs_on("web").is_some() && s.radiators.iter().all(|radiator| radiator.troubles.is_empty())
        })
        .unwrap();

    the_address_and_the_service_leave_a_taken_port(&home);
    a_port_that_is_taken_at_the_address_makes_its_service_sick(&home);
    a_service_with_restart_no_stays_ended(&home);
}

/// The lines of home.yaml for a service that only has a port.
fn service(name: &str, port: u16) -> String {
    WEB.replace("web:", &format!("{name}:")).replace("8080", &port.to_string())
}

fn take_port(home: &RecordHome, radiator: &str, port: u16) -> TcpListener {
    home.radiator(radiator)
        .unwrap()
        .on_network(move || TcpListener::bind(("0.0.0.0", port)))
        .unwrap()
        .unwrap()
}

/// Waits until the floating address is where the record service runs, and returns that radiator.
fn settled_holder(home: &RecordHome) -> String {
    let settled = |s: &Status| s.address_holder().is_some() && s.address_holder() == s.runs_on(SERVICE);
    home.home.wait(60, "the address to settle", settled).unwrap().address_holder().unwrap().to_owned()
}

fn the_address_and_the_service_leave_a_taken_port(home: &RecordHome) {
    let taken = settled_holder(home);
    let _listener = take_port(home, &taken, 8081);
    let wiki = service("wiki", 8081);
    home.declare(&format!("{wiki}    place: {{ only: [ {taken} ] }}\n")).unwrap();
    home.home
        .wait(60, "the address to leave, since the service can't", |s| {
            s.service("wiki")
                .is_some_and(|wiki| wiki.state == ServiceState::Sick && wiki.reason.contains("port 8081"))
                && s.address_holder().is_some_and(|holder| holder != taken)
        })
        .unwrap();

    home.declare(&wiki).unwrap();
    home.home.wait(60, "the service to leave", |s| s.runs_on("wiki").is_some_and(|on| on != taken)).unwrap();
    // For a moment its container there is not ready either.
    until(Duration::from_secs(30), "`explain` to name the port", || {
        Ok(home.home.run_here(&["explain", "wiki"]).unwrap().contains("port 8081 is not open").then_some(()))
    })
    .unwrap();
    home.declare("").unwrap();
}

fn a_port_that_is_taken_at_the_address_makes_its_service_sick(home: &RecordHome) {
    let holder = settled_holder(home);
    // Each radiator lacks one port, so the address has no better place.
    let _listeners = RADIATORS.map(|name| take_port(home, name, if name == holder { 8082 } else { 8083 }));
    let shop = format!("{}    place: {{ never: [ {holder} ] }}\n", service("shop", 8082));
    home.declare(&format!("{shop}{}", service("talk", 8083))).unwrap();

    let is_sick = |s: &Status| s.service("shop").is_some_and(|shop| shop.state == ServiceState::Sick);
    let before = home.home.wait(60, "shop to be sick", is_sick).unwrap();
    std::thread::sleep(Duration::from_millis(PORT_BLOCKED_TIMEOUT_MS + 2_000));
    let after = home.home.wait(30, "shop to be still sick", is_sick).unwrap();
    assert_eq!(after.service("shop").unwrap().epoch, before.service("shop").unwrap().epoch);
    assert_eq!(after.address_holder(), Some(holder.as_str()));
    home.declare("").unwrap();
}

fn a_service_with_restart_no_stays_ended(home: &RecordHome) {
    home.declare(
        "  task:\n    image: thermidor/record:1\n    command: [ sleep, \"2\" ]\n    restart: \"no\"\n",
    )
    .unwrap();

    let ended_in = |s: &Status| {
        s.service("task")
            .filter(|task| task.state == ServiceState::Down && task.active.is_some())
            .map(|task| task.epoch)
    };
    let epoch = ended_in(&home.home.wait(60, "task to end", |s| ended_in(s).is_some()).unwrap());

    // The wait is longer than the first delay before a restart, and shorter than the run that would follow.
    std::thread::sleep(Duration::from_millis(1_500));
    let later = home.home.wait(30, "a leader", |s| s.quorum).unwrap();
    assert_eq!(ended_in(&later), epoch);
    assert!(!later.warnings.iter().any(|warning| warning.contains("task has ended")), "{:?}", later.warnings);

    home.home.run_here(&["service", "restart", "task"]).unwrap();
    home.home.wait(60, "task to run and end again", |s| ended_in(s) > epoch).unwrap();
}
