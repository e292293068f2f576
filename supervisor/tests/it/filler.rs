//! The real `thermidor filler`: it ends filler when its orders stop, and the daemon's side replaces it.

use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_heat::element::Switch;
use thermidor_heat::filler::{Filler, Filling, Wanted};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{FillerSpec, SecretName};
use thermidor_model::testing::home_spec;
use thermidor_radiator::Measured;
use thermidor_services::docker::{Engine, EngineConfig};

const THERMIDOR: &str = env!("CARGO_BIN_EXE_thermidor");
const TIMEOUT: Duration = Duration::from_secs(60);

/// An element that creates the file `off` when it is switched off.
fn element(dir: &Path) -> Switch {
    Switch::Command {
        on: vec!["true".into()],
        off: vec!["touch".into(), dir.join("off").display().to_string()],
    }
}

/// Starts a filler process, and waits until it has taken an order about a container, a lease and an element.
fn spawn_with_order(dir: &Path, silence_ms: u64) -> Child {
    for (file, text) in [("cpu.max", "max 100000"), ("cpu.weight", "100"), ("lease", "1")] {
        fs::write(dir.join(file), text).unwrap();
    }

    let order = serde_json::json!({
        "floors": [[dir, 0.1]], "lease": dir.join("lease"), "element": element(dir), "silence_ms": silence_ms,
    });

    let mut command = Command::new(THERMIDOR);
    let mut child = command.arg("filler").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.as_mut().unwrap().write_all(format!("{order}\n").as_bytes()).unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    child
}

fn assert_ended(dir: &Path) {
    assert_eq!(fs::read_to_string(dir.join("cpu.max")).unwrap(), "10000 100000");
    assert!(!dir.join("lease").exists() && dir.join("off").exists());
}

#[test]
fn filler_ends_with_the_daemons_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let mut child = spawn_with_order(dir.path(), 20_000);
    assert!(dir.path().join("lease").exists() && !dir.path().join("off").exists());

    drop(child.stdin.take());
    assert!(child.wait().unwrap().success());
    assert_ended(dir.path());
}

#[test]
fn filler_ends_after_silence_an_invalid_order_or_a_signal() {
    for (silence_ms, line, signal, code) in
        [(50, "", None, 1), (20_000, "{\n", None, 1), (20_000, "", Some(Signal::TERM), 0)]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut child = spawn_with_order(dir.path(), silence_ms);

        // The pipe is taken out, because `wait` would close it.
        let mut orders = child.stdin.take().unwrap();
        orders.write_all(line.as_bytes()).unwrap();
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&child), signal).unwrap();
        }

        assert_eq!(child.wait().unwrap().code(), Some(code));
        assert_ended(dir.path());
    }
}

/// A filler whose children differ from all other processes by the path of their program.
struct Heater {
    dir: tempfile::TempDir,
    filler: Filler,
}

impl Heater {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path();
        let program = dir.path().join("thermidor");
        std::os::unix::fs::symlink(THERMIDOR, &program).unwrap();
        let engine =
            Engine::new(EngineConfig { socket: data.join("none"), ..EngineConfig::new("maison", data) });
        let paths = Paths { data: data.to_owned(), run: data.to_owned() };
        Self { filler: Filler::new(engine.unwrap(), paths).with_program(program), dir }
    }

    /// Runs one round of a radiator that takes nothing and wants a fifth of its power.
    async fn round(&mut self, filler: &[FillerSpec], has_element: bool) -> Filling {
        tokio::time::sleep(Duration::from_millis(200)).await;

        let mut home = home_spec(1);
        home.heating.filler = filler.to_vec();
        let has_boinc = filler.iter().any(|entry| matches!(entry, FillerSpec::Boinc { .. }));
        let wanted = Wanted {
            home: &home,
            radiator: home.radiators.values().next(),
            has_target: true,
            computer_w: 50.0,
            limit_w: 250.0,
            measured: &Measured { is_known: true, cores: 1, ..Measured::default() },
            running: vec![],
            workers: has_boinc
                .then(|| ("boinc".parse().unwrap(), Err("no such secret".into())))
                .into_iter()
                .collect(),
            element: has_element.then(|| element(self.dir.path())),
        };
        self.filler.follow(wanted).await
    }
}

fn children(dir: &Path) -> Vec<Pid> {
    let program = dir.join("thermidor");
    let child = |entry: fs::DirEntry| {
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        line.starts_with(program.as_os_str().as_encoded_bytes()).then_some(pid)
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(child).collect()
}

async fn wait_for_no_child(dir: &Path) {
    let began = Instant::now();
    while !children(dir).is_empty() {
        assert!(began.elapsed() < TIMEOUT, "a child lives on");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_killed_or_frozen_watch_is_replaced_and_switches_off_when_the_daemon_ends() {
    let mut heater = Heater::new();
    let began = Instant::now();
    assert_eq!(heater.round(&[], false).await, Filling::default());
    assert!(children(heater.dir.path()).is_empty(), "there is nothing to watch");

    let mut failed = Vec::new();
    for signal in [Some(Signal::KILL), Some(Signal::STOP), None] {
        let watch = loop {
            let is_watched = heater.round(&[], true).await.element_is_watched;
            match children(heater.dir.path())[..] {
                [watch] if is_watched && !failed.contains(&watch) => break watch,
                _ => assert!(began.elapsed() < TIMEOUT, "no watch after {failed:?}"),
            }
        };
        if let Some(signal) = signal {
            kill_process(watch, signal).unwrap();
            failed.push(watch);
        }
    }

    let Heater { dir, filler } = heater;
    assert!(!dir.path().join("off").exists());
    drop(filler);
    wait_for_no_child(dir.path()).await;
    assert!(dir.path().join("off").exists());
}

#[tokio::test]
async fn plain_load_computes_until_the_daemon_ends() {
    let mut heater = Heater::new();
    let began = Instant::now();
    while heater.filler.cpu() < Duration::from_millis(100) {
        assert!(began.elapsed() < TIMEOUT, "it does not compute");
        heater.round(&[FillerSpec::Load], false).await;
    }

    let Heater { dir, filler } = heater;
    drop(filler);
    wait_for_no_child(dir.path()).await;
}

#[tokio::test]
async fn plain_load_that_does_not_start_is_no_power_that_the_computer_could_give() {
    let mut heater = Heater::new();
    fs::remove_file(heater.dir.path().join("thermidor")).unwrap();
    assert_eq!(heater.round(&[FillerSpec::Load], false).await.reachable_w, 250.0);
    let filling = heater.round(&[FillerSpec::Load], false).await;
    assert_eq!((filling.reachable_w, filling.errors.len()), (0.0, 1));
}

#[tokio::test]
async fn boinc_without_its_secrets_is_no_power_that_the_computer_could_give() {
    let boinc = FillerSpec::Boinc { project: SecretName("url".into()), key: SecretName("key".into()) };
    let filling = Heater::new().round(&[boinc], false).await;
    assert_eq!(filling.reachable_w, 0.0);
    assert_eq!(filling.errors, ["can't start BOINC: no such secret"]);
}
