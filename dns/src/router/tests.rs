//! Routers on loopback that do what miniupnpd can't be made to: short leases, an hour that passes, nonsense.

use super::*;
use crate::fixtures::web_server;
use std::collections::BTreeSet;
use std::time::Instant;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

const HOME: Ipv4Addr = Ipv4Addr::LOCALHOST;
const VAULT: Forward = Forward { outer: 7746, inner: 7746, udp: false };

async fn answering(mut answer: impl FnMut(&[u8]) -> Vec<u8> + Send + 'static) -> SocketAddr {
    let socket = UdpSocket::bind((HOME, 0)).await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut request = [0; 512];
        loop {
            let (count, from) = socket.recv_from(&mut request).await.unwrap();
            socket.send_to(&answer(&request[..count]), from).await.unwrap();
        }
    });
    address
}

async fn unwilling() -> SocketAddr {
    answering(|_| vec![0, 128, 0, 2, 0, 0, 0, 9, 0, 0, 0, 0]).await
}

/// Starts a router whose service for its line responds with `line` to a request's body. Returns its SSDP address.
async fn upnp_router(line: impl Fn(&str) -> String + Send + Sync + 'static) -> SocketAddr {
    let port = web_server(move |path, body| match path {
        "/igd.xml" => Some(
            "<service><serviceType>urn:x:service:Layer3Forwarding:1</serviceType><controlURL>/no</controlURL>\
             <service><serviceType>urn:x:service:WANIPConnection:1</serviceType><controlURL>/line</controlURL>"
                .into(),
        ),
        "/line" if body.contains("GetExternalIPAddress") => {
            Some("<u:GetExternalIPAddressResponse><NewExternalIPAddress>100.64.0.2</NewExternalIPAddress>".into())
        }
        "/line" => Some(line(body)),
        _ => None,
    })
    .await;
    answering(move |_| format!("HTTP/1.1 200 OK\r\nLOCATION: http://{HOME}:{port}/igd.xml\r\n").into()).await
}

/// A router that grants this outer port and lease, and has these ages in turn. Also returns the leases asked for.
async fn nat_pmp_router(
    outer: u16,
    lease_s: u32,
    ages_s: Vec<u32>,
) -> (RouterContact, UnboundedReceiver<u32>) {
    let (asked, leases) = unbounded_channel();
    let mut ages_s = ages_s.into_iter();
    let nat_pmp = answering(move |request| match request.last_chunk() {
        None => [[0, 128, 0, 0], ages_s.next().unwrap().to_be_bytes(), [192, 0, 2, 1]].concat(),
        Some(wanted_s) => {
            asked.send(u32::from_be_bytes(*wanted_s)).unwrap();
            [&[0, 130, 0, 0, 0, 0, 0, 0], &request[4..6], &outer.to_be_bytes(), &lease_s.to_be_bytes()]
                .concat()
        }
    })
    .await;
    (RouterContact { from: HOME, nat_pmp, ssdp: unwilling().await }, leases)
}

async fn keep_vault(contact: RouterContact) -> Result<ForwardOutcome, DnsError> {
    ForwardKeeper::new(HOME).keep_at(contact, &[VAULT].into(), Instant::now()).await
}

#[tokio::test]
async fn the_router_is_asked_in_both_ways() {
    let upnp = upnp_router(|_| String::new()).await;
    let unwilling = unwilling().await;
    let willing = answering(|_| vec![0, 128, 0, 0, 0, 0, 0, 9, 100, 64, 0, 1]).await;

    let ask = |nat_pmp, ssdp| query_outer_address(RouterContact { from: HOME, nat_pmp, ssdp });
    assert_eq!(ask(willing, upnp).await, Ok([100, 64, 0, 1].into()));
    assert_eq!(ask(unwilling, upnp).await, Ok([100, 64, 0, 2].into()));
    assert!(ask(unwilling, unwilling).await.is_err());
}

#[test]
fn the_router_is_the_gateway_of_the_default_route() {
    let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
        lan 0001A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
        lan 00000000 FE01A8C0 0003 0 0 0 00000000 0 0 0\n";
    let procfs::net::RouteEntries(routes) = procfs::FromRead::from_read(table.as_bytes()).unwrap();
    assert_eq!(gateway(&routes), Some([192, 168, 1, 254].into()));
}

#[tokio::test]
async fn a_forward_is_renewed_at_half_of_the_granted_lease_and_after_a_restart() {
    let visits = [(0, 500, true), (299, 799, false), (300, 800, true), (330, 10, true), (360, 39, false)];
    let ages_s = visits.iter().map(|(_, age_s, _)| *age_s).chain([39]).collect();
    let (contact, mut asked) = nat_pmp_router(VAULT.outer, 600, ages_s).await;
    let mut keeper = ForwardKeeper::new(HOME);
    let began = Instant::now();
    let at = |seconds| began + Duration::from_secs(seconds);

    for (seconds, _, is_due) in visits {
        assert!(keeper.keep_at(contact, &[VAULT].into(), at(seconds)).await.unwrap().refused.is_empty());
        assert_eq!(asked.try_recv().ok(), is_due.then_some(3600), "after {seconds} s");
        while asked.try_recv().is_ok() {}
    }

    assert_eq!([360, 620].map(|seconds| keeper.next_delay(at(seconds)).as_secs()), [30, 10]);
    keeper.keep_at(contact, &BTreeSet::new(), at(360)).await.unwrap();
    assert_eq!((asked.try_recv(), keeper.is_idle()), (Ok(0), true));
}

