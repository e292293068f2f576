//! The small projects of `examples/apps/` in one home, through a power cut; and an app that tells who calls.

mod site;

use anyhow::{Context, Result, ensure};
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::switch::{self, Port};
use thermidor_lab::{CLIENT, Radiator};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, form_patient_with_examples, in_part, move_app, radiator_of,
    wait_for_address_at, wait_for_page, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::three_radiators::RADIATORS;

const APPS: [&str; 7] = [
    "site: { compose: ./apps/site, size: 64m }",
    "dns: { compose: ./apps/dns, size: 64m }",
    "broker: { compose: ./apps/broker, size: 64m }",
    "zigbee: { compose: ./apps/zigbee, size: 64m, environment: { STICK: /run/zigbee-stick } }",
    "chain: { compose: ./apps/chain, replication: none, heat: elastic, place: { only: [ salon ] } }",
    "page: { compose: ./apps/page, size: 64m, web: page.lan, place: { only: [ ballon ] } }",
    "caller: { compose: ./apps/caller, size: 64m }",
];
/// The lab's radiators share `/dev`, but not `/run`.
const STICK: &str = "/run/zigbee-stick";

const CALLER_PORT: u16 = 7000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[test]
fn the_examples_serve_through_a_power_cut_and_an_app_sees_who_calls() -> Result<()> {
    let home = form_patient_with_examples("apps-examples", &RADIATORS)?;
    write_project_file(&home, "caller/compose.yaml", include_str!("compose.yaml"))?;
    write_project_file(&home, "caller/caller.py", include_str!("caller.py"))?;
    site::write_project(&home)?;
    add_ipv6(&home)?;

    let bureau = home.lab.radiator("bureau")?;
    plug_in_stick(bureau)?;
    declare_apps(&home, &APPS)?;

    for app in APPS.iter().filter_map(|entry| entry.split(':').next()) {
        radiator_of(&home, app)?;
    }
    wait_for_address_at(&home, "broker")?;
    the_caller_is_seen(&home)?;
    site::everything_passes(&home).context("the app with a name")?;
    the_app_with_a_device_stays(&home)?;

    let blocks = wait_for_blocks(&home, 2)?;
    broker(&home, "mosquitto_pub", 1883, &["-t", "hall", "-r", "-q", "1", "-m", "19"])?;
    for app in ["dns", "site"] {
        move_app(&home, app, "bureau")?;
    }
    let away = if radiator_of(&home, "broker")?.name() == "salon" { "ballon" } else { "salon" };
    move_app(&home, "broker", away)?;
    dns_and_site_answer(&home)?;

    for app in ["dns", "site", "zigbee"] {
        wait_until_whole(&home, app)?;
    }

    bureau.power_off()?;
    dns_and_site_answer(&home)?;
    assert_eq!(retained(&home, 1883, "hall")?, "19");
    wait_for_blocks(&home, blocks)?;

    plug_in_stick(home.lab.radiator("ballon")?)?;
    home.wait(APP_TIMEOUT_S, "Zigbee to follow its stick", |s| s.runs_on("zigbee") == Some("ballon"))?;
    assert_eq!(retained(&home, 1884, "zigbee2mqtt/bridge/state")?, r#"{"state":"online"}"#);
    assert_eq!(in_part(&home, "zigbee", "zigbee2mqtt", "cat /app/data/paired")?, "lamp");
    Ok(())
}

fn ipv6_of(port: Port) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, port.into())
}

fn add_ipv6(home: &Home) -> Result<()> {
    let script = |port| format!("ip address add {}/64 dev eth0 nodad", ipv6_of(port));
    output(home.lab.client("sh").args(["-c", &script(CLIENT)]))?;
    for radiator in home.lab.radiators() {
        radiator.run("sh", &["-c", &script(radiator.port())])?;
    }
    Ok(())
}

/// Creates the stick's device, which is a second `/dev/zero`.
fn plug_in_stick(radiator: &Radiator) -> Result<()> {
    radiator.run("mknod", &[STICK, "c", "1", "5"])?;
    Ok(())
}

