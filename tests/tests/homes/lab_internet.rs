//! Tests of the lab's internet. The tests of gateways and routers prove nothing unless its NATs are really closed.

use anyhow::Result;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};
use thermidor_lab::internet::{BEHIND_CARRIER, HOST, Internet, Line, LineKind};
use thermidor_lab::{Lab, Options, Radiator};

/// How long a test waits for what must not arrive.
const SILENCE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(20);

fn home(internet: &Internet, name: &str, kind: LineKind) -> Result<(Lab, Line)> {
    let options = Options { routed: true, ..thermidor_tests::options(&[])? };
    let lab = Lab::new(&format!("line-{name}-{}", std::process::id()), &[name], options)?;
    let line = internet.attach(&lab, kind)?;
    Ok((lab, line))
}

fn listen(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
}

fn dial(to: Ipv4Addr, port: u16, timeout: Duration) -> std::io::Result<TcpStream> {
    TcpStream::connect_timeout(&SocketAddr::from((to, port)), timeout)
}

/// Both ends of a new connection, and the address from which it came.
fn connect(from: &Radiator, to: Ipv4Addr, listener: &TcpListener) -> Result<([TcpStream; 2], IpAddr)> {
    let port = listener.local_addr()?.port();
    let near = from.on_network(|| dial(to, port, TIMEOUT))??;
    let (far, peer) = listener.accept()?;
    Ok(([near, far], peer.ip()))
}

/// Sends a byte each way.
fn exchange(ends: &mut [TcpStream; 2], timeout: Duration) -> [Result<(), ErrorKind>; 2] {
    ends.iter_mut().for_each(|end| end.write_all(b"x").unwrap());
    ends.each_mut().map(|end| {
        end.set_read_timeout(Some(timeout)).unwrap();
        end.read_exact(&mut [0]).map_err(|error| error.kind())
    })
}

#[test]
fn a_carriers_nat_is_closed_forgets_and_changes_its_address() -> Result<()> {
    let name = format!("internet-{}", std::process::id());
    let internet = Internet::new(&name, &thermidor_tests::options(&[])?)?;
    let (maison, line) = home(&internet, "salon", LineKind::Carrier)?;
    let (porte, public) = home(&internet, "vps", LineKind::Public)?;
    let (alpes, routed) = home(&internet, "chalet", LineKind::Router)?;
    let salon = &maison.radiators()[0];
    let vps = &porte.radiators()[0];
    let chalet = &alpes.radiators()[0];
    let is_closed = |to, port| internet.as_host(|| dial(to, port, SILENCE).is_err()).unwrap();

    // A forward opens a router, but not the carrier's NAT.
    let _at_salon = salon.on_network(|| listen(80))??;
    let at_chalet = chalet.on_network(|| listen(80))??;
    assert!(is_closed(routed.address(), 80));
    routed.forward(&[80], chalet.address())?;
    line.forward(&[80], salon.address())?;
    assert_eq!(connect(vps, routed.address(), &at_chalet)?.1, public.address());
    assert!([line.address(), BEHIND_CARRIER, salon.address()].into_iter().all(|to| is_closed(to, 80)));

    let mail_server = internet.as_host(|| listen(25))??;
    assert_eq!(connect(salon, HOST, &mail_server)?.1, line.address());
    line.block(25)?;
    assert!(salon.on_network(|| dial(HOST, 25, SILENCE))?.is_err());

    vps.power_off()?;
    vps.power_on()?;
    let at_vps = vps.on_network(|| TcpListener::bind((public.address(), 80)))??;
    let (mut ends, first) = connect(salon, public.address(), &at_vps)?;
    assert_eq!(exchange(&mut ends, TIMEOUT), [Ok(()); 2]);

    // A new address ends the connections of the old one.
    let second = line.change_address()?;
    assert_eq!(exchange(&mut ends, SILENCE), [Err(ErrorKind::WouldBlock); 2]);
    let (mut ends, seen) = connect(salon, public.address(), &at_vps)?;
    assert!(seen == second && seen != first, "{first}, then {seen}");

    for delay in [Duration::from_millis(50), Duration::from_millis(200), Duration::ZERO] {
        line.delay(delay)?;
        for (to, listener) in [(public.address(), &at_vps), (HOST, &internet.as_host(|| listen(0))??)] {
            let began = Instant::now();
            connect(salon, to, listener)?;
            assert!(began.elapsed() >= delay, "the packets were not held back");
        }
    }

    // The NAT forgets an idle connection.
    line.forget_after(2)?;
    assert_eq!(exchange(&mut ends, TIMEOUT), [Ok(()); 2]);
    sleep(Duration::from_secs(3));
    assert_eq!(exchange(&mut ends, SILENCE), [Err(ErrorKind::WouldBlock); 2]);
    Ok(())
}
