//! What a container reaches: the internet and published ports, and the radiator and the LAN only with `lan: true`. What
//! the home says when the machine's own firewall is in the way.

use anyhow::Result;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::record;
use thermidor_lab::radiator::ENGINE;
use thermidor_tests::homes::three_radiators::RecordHome;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A second address of the lab's client, which stands for the internet (RFC 5737).
const PUBLIC: &str = "198.51.100.1";

/// Two services on salon. `shop` listens on port 7000, which it publishes as 7001.
fn services(more_of_guest: &str) -> String {
    let common = "image: thermidor/record:1, stop_grace_period: 1s, place: { only: [ salon ] }";
    format!(
        "  shop: {{ {common}, ports: [ \"7001:7000\" ], command: [ sh, -c, \"mkdir -p /data; exec perl \
         /usr/local/bin/record\" ] }}\n  guest: {{ {common}, command: [ sleep, infinity ]{more_of_guest} }}\n"
    )
}

/// Connects from the container of `guest`, and returns `open` or the error.
fn connect(salon: &Radiator, to: &str) -> String {
    let script = format!("(exec 3<>/dev/tcp/{}) 2>&1 && echo open; true", to.replace(':', "/"));
    let output =
        salon.run("docker", &["exec", "thermidor.maison.guest", "timeout", "10", "bash", "-c", &script]);
    output.map_or_else(|e| e.to_string(), |output| output.trim().to_owned())
}

fn is_refused(salon: &Radiator, to: &str) -> bool {
    connect(salon, to).contains("Connection refused")
}

fn is_open(address: &str) -> bool {
    TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)).is_ok()
}

fn wait(what: &str, is_so: impl Fn() -> bool) -> Result<()> {
    Ok(until(TIMEOUT, what, || Ok(is_so().then_some(())))?)
}

/// The command that `status` suggests for a radiator's problem that contains this text.
fn advice(status: &Status, radiator: &str, text: &str) -> Option<String> {
    let problem = status.member(radiator)?.troubles.iter().find(|problem| problem.contains(text))?;
    Some(problem.split('`').nth(1)?.to_owned())
}

#[test]
fn a_port_that_a_firewall_closes_is_a_problem_until_the_advice_is_followed() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("firewall", &["salon"], &[record()])?, "salon");
    home.form()?;
    let salon = home.lab.radiator("salon")?;

    let rules = "add table inet filter; add chain inet filter input { type filter hook input priority 0; policy drop; }; \
                 add rule inet filter input ct state established,related accept; add rule inet filter input iif lo accept";
    salon.run("nft", &[rules])?;

    let file = salon.dir().join("home.yaml");
    let radiators = "radiators: { salon: { heats: room, power: 250 } }";
    std::fs::write(&file, format!("home: maison\n{radiators}\nservices:\n{}", services("")))?;
    let applied = salon.thermidor(&["apply", "--yes", &file.to_string_lossy()], 60)?;
    let closed = "the firewall closes TCP 7001;";
    assert!(
        applied.status.success() && String::from_utf8_lossy(&applied.stderr).contains(closed),
        "{applied:?}"
    );

    let is_reported = |s: &Status| s.runs_on("shop").is_some() && advice(s, "salon", closed).is_some();
    let status = home.wait(60, "status to name the port", is_reported)?;
    let is_reached = || home.lab.as_client(|| is_open(&format!("{}:7001", salon.address()))).unwrap();
    let is_green = || home.run_here(&["status"]).is_ok_and(|screen| screen.starts_with('✓'));
    assert!(!is_reached() && !is_green());
    assert!(home.expect_refusal_on("salon", &["doctor"])?.contains(closed));

    salon.run("sh", &["-c", &advice(&status, "salon", closed).unwrap()])?;
    wait("a client to get through, and status to agree", || is_reached() && is_green())?;

    let invited = salon.thermidor(&["invite"], 60)?;
    assert!(String::from_utf8_lossy(&invited.stderr).contains("the firewall closes TCP 7470"), "{invited:?}");

    // Outgoing rules are a problem too.
    let rules = "add chain inet filter output { type filter hook output priority 0; policy drop; }; \
                 add rule inet filter output ct state established,related accept; add rule inet filter output oif lo accept";
    salon.run("nft", &[rules])?;
    let closed = "the firewall's outgoing rules";
    let status =
        home.wait(60, "status to name the outgoing rules", |s| advice(s, "salon", closed).is_some())?;
    assert!(home.expect_refusal_on("salon", &["doctor"])?.contains(closed));
    salon.run("sh", &["-c", &advice(&status, "salon", closed).unwrap()])?;
    wait("status to be green again", is_green)
}

