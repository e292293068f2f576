//! A machine joins a home that it finds in the local network, with the short code in place of the token.

use std::io::Write;
use std::process::Stdio;
use thermidor_api::states::RadiatorState;
use thermidor_lab::home::Home;
use thermidor_tests::lab;

#[test]
fn a_machine_finds_the_home_and_joins_with_its_code() {
    let home = Home::new(lab("join-by-code", &["salon", "bureau"], &[]).unwrap(), "salon");
    home.init("maison", "salon", &[]).unwrap();
    let invited = home.lab.radiator("salon").unwrap().thermidor(&["invite"], 60).unwrap();
    let stderr = String::from_utf8(invited.stderr).unwrap();
    let code = stderr.rsplit(": ").next().unwrap().trim();

    let bureau = home.lab.radiator("bureau").unwrap();
    let listen = home.listener("bureau").unwrap();
    let join = ["join", "--radiator", "bureau", "--listen", &listen];
    let mut command = bureau.thermidor_command(&join, 60).unwrap();
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{code}").unwrap();

    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains("Found maison."), "{stderr}");

    home.start_units("bureau", true).unwrap();
    home.wait(60, "bureau to be on", |s| s.member("bureau").is_some_and(|m| m.state == RadiatorState::On))
        .unwrap();
}
