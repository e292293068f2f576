//! What a container reaches: the internet and published ports, and the radiator and the LAN only with `lan: true`.

use anyhow::Result;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::RecordHome;

const PATIENCE: Duration = Duration::from_secs(60);
/// A second address of the lab's client, which stands for the internet (RFC 5737).
const PUBLIC: &str = "198.51.100.1";
/// Where the subnets of services are. The lab's engines do not masquerade, so answers need a route.
const SUBNETS: &str = "172.16.240.0/20";

/// Two services on salon. `shop` listens on port 7000, which it publishes as 7001.
fn services(more_of_guest: &str) -> String {
    let common = "image: thermidor/record:1, stop_grace_period: 1s, place: { only: [ salon ] }";
    format!(
        "  shop: {{ {common}, ports: [ \"7001:7000\" ], command: [ sh, -c, \"mkdir -p /data; exec perl \
         /usr/local/bin/record\" ] }}\n  guest: {{ {common}, command: [ sleep, infinity ]{more_of_guest} }}\n"
    )
}

/// Connects from the container of `guest`: `open`, or the error.
fn connect(salon: &Radiator, to: &str) -> String {
    let script = format!("(exec 3<>/dev/tcp/{}) 2>&1 && echo open; true", to.replace(':', "/"));
    let said =
        salon.run("docker", &["exec", "thermidor.maison.guest", "timeout", "10", "bash", "-c", &script]);
    said.map_or_else(|e| e.to_string(), |said| said.trim().to_owned())
}

fn is_refused(salon: &Radiator, to: &str) -> bool {
    connect(salon, to).contains("Connection refused")
}

fn is_open(address: &str) -> bool {
    TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)).is_ok()
}

fn wait(what: &str, is_so: impl Fn() -> bool) -> Result<()> {
    Ok(until(PATIENCE, what, || Ok(is_so().then_some(())))?)
}

#[test]
fn a_container_reaches_only_what_is_declared() -> Result<()> {
    let home = RecordHome::form_patient("networks")?;
    let (lab, salon, bureau) = (&home.home.lab, home.radiator("salon")?, home.radiator("bureau")?);
    let client = thermidor_lab::switch::address(thermidor_lab::CLIENT);
    let routes = format!("ip addr add {PUBLIC}/32 dev eth0; ip route add {SUBNETS} via {}", salon.address());
    assert!(lab.client("sh").args(["-ec", &routes]).status()?.success());
    bureau.run("ip", &["route", "add", SUBNETS, "via", &salon.address().to_string()])?;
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
    let names_it = |words: &String| words.starts_with("guest: ") && words.contains(&private[0]);
    let is_told = |s: &Status| s.member("salon").is_some_and(|salon| salon.troubles.iter().any(names_it));
    home.home.wait(60, "status to name what was refused", is_told)?;

    salon.run("nft", &["flush ruleset"])?;
    wait("the rules to return", || is_refused(salon, &private[0]))?;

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
