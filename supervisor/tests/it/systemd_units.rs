//! What the unit files promise: a radiator comes back by itself, whatever was missing when it started.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Every unit file, by its name.
fn units() -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd");
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let files = files.filter(|file| file.path().extension().is_some_and(|it| it == "service"));
    files.map(|f| (f.file_name().into_string().unwrap(), fs::read_to_string(f.path()).unwrap())).collect()
}

/// The value of a key in a section.
fn value<'a>(unit: &'a str, section: &str, key: &str) -> Option<&'a str> {
    let rest = unit.split_once(&format!("\n[{section}]\n"))?.1;
    let lines = rest.lines().take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.split_once('=')).find(|(k, _)| *k == key).map(|(_, value)| value)
}

#[test]
fn systemd_never_gives_up_on_a_unit() {
    let units = units();
    assert!(units.len() >= 3, "{units:?}");
    for (name, unit) in units {
        assert_eq!(value(&unit, "Unit", "StartLimitIntervalSec"), Some("0"), "{name}");
        assert_eq!(value(&unit, "Service", "Restart"), Some("always"), "{name}");
    }
}

/// systemd stops units in the opposite order, so the leases outlast the containers' clean stop.
#[test]
fn the_guard_is_stopped_after_the_engine_at_a_shutdown() {
    let units = units();
    let (_, unit) = units.iter().find(|(name, _)| name == "thermidor-guard.service").unwrap();
    let before = value(unit, "Unit", "Before").unwrap_or_default();
    assert!(before.split(' ').any(|name| name == "docker.service"), "{before}");
}

/// A group that hands a controller on takes no process, and systemd starts the daemon in the unit's own group while
/// volume processes live on below it.
#[test]
fn what_the_daemon_handed_on_is_taken_back_when_it_has_ended() {
    let units = units();
    let (_, unit) = units.iter().find(|(name, _)| name == "thermidor.service").unwrap();
    assert_eq!(value(unit, "Service", "KillMode"), Some("process"));
    let line = value(unit, "Service", "ExecStopPost").expect("a command after the daemon's end");
    let script = line.strip_prefix("-/bin/sh -c '").and_then(|s| s.strip_suffix('\'')).unwrap();

    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path);
    let group = "system.slice/thermidor.service";
    fs::create_dir_all(at(group)).unwrap();
    fs::write(at("self"), format!("4:memory:/elsewhere\n0::/{group}/.control\n")).unwrap();
    let handed_on = at(group).join("cgroup.subtree_control");
    let outer = at("system.slice/cgroup.subtree_control");
    for file in [&handed_on, &outer] {
        fs::write(file, "memory\n").unwrap();
    }

    // The script runs as systemd would expand it, but on a tree of our own.
    let script = script
        .replace("$$", "$")
        .replace("%%", "%")
        .replace("/proc/self/cgroup", at("self").to_str().unwrap())
        .replace("/sys/fs/cgroup", root.path().to_str().unwrap());
    let run = || Command::new("/bin/sh").args(["-c", &script]).output().unwrap();
    let output = run();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert_eq!(fs::read_to_string(&handed_on).unwrap(), "-memory\n");
    assert_eq!(fs::read_to_string(&outer).unwrap(), "memory\n", "systemd's own groups are left alone");

    // With cgroups of version 1 there is nothing to take back, and the script does not complain.
    fs::remove_file(&handed_on).unwrap();
    let output = run();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert!(!handed_on.exists());
}

#[test]
fn a_unit_is_restarted_at_once_unless_it_keeps_failing() {
    for (name, unit) in units() {
        let line = unit.lines().find(|line| line.contains("SERVICE_RESULT")).expect(&name);
        let script =
            line.strip_prefix("ExecStopPost=-/bin/sh -c '").and_then(|s| s.strip_suffix('\'')).unwrap();

        let dir = tempfile::tempdir().unwrap();
        let failures = dir.path().join("failures");
        let uptime = dir.path().join("uptime");
        let script = script
            .replace("$$", "$")
            .replace("/run/%N.failures", failures.to_str().unwrap())
            .replace("/proc/uptime", uptime.to_str().unwrap())
            .replace("sleep", "echo");
        let delay = |result: &str, uptime_s: u32| {
            fs::write(&uptime, format!("{uptime_s}.09 1.00\n")).unwrap();
            let output =
                Command::new("/bin/sh").args(["-c", &script]).env("SERVICE_RESULT", result).output().unwrap();
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            String::from_utf8(output.stdout).unwrap().trim().parse().unwrap_or(0)
        };

        let delays: Vec<u32> = (1..=9).map(|round| delay("exit-code", 12 * round)).collect();
        assert_eq!(delays, [0, 0, 0, 1, 2, 4, 8, 10, 10]);
        assert_eq!([delay("success", 110), delay("signal", 200)], [0, 0]);
    }
}

/// systemd's own check: it reports each key that it does not know and each program that it can't
/// find.
#[test]
fn systemd_understands_the_units() {
    let dir = tempfile::tempdir().unwrap();
    let bin = dir.path().join("thermidor");
    fs::copy("/bin/true", &bin).unwrap();
    for (name, unit) in units() {
        assert!(unit.contains("\nExecStart=thermidor "), "{name}: found in /usr/bin and in /usr/local/bin");
        let unit = unit.replace("ExecStart=thermidor ", &format!("ExecStart={} ", bin.display()));
        fs::write(dir.path().join(name), unit).unwrap();
    }

    let files = units().into_iter().map(|(name, _)| dir.path().join(name));
    let output = Command::new("systemd-analyze").args(["verify", "--man=no"]).args(files).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn a_removed_package_names_the_data_folder_of_the_unit() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("my heat");
    let drop_ins = root.path().join("system/thermidor.service.d");
    for folder in [&data, &drop_ins] {
        fs::create_dir_all(folder).unwrap();
    }
    fs::write(data.join("identity"), "").unwrap();
    let drop_in =
        format!("[Service]\nEnvironment=THERMIDOR_LOG=debug \"THERMIDOR_DATA={}\"\n", data.display());
    fs::write(drop_ins.join("override.conf"), drop_in).unwrap();

    // The script runs on a tree of our own, in which no systemd runs.
    let script = include_str!("../../../packaging/debian/postrm")
        .replace("/run/systemd", root.path().join("run").to_str().unwrap())
        .replace("/etc/systemd", root.path().to_str().unwrap());
    let output = Command::new("/bin/sh").args(["-c", &script, "postrm", "remove"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(stdout, format!("This radiator's data are still in {}.\n", data.display()));
}
