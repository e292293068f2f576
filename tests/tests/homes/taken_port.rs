//! Another program has the port of a new service on every radiator, as Debian's own mail program has port 25.

use std::net::TcpListener;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

const WEB: &str = "  web:\n    image: thermidor/record:1\n    command: [ sleep, infinity ]\n    \
    ports: [ \"8080:7000\" ]\n    stop_grace_period: 1s\n";

#[test]
fn a_port_that_another_program_has_is_named_with_that_program() {
    let home = RecordHome::form("taken-port").unwrap();
    let listen = |name| home.radiator(name).unwrap().on_network(|| TcpListener::bind("0.0.0.0:8080"));
    let listeners = RADIATORS.map(|name| listen(name).unwrap().unwrap());
    let this_program = std::fs::read_to_string("/proc/self/comm").unwrap();
    let names_it = |text: &str| text.contains("port 8080") && text.contains(this_program.trim());

    let salon = home.radiator("salon").unwrap();
    let file = salon.dir().join("web.yaml");
    let declared = home.home.run_here(&["home-yaml"]).unwrap();
    std::fs::write(&file, declared.replace("services:\n", &format!("services:\n{WEB}"))).unwrap();
    let applied = salon.thermidor(&["apply", "--yes", &file.to_string_lossy()], 60).unwrap();
    assert!(applied.status.success() && names_it(&String::from_utf8_lossy(&applied.stderr)), "{applied:?}");

    home.home
        .wait(30, "status to name the program", |s| {
            s.service("web").is_some_and(|web| web.state == "sick")
                && s.radiators.iter().all(|radiator| radiator.troubles.iter().any(|text| names_it(text)))
        })
        .unwrap();
    let findings = home.home.expect_refusal_on("bureau", &["doctor"]).unwrap();
    assert!(names_it(&findings), "{findings}");

    drop(listeners);
    home.home
        .wait(30, "the port to be opened", |s| {
            s.runs_on("web").is_some() && s.radiators.iter().all(|radiator| radiator.troubles.is_empty())
        })
        .unwrap();
}
