//! Machines that do not belong to the home: one has an invalid token, others send invalid input to a radiator's ports.
//! The home's state does not change, and no process ends.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_api::{client, request};
use thermidor_lab::Radiator;
use thermidor_model::State;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};
use thermidor_tests::malformed_input;

/// The number of silent connections to one port: more than it serves at once, if it has a limit.
const SILENT_CONNECTIONS: usize = 100;
/// How much more memory a process may use because of invalid input.
const MEMORY_MAX_KIB: u64 = 160 << 10;

fn state(home: &RecordHome) -> State {
    let radiator = home.radiator(RADIATORS[0]).unwrap();
    client::call(&radiator.paths().unwrap(), request::State).unwrap()
}

/// The token with one part replaced and a correct checksum.
fn forged(token: &str, part: usize, replacement: &str) -> String {
    let (body, _) = token.rsplit_once('/').unwrap();
    let mut parts: Vec<&str> = body.split('/').collect();
    parts[part] = replacement;
    let body = parts.join("/");
    format!("{body}/{}", &blake3::hash(body.as_bytes()).to_hex()[..8])
}

fn invite(home: &RecordHome, ttl: &str) -> String {
    let printed = home.home.run_here(&["invite", "--ttl", ttl]).unwrap();
    printed.lines().next().unwrap().trim().to_owned()
}

#[test]
fn invalid_tokens_are_refused_with_the_reason_and_change_nothing() {
    let mut home = RecordHome::form_patient("tokens").unwrap();
    home.home.lab.add_witness("grenier").unwrap();
    home.home.lab.add_witness("cave").unwrap();

    let join = |home: &RecordHome, name: &str, token: &str| {
        let listen = home.home.listener(name).unwrap();
        let args = ["join", token, "--radiator", name, "--listen", &listen, "--witness"];
        home.home.expect_refusal_on(name, &args).unwrap()
    };

    let used = invite(&home, "1h");
    let listen = home.home.listener("grenier").unwrap();
    let args = ["join", &used, "--radiator", "grenier", "--listen", &listen, "--witness"];
    home.home.run_on("grenier", &args).unwrap();
    let good = invite(&home, "1h");
    // This one comes last, because an invitation makes the home forget those that have expired.
    let expired = invite(&home, "1s");
    std::thread::sleep(Duration::from_secs(2));

    let before = state(&home);
    let damaged = good.replacen('a', "b", 1);
    let cases = [
        (expired, "this token has expired"),
        (used, "it was used"),
        (forged(&good, 3, &"5e".repeat(20)), "was never given out"),
        (forged(&good, 2, &"ab".repeat(32)), "is not the home maison"),
        (damaged, "not copied whole"),
        ("let-me-in".to_owned(), "thermidor invite"),
    ];
    for (token, words) in &cases {
        let refusal = join(&home, "cave", token);
        assert!(refusal.contains(words), "`{words}` was expected: {refusal}");
        assert!(!refusal.contains(good.split('/').nth(3).unwrap()), "the secret is not repeated: {refusal}");
        let identity = home.radiator("cave").unwrap().paths().unwrap().data.join("identity");
        assert!(!identity.exists(), "a refused machine must not have an identity");
    }

    let after = state(&home);
    assert_eq!(before, after, "refused input changes nothing");

    home.home.run_here(&["leave", "grenier", "--yes"]).unwrap();
    home.audit_during(|_| Ok(())).unwrap();
}

/// The addresses on which a radiator listens for the network, from its kernel.
fn ports(radiator: &Radiator) -> Result<Vec<SocketAddr>> {
    let listed = radiator.run("ss", &["-Hltn"])?;
    let own = IpAddr::V4(radiator.address());
    let mut ports: Vec<u16> = Vec::new();
    for line in listed.lines() {
        let local = line.split_whitespace().nth(3).context("a local address")?;
        let (ip, port) = local.rsplit_once(':').context("a port")?;
        if !ip.starts_with("127.") && !ip.starts_with("[::1]") {
            ports.push(port.parse()?);
        }
    }

    ports.sort_unstable();
    ports.dedup();
    Ok(ports.into_iter().map(|port| SocketAddr::new(own, port)).collect())
}

