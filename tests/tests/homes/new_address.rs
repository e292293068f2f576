//! The router gives one radiator another address, then new routers give one to each: the home finds itself again.

use std::net::{IpAddr, SocketAddr};
use thermidor_api::states::RadiatorState;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const NO_MULTICAST: &str = "add table inet lan; add chain inet lan in { type filter hook input priority 0; }; \
    add rule inet lan in udp dport 5353 drop";

/// Waits until all radiators are known at these addresses, and everything is as it should be.
fn wait_until_found(home: &RecordHome, addresses: [IpAddr; 3]) {
    let result = home.home.wait(60, "the home to find itself", |s| {
        let mut members = RADIATORS.iter().zip(addresses);
        members.all(|(name, ip)| {
            let at = |a: &String| a.parse::<SocketAddr>().is_ok_and(|a| a.ip() == ip);
            s.in_sync(name)
                && s.member(name)
                    .is_some_and(|m| m.state == RadiatorState::On && m.address.as_ref().is_some_and(at))
        }) && s.runs_on(SERVICE).is_some()
    });
    assert!(result.is_ok(), "{:#}", result.unwrap_err());
}

/// The commands that give a machine this address and no other.
fn only_address(ip: IpAddr) -> String {
    let with_prefix = if ip.is_ipv4() { format!("{ip}/24") } else { format!("{ip}/64 nodad") };
    format!("ip addr flush dev eth0 scope global && ip addr add {with_prefix} dev eth0")
}

/// Gives the client and the radiators addresses that begin like this, and returns those of the radiators.
fn new_router(home: &RecordHome, network: &str) -> [IpAddr; 3] {
    let address = |host: u8| format!("{network}{host}").parse::<IpAddr>().unwrap();
    assert!(home.home.lab.client("sh").args(["-c", &only_address(address(2))]).status().unwrap().success());
    let addresses = [11, 12, 13].map(address);
    for (name, ip) in RADIATORS.iter().zip(addresses) {
        home.radiator(name).unwrap().run("sh", &["-c", &only_address(ip)]).unwrap();
    }
    addresses
}

/// Writes lines through each radiator's own address: two of them forward to the third.
fn check_forwarding(home: &RecordHome, addresses: [IpAddr; 3]) {
    for (name, ip) in RADIATORS.iter().zip(addresses) {
        let to = SocketAddr::new(ip, 7000).to_string();
        let writer = home.writer(&to, name).unwrap();
        home.wait_for_lines(&to, name, 5).unwrap();
        drop(writer);
    }
}

#[test]
fn radiators_with_new_addresses_are_found_again() {
    let mut home = RecordHome::form("new-address").unwrap();
    home.run_commands_away_from(&["bureau"]).unwrap();

    let mut addresses = RADIATORS.map(|name| IpAddr::V4(home.radiator(name).unwrap().address()));
    addresses[1] = "10.77.0.61".parse().unwrap();
    let bureau = home.radiator("bureau").unwrap();
    bureau.run("sh", &["-c", &only_address(addresses[1])]).unwrap();
    bureau.unit("run", |unit| unit.kill9()).unwrap();
    wait_until_found(&home, addresses);

    for network in ["10.88.0.", "fd00:77::"] {
        let addresses = new_router(&home, network);
        wait_until_found(&home, addresses);
        check_forwarding(&home, addresses);
        home.check_replicas().unwrap();
    }

    // Without multicast, a person has to give each radiator the new addresses.
    for radiator in home.home.lab.radiators() {
        radiator.run("nft", &[NO_MULTICAST]).unwrap();
    }
    let addresses = new_router(&home, "10.99.0.");
    for here in RADIATORS {
        for (other, ip) in RADIATORS.into_iter().zip(addresses).filter(|(other, _)| *other != here) {
            home.home.run_on(here, &["radiator", "readdress", other, &ip.to_string()]).unwrap();
        }
    }
    wait_until_found(&home, addresses);
    check_forwarding(&home, addresses);
}
