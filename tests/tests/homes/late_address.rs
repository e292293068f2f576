//! After a power cut a radiator starts before the router gives it its address: the daemon waits for the address.

use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_tests::lab;

#[test]
fn a_daemon_waits_for_its_address_instead_of_ending() {
    let home = Home::new(lab("late-address", &["salon"], &[]).unwrap(), "salon");
    home.form().unwrap();
    let salon = home.lab.radiator("salon").unwrap();
    let address = format!("{}/24", salon.address());
    let find = format!("ip -o -4 addr | awk '$4 == \"{address}\" {{ print $2 }}'");
    let link = salon.run("sh", &["-ec", &find]).unwrap().trim().to_owned();
    let starts = || salon.unit("run", |unit| unit.starts()).unwrap();

    salon.run("ip", &["addr", "del", &address, "dev", &link]).unwrap();
    let before = starts();
    salon.unit("run", |unit| unit.kill9()).unwrap();
    let restarted = || Ok(Some(starts()).filter(|now| *now > before));
    let first = until(Duration::from_secs(10), "the daemon to start again", restarted).unwrap();

    std::thread::sleep(Duration::from_secs(10));
    let again = starts() - first;
    assert_eq!(again, 0, "times that the daemon ended in 10 s without its address");
    let warns = |s: &Status| s.warnings.iter().any(|w| w.contains("waits for its address"));
    home.wait(10, "a warning about the missing address", warns).unwrap();

    salon.run("ip", &["addr", "add", &address, "dev", &link]).unwrap();
    home.wait(30, "the daemon to use its address", |s| s.leader.is_some() && !warns(s)).unwrap();
}