#[tokio::test]
async fn another_outer_port_is_a_refusal_and_is_given_back() {
    let (contact, mut asked) = nat_pmp_router(VAULT.outer + 1, 3600, vec![9; 4]).await;
    assert_eq!(keep_vault(contact).await.unwrap().refused[&VAULT].to_string(), TAKEN);
    assert_eq!(std::iter::from_fn(|| asked.try_recv().ok()).last(), Some(0));
}

#[tokio::test]
async fn a_refused_port_stays_named_and_is_asked_for_less_and_less_often() {
    let (contact, mut asked) = nat_pmp_router(VAULT.outer, 0, vec![9; 99]).await;
    let mut keeper = ForwardKeeper::new(HOME);
    let began = Instant::now();
    let mut asked_at = Vec::new();

    for seconds in (0..=1050).step_by(30) {
        let outcome = keeper.keep_at(contact, &[VAULT].into(), began + Duration::from_secs(seconds)).await;
        assert!(outcome.unwrap().refused.contains_key(&VAULT));
        asked_at.extend(std::iter::from_fn(|| asked.try_recv().ok()).last().map(|_| seconds));
    }
    assert_eq!(asked_at, [0, 30, 90, 210, 450, 750, 1050]);
}

#[tokio::test]
async fn upnp_does_what_nat_pmp_refuses_also_if_it_knows_no_leases() {
    let ssdp = upnp_router(|body| {
        if body.contains("<NewLeaseDuration>0<") {
            "<u:AddPortMappingResponse/>".into()
        } else {
            "<errorCode>725</errorCode>".into()
        }
    })
    .await;
    let nat_pmp = answering(|request| match request[1] {
        0 => vec![0, 128, 0, 0, 0, 0, 0, 9, 192, 0, 2, 1],
        _ => vec![0, 130, 0, 2, 0, 0, 0, 9],
    })
    .await;

    let outcome = keep_vault(RouterContact { from: HOME, nat_pmp, ssdp }).await.unwrap();
    assert_eq!(outcome, ForwardOutcome { outer: Some([192, 0, 2, 1].into()), ..ForwardOutcome::default() });
}

#[tokio::test]
async fn nonsense_is_never_taken_for_a_forward() {
    let elsewhere = answering(|_| "HTTP/1.1 200 OK\r\nLOCATION: http://127.0.0.2:9/igd.xml\r\n".into()).await;
    for answer in [&[][..], &[0, 128, 0, 0, 9], &[2, 128, 0, 0, 0, 0, 0, 9, 192, 0, 2, 1]] {
        let nat_pmp = answering(|_| answer.to_vec()).await;
        assert_eq!(
            keep_vault(RouterContact { from: HOME, nat_pmp, ssdp: elsewhere }).await.unwrap_err().to_string(),
            "NAT-PMP: its answer is not valid NAT-PMP; UPnP: its answer names no page of its own"
        );
    }

    let ssdp = upnp_router(|_| "<html>Please log in</html>".into()).await;
    let outcome = keep_vault(RouterContact { from: HOME, nat_pmp: unwilling().await, ssdp }).await.unwrap();
    assert_eq!(outcome.refused[&VAULT].to_string(), "its answer (200 OK) is not valid UPnP");
}

/// The test runs again in a network namespace of its own, with a router and then with a VPN's routes too.
#[test]
fn a_vpn_is_noticed_by_its_routes() {
    const EXPECTED: &str = "THERMIDOR_TEST_IS_BYPASSED";
    if let Ok(expected) = std::env::var(EXPECTED) {
        return assert_eq!(super::is_bypassed().unwrap().to_string(), expected);
    }

    let lan = "ip link add lan type veth peer name tun0; ip link set lan up; ip link set tun0 up; \
               ip address add 192.168.1.2/24 dev lan; ip address add 10.8.0.2/24 dev tun0; \
               ip route add default via 192.168.1.1 metric 100";
    for (routes, expected) in [
        ("true", false),
        ("ip route add default via 10.8.0.1 metric 50", true),
        ("ip route add 0.0.0.0/1 via 10.8.0.1; ip route add 128.0.0.0/1 via 10.8.0.1", true),
        (
            "ip route add default dev tun0 table 7; ip rule add priority 9 table 7; \
             ip rule add priority 8 table main suppress_prefixlength 0",
            true,
        ),
    ] {
        let script =
            format!("{lan}; {routes}; exec \"$0\" --exact router::tests::a_vpn_is_noticed_by_its_routes");
        let mut command = std::process::Command::new("unshare");
        command.args(["--net", "sh", "-ec", &script]).arg(std::env::current_exe().unwrap());
        let ended = command.env(EXPECTED, expected.to_string()).output().unwrap();
        assert!(String::from_utf8_lossy(&ended.stdout).contains("ok. 1 passed"), "{routes}: {ended:?}");
    }
}