fn sockets(radiator: &Radiator) -> Result<Vec<PathBuf>> {
    let listed = radiator.run("ss", &["-Hlx"])?;
    let ours = |path: &&str| {
        let name = Path::new(path).file_name().and_then(|n| n.to_str()).unwrap_or_default();
        name == "thermidor.sock" || name == "guard.sock" || name.starts_with("volume-")
    };
    let paths = listed.lines().filter_map(|line| line.split_whitespace().nth(4)).filter(ours);
    paths.map(|path| Ok(radiator.host_path(Path::new(path))?)).collect()
}

/// Returns the peak memory of each of the radiators' processes, in KiB.
fn memory(home: &RecordHome) -> Result<BTreeMap<(String, u32), u64>> {
    let mut peaks = BTreeMap::new();
    for name in RADIATORS {
        for verb in ["run", "guard", "ingress", "volume-process"] {
            for pid in home.radiator(name)?.pids_of(verb) {
                let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
                let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:")).context("VmHWM")?;
                let kib = line.split_whitespace().next().context("KiB")?.parse()?;
                peaks.insert((format!("{name}'s {verb}"), pid), kib);
            }
        }
    }
    Ok(peaks)
}

#[test]
fn malformed_input_and_silent_connections_on_every_port_stop_nothing_and_cost_little() {
    let mut home = RecordHome::form("nonsense").unwrap();
    let epoch = state(&home).services.values().map(|s| s.epoch).collect::<Vec<_>>();
    let before = memory(&home).unwrap();
    assert_eq!(before.len(), 12, "three processes and a volume's on each: {before:?}");

    let assault =
        |home: &RecordHome| -> Result<()> {
            for name in RADIATORS {
                let radiator = home.radiator(name)?;
                let addresses = ports(radiator)?;
                let local = sockets(radiator)?;
                println!("{name} listens at {addresses:?} and {local:?}");
                ensure!(
                    [7000, 7470, 7471].iter().all(|port| addresses.iter().any(|at| at.port() == *port)),
                    "{addresses:?}"
                );
                ensure!(
                    addresses.len() >= 4 && local.len() == 3,
                    "a volume's port and three sockets: {addresses:?}, {local:?}"
                );

                let mut held = Vec::new();
                for address in addresses {
                    held.extend(home.home.lab.as_client(|| {
                        malformed_input::open_silent_connections(address, SILENT_CONNECTIONS)
                    })??);
                    home.home.lab.as_client(|| malformed_input::send_malformed(address))??;
                }
                for path in &local {
                    malformed_input::send_malformed_local(path)?;
                }
            }
            Ok(())
        };
    home.audit_during(assault).unwrap();

    // No process has restarted or grown too much.
    let after = memory(&home).unwrap();
    for (process, peak_kib) in &before {
        let now_kib = after.get(process).unwrap_or_else(|| panic!("{process:?} ended"));
        println!("{}: {} MiB at most, {} before", process.0, now_kib >> 10, peak_kib >> 10);
        assert!(*now_kib < peak_kib + MEMORY_MAX_KIB, "{process:?} grew from {peak_kib} to {now_kib} KiB");
    }
    assert_eq!(
        state(&home).services.values().map(|s| s.epoch).collect::<Vec<_>>(),
        epoch,
        "there is no failover"
    );

    // Silent connections that use up all permits must not block the command line or a new daemon.
    let radiator = home.radiator(RADIATORS[0]).unwrap();
    let mut held = Vec::new();
    for path in sockets(radiator).unwrap() {
        held.extend(malformed_input::open_silent_local_connections(&path, SILENT_CONNECTIONS).unwrap());
    }
    home.home.wait(60, "an answer", |_| true).unwrap();

    assert!(radiator.unit("run", |u| u.kill9()).unwrap());
    let is_well = |s: &thermidor_lab::home::Status| {
        s.member(RADIATORS[0]).is_some_and(|m| m.state == RadiatorState::On && m.troubles.is_empty())
    };
    home.home.wait(60, "its daemon to be well", is_well).unwrap();

    home.audit_during(|_| Ok(())).unwrap();
    drop(held);
}
