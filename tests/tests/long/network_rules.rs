//! A confined service never runs without its firewall rules: the guard keeps them while the daemon is down, and a
//! radiator whose nft is broken runs only what may reach the LAN anyway.

use anyhow::Result;
use std::net::TcpListener;
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::record;

const TIMEOUT: Duration = Duration::from_secs(60);

const YAML: &str = "home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  guest: { image: 'thermidor/record:1', stop_grace_period: 1s, command: [ sleep, infinity ] }
  hub: { image: 'thermidor/record:1', stop_grace_period: 1s, command: [ sleep, infinity ], lan: true }
";

fn wait(what: &str, condition: impl Fn() -> bool) -> Result<()> {
    Ok(until(TIMEOUT, what, || Ok(condition().then_some(())))?)
}

fn runs(salon: &Radiator, service: &str) -> bool {
    let container = format!("thermidor.maison.{service}");
    let printed = salon.run("docker", &["inspect", "--format", "{{.State.Running}}", &container]);
    printed.is_ok_and(|printed| printed.trim() == "true")
}

/// Connects from a service's container to port 9000 of its radiator, and returns `open` or the error.
fn connect(salon: &Radiator, service: &str) -> String {
    let script = format!("(exec 3<>/dev/tcp/{}/9000) 2>&1 && echo open; true", salon.address());
    let container = format!("thermidor.maison.{service}");
    let printed = salon.run("docker", &["exec", &container, "timeout", "10", "bash", "-c", &script]);
    printed.map_or_else(|e| e.to_string(), |printed| printed.trim().to_owned())
}

/// The radiator has mounts of its own, so its nft can be broken. A copy removes the table after that.
fn break_nft(radiator: &Radiator) -> Result<()> {
    let own_mounts = std::fs::read_link("/proc/self/ns/mnt")?;
    assert_ne!(radiator.run("readlink", &["/proc/self/ns/mnt"])?.trim(), own_mounts.to_string_lossy());
    let copy = radiator.dir().join("nft");
    let script = format!(
        "nft=$(command -v nft); cp $nft {0}; mount --bind /bin/false $nft; {0} delete table inet thermidor",
        copy.display()
    );
    radiator.run("sh", &["-ec", &script])?;
    Ok(())
}

#[test]
fn a_confined_service_does_not_run_without_its_rules() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("network-rules", &["salon"], &[record()])?, "salon");
    home.form()?;
    let salon = home.lab.radiator("salon")?;
    let _listener = salon.on_network(|| TcpListener::bind("0.0.0.0:9000"))??;

    let file = salon.dir().join("home.yaml");
    std::fs::write(&file, YAML)?;
    home.run_here(&["apply", "--yes", &file.to_string_lossy()])?;
    let is_kept_out = || connect(salon, "guest").contains("Connection refused");
    wait("guest to be kept out, and hub to get in", || is_kept_out() && connect(salon, "hub") == "open")?;

    salon.unit("run", |unit| unit.down())??;
    for damage in ["delete table inet thermidor", "flush chain inet thermidor input"] {
        salon.run("nft", &[damage])?;
        wait("the guard to restore the rules", is_kept_out)?;
    }

    break_nft(salon)?;
    wait("the guard to end guest", || !runs(salon, "guest"))?;
    assert!(runs(salon, "hub"));

    salon.unit("run", |unit| unit.up())?;
    let shows_reason = |status: &Status| {
        let mut troubles = status.member("salon").into_iter().flat_map(|salon| &salon.troubles);
        troubles.any(|text| text.contains("for lack of firewall rules"))
    };
    home.wait(60, "status to say why", shows_reason)?;

    salon.run("docker", &["kill", "thermidor.maison.hub"])?;
    wait("hub to start again", || runs(salon, "hub"))?;
    assert!(!runs(salon, "guest"));

    salon.run("sh", &["-ec", "umount --lazy $(command -v nft)"])?;
    wait("guest to run with its rules", is_kept_out)
}

#[test]
fn a_confined_service_moves_to_a_radiator_that_has_its_rules() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("rules-move", &["salon", "bureau"], &[record()])?, "salon");
    home.form()?;
    home.apply(&YAML.replace("radiators: {", "radiators: { bureau: { heats: room, power: 250 },"))?;

    let status = home.wait(60, "guest to run", |status| status.runs_on("guest").is_some())?;
    let (first, second) =
        if status.runs_on("guest") == Some("salon") { ("salon", "bureau") } else { ("bureau", "salon") };
    let broken = home.lab.radiator(first)?;
    let intact = home.lab.radiator(second)?;
    let _listener = intact.on_network(|| TcpListener::bind("0.0.0.0:9000"))??;

    break_nft(broken)?;
    home.wait(120, "guest to move", |status| status.runs_on("guest") == Some(second))?;
    assert!(!runs(broken, "guest"));
    wait("guest to be kept out", || connect(intact, "guest").contains("Connection refused"))
}
