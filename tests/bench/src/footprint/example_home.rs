//! A home with every feature of `examples/home-mail.yaml`. Servers of the lab stand in for those of the internet.

use anyhow::{Context, Result};
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_tests::homes::provider::{MAIL, ProviderHome};

pub const STAND_INS: &str = "Knot stands in for Cloudflare, Caddy for Let's Encrypt and aiosmtpd for the relay; \
                             mail's volume has 512 MiB, not 50 GiB";

/// How long steps that are not measured may take.
const STEP_TIMEOUT_S: u64 = 180;

/// The size of each radiator's own disk, which has ext4 with a journal.
const DISK_MIB: u64 = 4096;

/// The beginning of home.yaml. With its `move_gain_w` no service moves for heat.
const HEAD: &str = r#"home: maison
radiators:
  salon:
    heats: room
    power: 250
    sensor: { http: { url: "http://203.0.113.20:8000/state", path: temperature } }
    comfort: { target: 20.0, schedule: { "22:00-06:00": 17.0 } }
  bureau:
    heats: room
    power: 120
    sensor: { file: { path: /run/temperature, stale: 1h } }
    comfort: { target: 19.0, schedule: { "08:00-18:00": 20.5 } }
  ballon:
    heats: water
    tank: 200
    power: 400
    sensor: { command: { run: [/bin/echo, "55"], stale: 10m } }
    comfort: { target: 55.0 }
placement: { move_gain_w: 20000 }
"#;

pub const NOTIFY: &str = r#"notify:
  to: [ marie@post.example.com ]
  from: home@example.org
  smtp: { host: post.example.com, port: 25, tls: false }
"#;

/// What the example has beyond the settings of `mail setup`.
const SETTINGS: &str = r#"aliases: { family: [marie] }
      quota: 100m
      relay: { host: "relay.example.com:587", user: maison, password: "secret:mail/relay", for: refused, spf: "include:relay.example.com", root: root.crt }"#;

/// Starts a sensor's server, which runs on the client's machine and ends with the lab.
const HTTP_SENSOR: &str = r#"set -e; mkdir /run/sensor; cd /run/sensor; echo '{"temperature": 20}' >state
/usr/bin/python3 -m http.server --bind 203.0.113.20 8000 >log 2>&1 </dev/null &"#;

/// Forms the home. All services run on one radiator and another one leads, so that each of the two uses the most.
pub fn form() -> Result<ProviderHome> {
    let provider = ProviderHome::form("bench-idle", Some(DISK_MIB))?;
    let home = &provider.home;
    output(home.lab.client("sh").args(["-c", HTTP_SENSOR]))?;
    home.lab.radiator("bureau")?.run("sh", &["-c", "echo 20 >/run/temperature"])?;

    provider.begin_file(&format!("{HEAD}{NOTIFY}address: {}/24\n", home.lab.floating()), "")?;
    provider.set_up("example.org", &[])?;
    provider.add_paul()?;
    home.set_secret("mail/relay", "the-relay-password")?;
    provider.add_setting(SETTINGS)?;
    provider.client("evening.py", &["certificate"])?;

    home.wait(STEP_TIMEOUT_S, "all sensors", |s| {
        s.radiators.iter().all(|member| member.temperature_c.is_some())
    })?;
    gather(home)?;

    // This replaces a new volume's first search for bit rot, which is slow.
    for volume in wait_until_healthy(home)?.volumes {
        home.run_here(&["volume", "check", &volume.name])?;
    }
    Ok(provider)
}

fn gather(home: &Home) -> Result<()> {
    let status = wait_until_healthy(home)?;
    let members = status.radiators.iter().map(|member| member.name.as_str());
    let to =
        status.runs_on(MAIL).into_iter().chain(members).find(|name| Some(*name) != status.leader.as_deref());
    let to = to.context("a radiator that does not lead")?;

    for name in status.services.iter().map(|service| service.name.as_str()) {
        if wait_until_healthy(home)?.runs_on(name) != Some(to) {
            home.run_here(&["move", name, to])?;
            home.wait(STEP_TIMEOUT_S, &format!("{name} to run on {to}"), |s| s.runs_on(name) == Some(to))?;
        }
    }
    home.wait(STEP_TIMEOUT_S, "the address to follow", |s| s.address_holder() == Some(to)).map(drop)
}

pub fn wait_until_healthy(home: &Home) -> Result<Status> {
    home.wait(STEP_TIMEOUT_S, "all services to run, in sync everywhere", |s| {
        s.services.iter().all(|service| s.runs_on(&service.name).is_some())
            && s.volumes.iter().flat_map(|volume| &volume.replicas).all(|replica| replica.in_sync)
    })
}