#[test]
fn a_container_reaches_only_what_is_declared() -> Result<()> {
    let home = RecordHome::form_patient("networks")?;
    let lab = &home.home.lab;
    let salon = home.radiator("salon")?;
    let bureau = home.radiator("bureau")?;
    let client = thermidor_lab::switch::address(thermidor_lab::CLIENT);
    assert!(lab.client("ip").args(["address", "add", PUBLIC, "dev", "eth0"]).status()?.success());
    salon.run("ip", &["route", "add", PUBLIC, "via", &client.to_string()])?;
    let _listeners = [
        lab.as_client(|| TcpListener::bind("0.0.0.0:9000"))??,
        lab.as_client(|| TcpListener::bind("0.0.0.0:53"))??,
        salon.on_network(|| TcpListener::bind("0.0.0.0:9000"))??,
        bureau.on_network(|| TcpListener::bind("0.0.0.0:9000"))??,
    ];

    home.declare(&services(""))?;
    home.home.wait(60, "both to run", |s| s.runs_on("shop").is_some() && s.runs_on("guest").is_some())?;
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let shop = salon.run("docker", &["inspect", "--format", format, "thermidor-network.maison.shop"])?;
    let unpublished = format!("{}:7000", shop.trim());
    wait("shop to listen", || salon.on_network(|| is_open(&unpublished)).unwrap())?;

    let number = |args: &[&str]| -> Result<u64> { Ok(salon.run("docker", args)?.trim().parse()?) };
    let limit = number(&["inspect", "--format", "{{.HostConfig.Memory}}", "thermidor.maison.shop"])?;
    assert_eq!(limit, number(&["info", "--format", "{{.MemTotal}}"])? / 4 * 3, "it leaves memory to others");

    let published = [salon.address(), bureau.address()].map(|ip| format!("{ip}:7001"));
    for open in published.into_iter().chain([format!("{PUBLIC}:9000"), format!("{client}:53")]) {
        wait(&format!("{open} to be open"), || connect(salon, &open) == "open")?;
    }
    let private = [client, salon.address(), bureau.address()].map(|ip| format!("{ip}:9000"));
    for closed in private.iter().chain([&unpublished]) {
        assert!(is_refused(salon, closed), "{closed}: {}", connect(salon, closed));
    }

    let names_it = |text: &String| text.starts_with("guest: ") && text.contains(&private[0]);
    let is_reported = |s: &Status| s.member("salon").is_some_and(|salon| salon.troubles.iter().any(names_it));
    home.home.wait(60, "status to name what was refused", is_reported)?;

    // After the rules are flushed, the home's own return by themselves, but Docker's need a restart.
    salon.run("nft", &["flush ruleset"])?;
    wait("the rules to return", || is_refused(salon, &private[0]))?;
    assert_ne!(connect(salon, &format!("{PUBLIC}:9000")), "open", "Docker's rules are gone too");
    let lacks_rules = |s: &Status| advice(s, "salon", "Docker's firewall rules are missing");
    let status = home.home.wait(60, "status to say so", |s| lacks_rules(s).is_some())?;
    assert_eq!(lacks_rules(&status).unwrap(), "systemctl restart docker");
    assert!(home.home.expect_refusal_on("salon", &["doctor"])?.contains("!!  firewall for containers"));
    salon.unit(ENGINE, |unit| unit.down().map(|()| unit.up()))??;
    wait("the way out to return", || connect(salon, &format!("{PUBLIC}:9000")) == "open")?;
    home.home.wait(60, "that problem to end", |s| s.quorum && lacks_rules(s).is_none())?;

    // Another firewall drops the containers' traffic.
    salon.run("nft", &["add table inet wall; add chain inet wall out { type filter hook forward priority 0; policy drop; }"])?;
    let keeps_them_in = |s: &Status| advice(s, "salon", "the firewall keeps containers from the internet");
    let status = home.home.wait(60, "status to name the firewall", |s| keeps_them_in(s).is_some())?;
    salon.run("sh", &["-c", &keeps_them_in(&status).unwrap()])?;
    assert_eq!(connect(salon, &format!("{PUBLIC}:9000")), "open");
    home.home.wait(60, "that problem to end", |s| s.quorum && keeps_them_in(s).is_none())?;

    home.declare(&services(", lan: true"))?;
    for open in &private {
        wait(&format!("{open} to be open"), || connect(salon, open) == "open")?;
    }
    wait("shop's own port to stay closed", || is_refused(salon, &unpublished))?;

    salon.run("docker", &["stop", "thermidor-network.maison.shop"])?;
    wait("shop to be reached again", || salon.on_network(|| is_open(&unpublished)).unwrap())?;
    wait("the event", || {
        home.home.run_here(&["events"]).is_ok_and(|all| all.contains("shop restarts on salon"))
    })?;

    home.declare("")?;
    wait("the networks to be removed", || {
        let listed = salon.run("docker", &["network", "ls", "--format", "{{.Name}}"]).unwrap();
        !listed.contains("maison.guest") && !listed.contains("maison.shop")
    })
}
