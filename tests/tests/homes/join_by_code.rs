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
    let words = String::from_utf8(invited.stderr).unwrap();
    let code = words.rsplit(": ").next().unwrap().trim();

    let bureau = home.lab.radiator("bureau").unwrap();
    let listen = home.listener("bureau").unwrap();
    let join = ["join", "--radiator", "bureau", "--listen", &listen];
    let mut command = bureau.thermidor_command(&join, 60).unwrap();
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{code}").unwrap();
    let said = child.wait_with_output().unwrap();
    let words = String::from_utf8(said.stderr).unwrap();
    assert!(said.status.success() && words.contains("Found maison."), "{words}");
    home.start_units("bureau", true).unwrap();
    home.wait(60, "bureau to be on", |s| s.member("bureau").is_some_and(|m| m.state == RadiatorState::On))
        .unwrap();
}