/// The socket is connected, so it accepts a response only from the address that was queried.
fn query_by_udp(to: SocketAddr, query: &[u8]) -> Result<Vec<u8>> {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    socket.send(query)?;

    let mut response = [0; 512];
    let length = socket.recv(&mut response)?;
    Ok(response[..length].to_vec())
}

fn greeting_by_tcp(to: SocketAddr) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&to, RESPONSE_TIMEOUT)?;
    let mut greeting = Vec::new();
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.read_to_end(&mut greeting)?;
    ensure!(!greeting.is_empty(), "the connection was closed");
    Ok(greeting)
}

/// Checks that the app sees the client's address at its own radiator, through both others, and at the floating
/// address.
fn the_caller_is_seen(home: &Home) -> Result<()> {
    let addresses = |r: &Radiator| [IpAddr::from(r.address()), IpAddr::from(ipv6_of(r.port()))];
    let all = home.lab.radiators().iter().flat_map(addresses).chain([IpAddr::from(home.lab.floating())]);
    for to in all.map(|address| SocketAddr::new(address, CALLER_PORT)) {
        let client =
            if to.is_ipv4() { switch::address(CLIENT).to_string() } else { ipv6_of(CLIENT).to_string() };
        let by_tcp = eventually(&format!("{to}/tcp"), || home.lab.as_client(|| greeting_by_tcp(to))?)?;
        let by_udp = eventually(&format!("{to}/udp"), || home.lab.as_client(|| query_by_udp(to, b"who"))?)?;
        assert_eq!([String::from_utf8(by_tcp)?, String::from_utf8(by_udp)?], [client.as_str(); 2], "at {to}");
    }
    Ok(())
}

fn the_app_with_a_device_stays(home: &Home) -> Result<()> {
    wait_until_whole(home, "zigbee")?;
    assert_eq!(radiator_of(home, "zigbee")?.name(), "bureau");
    assert_eq!(retained(home, 1884, "zigbee2mqtt/bridge/state")?, r#"{"state":"online"}"#);
    in_part(home, "zigbee", "zigbee2mqtt", "cd /app/data; echo lamp >paired; sync paired .")?;

    let refusal = home.expect_refusal_on("salon", &["move", "zigbee", "salon"])?;
    let explanation = home.run_here(&["explain", "zigbee"])?;
    assert!(refusal.contains(STICK) && explanation.contains(STICK));
    Ok(())
}

/// Waits until the chain has more than `than` blocks, and returns their number.
fn wait_for_blocks(home: &Home, than: u64) -> Result<u64> {
    eventually("the chain to grow", || {
        let blocks: u64 = in_part(home, "chain", "node", "wc -l </home/bitcoin/.bitcoin/blocks")?.parse()?;
        ensure!(blocks > than, "it has {blocks} blocks");
        Ok(blocks)
    })
}

/// Runs one of Mosquitto's clients until it succeeds.
fn broker(home: &Home, program: &str, port: u16, args: &[&str]) -> Result<String> {
    let host = home.lab.floating().to_string();
    let port = port.to_string();
    eventually(program, || {
        let mut command = home.lab.client("timeout");
        Ok(output(command.args(["5", program, "-h", &host, "-p", &port]).args(args))?)
    })
}

fn retained(home: &Home, port: u16, topic: &str) -> Result<String> {
    Ok(broker(home, "mosquitto_sub", port, &["-t", topic, "-C", "1"])?.trim().to_owned())
}

fn dns_and_site_answer(home: &Home) -> Result<()> {
    // The query is a header with one question, then the name, type A and class IN.
    let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x07printer\x04home\x04arpa\0\0\x01\0\x01";
    let to = SocketAddr::from((home.lab.floating(), 53));
    let response = eventually("DNS", || home.lab.as_client(|| query_by_udp(to, query))?)?;
    let address: [u8; 4] = *response.last_chunk().context("the answer is too short")?;
    assert_eq!(Ipv4Addr::from(address), Ipv4Addr::new(192, 168, 1, 9));
    wait_for_page(home, 8081, "/", include_str!("../../../../examples/apps/site/html/index.html"))
}
