//! `thermidor demo` and the other commands of the lab start `thermidor-lab`, and say so if it is not installed.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

/// Writes a program that prints its arguments and exits with this code.
fn install(folder: &Path, code: u8) {
    let path = folder.join("thermidor-lab");
    fs::create_dir_all(folder).unwrap();
    fs::write(&path, format!("#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit {code}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn the_lab_is_found_beside_the_program_or_in_path_or_the_error_says_what_to_install() {
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let beside = root.path().join("bin");
    let elsewhere = root.path().join("elsewhere");
    fs::create_dir(&beside).unwrap();
    let thermidor = beside.join("thermidor");
    fs::hard_link(env!("CARGO_BIN_EXE_thermidor"), &thermidor).unwrap();
    let run = |arguments: &[&str]| -> Output {
        Command::new(&thermidor).args(arguments).env("PATH", &elsewhere).output().unwrap()
    };

    let missing = run(&["demo"]);
    let stderr = text(&missing.stderr);
    assert_eq!(missing.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.starts_with("error: ") && stderr.contains("`thermidor-lab`, which is not installed"),
        "{stderr}"
    );
    assert!(stderr.contains("\nhint: install `thermidor-lab`"), "{stderr}");

    install(&elsewhere, 7);
    let in_path = run(&["--data", "/nowhere", "demo", "--keep"]);
    let program = thermidor.to_str().unwrap();
    let handed = ["--thermidor", program, "--data", "/nowhere", "demo", "--keep"];
    assert_eq!(text(&in_path.stdout).lines().collect::<Vec<_>>(), handed);
    assert_eq!(in_path.status.code(), Some(7));

    install(&beside, 5);
    let first = run(&["lab-run", "--", "true", "--keep"]);
    let handed = ["--thermidor", program, "lab-run", "--", "true", "--keep"];
    assert_eq!(text(&first.stdout).lines().collect::<Vec<_>>(), handed);
    assert_eq!(first.status.code(), Some(5));

    // `thermidor` itself reports a wrong command line.
    let wrong = run(&["lab-run"]);
    assert_eq!((wrong.status.code(), text(&wrong.stdout)), (Some(2), String::new()));
}
