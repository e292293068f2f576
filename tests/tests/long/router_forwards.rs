//! `router: forward` against Debian's miniupnpd in its secure mode. What counts is whether a client in the internet
//! gets through.

use anyhow::{Context, Result, ensure};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::internet::{HOST, Internet, Line, LineKind};
use thermidor_lab::{Lab, Options, home_images};
use thermidor_tests::homes::apps::{eventually, wait_until_whole};
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::programs::pinned_program;

const VAULT: u16 = 7746;
/// The port of a service that is neither mail, web nor vault.
const OTHER: u16 = 8080;

const NAT_PMP: &str = "enable_natpmp=yes\nenable_upnp=no";
const UPNP: &str = "enable_natpmp=no\nenable_upnp=yes";
/// The permissions that miniupnpd advises.
const HIGH_PORTS: &str = "allow 1024-65535 10.77.0.0/24 1024-65535\ndeny 0-65535 0.0.0.0/0 0-65535";

/// The chains that miniupnpd fills, empty as after the router's start.
const CHAINS: &str = "table inet filter; delete table inet filter; table inet filter {
    chain miniupnpd {}; chain prerouting_miniupnpd {}; chain postrouting_miniupnpd {}
    chain arriving { type nat hook prerouting priority -100; jump prerouting_miniupnpd; }
}";

/// Without a system log miniupnpd writes to the console, so the router's machine gets none. Never add `-d`: it then
/// logs 65,535 lines for each port that it refuses by NAT-PMP, and a serial console stalls this computer for minutes.
const RESTART: &str = r#"[ ! -e /dev/console ] || mount --bind /dev/null /dev/console
    [ ! -e /run/miniupnpd.pid ] || kill "$(cat /run/miniupnpd.pid)"
    while [ -e /run/miniupnpd.pid ]; do sleep 0.1; done
    nft "$1"
    "$2" -f "$3" -P /run/miniupnpd.pid >/dev/null 2>&1"#;

struct RoutedHome {
    home: Home,
    line: Line,
    internet: Internet,
}

impl RoutedHome {
    fn form(test: &str, radiators: &[&str], kind: LineKind) -> Result<Self> {
        let name = format!("{test}-{}", std::process::id());
        let options = Options { routed: true, ..thermidor_tests::options(&home_images())? };
        let internet = Internet::new(&format!("{name}-net"), &options)?;
        let home = Home::new(Lab::new(&name, radiators, options)?, radiators[0]);
        let line = internet.attach(&home.lab, kind)?;
        home.form()?;
        Ok(Self { home, line, internet })
    }

    /// Declares a vault, and another service with that site.
    fn declare(&self, router: &str, site: &str) -> Result<()> {
        let radiators = self.home.lab.radiators().iter();
        let radiators: String =
            radiators.map(|r| format!("  {}: {{ heats: room, power: 250 }}\n", r.name())).collect();
        self.home.apply(&format!(
            "home: maison\naddress: {}/24\nrouter: {router}\nradiators:\n{radiators}services:\n  \
             vault: {{ recipe: vault, settings: {{ lend: 32m }}, volumes: [ \"vault:/srv/vault\" ] }}\n  \
             other:\n    image: debian:trixie-slim\n    command: [ sleep, infinity ]\n    stop_grace_period: 1s\n    \
             ports: [ \"{OTHER}:80\" ]\n    web: {{ name: {site}, port: 80 }}\nvolumes: {{ vault: {{ size: 128m }} }}\n",
            self.home.lab.floating()
        ))
    }

    /// Starts the router's daemon, or restarts it without its forwards.
    fn start_router(&self, settings: &str) -> Result<()> {
        let file = self.home.lab.dir().join("miniupnpd.conf");
        let head = "ext_ifname=wan0\nlistening_ip=eth0\nsecure_mode=yes\nipv6_disable=yes\n\
                    uuid=7e57ab1e-0000-4000-8000-000000000001";
        std::fs::write(&file, format!("{head}\n{settings}\n"))?;
        let mut shell = self.home.lab.client("timeout");
        shell.args(["60", "sh", "-ec", RESTART, "sh", CHAINS]).arg(pinned_program("miniupnpd")?).arg(file);
        Ok(output(&mut shell).map(drop)?)
    }

    /// Waits until these ports, and no others of the home, can be reached from the internet.
    fn wait_for_open_ports(&self, wanted: &[u16]) -> Result<()> {
        let is_open = |port: &u16| {
            let to = SocketAddr::from((self.line.address(), *port));
            TcpStream::connect_timeout(&to, Duration::from_millis(500)).is_ok()
        };
        eventually("the wanted ports to be open", || {
            let open: Vec<u16> =
                self.internet.as_host(|| [80, 443, VAULT, OTHER].into_iter().filter(is_open).collect())?;
            ensure!(open == wanted, "{open:?} are open, not {wanted:?}; status says {:?}", self.warning());
            Ok(())
        })
    }

    /// Waits until the vault itself answers a client in the internet, with its certificate.
    fn wait_for_vault(&self) -> Result<()> {
        eventually("the vault to answer in the internet", || {
            let mut client = self.internet.command("timeout");
            client.args([
                "5",
                "openssl",
                "s_client",
                "-connect",
                &format!("{}:{VAULT}", self.line.address()),
            ]);
            client.args(["-alpn", "thermidor-pairing/1"]);
            let printed = String::from_utf8(client.stdin(Stdio::null()).output()?.stdout)?;
            ensure!(printed.contains("BEGIN CERTIFICATE"), "{printed}; status says {:?}", self.warning());
            Ok(())
        })
    }

    /// What `status` says about the router.
    fn warning(&self) -> Result<Option<String>> {
        let status = self.home.status()?.context("there is no status")?;
        let troubles = status.radiators.into_iter().flat_map(|radiator| radiator.troubles);
        Ok(troubles.chain(status.warnings).find(|text| text.contains("the router")))
    }

    /// Waits until the command `status` prints all these phrases.
    fn wait_for_warning(&self, phrases: &[&str]) -> Result<()> {
        eventually("the warning about the router", || {
            let warning = self.warning()?.unwrap_or_default();
            ensure!(
                phrases.iter().all(|phrase| warning.contains(phrase)),
                "{phrases:?} are not in {warning:?}"
            );
            Ok(())
        })?;

        let printed = self.home.lab.radiator(self.home.current_radiator())?.thermidor(&["status"], 60)?;
        let shown = String::from_utf8(printed.stdout)?;
        println!("{shown}");
        let shown = shown.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(phrases.iter().all(|phrase| shown.contains(phrase)), "`status` does not print {phrases:?}");
        Ok(())
    }

    fn wait_for_no_warning(&self) -> Result<()> {
        eventually("the warning to end", || match self.warning()? {
            Some(text) => Err(anyhow::anyhow!(text)),
            None => Ok(()),
        })
    }
}

fn forwards_are_kept(test: &str, protocol: &str) -> Result<()> {
    let mut routed = RoutedHome::form(test, &RADIATORS, LineKind::Router)?;
    routed.start_router(&format!("{protocol}\n{HIGH_PORTS}"))?;
    routed.declare("manual", "wiki.example.org")?;
    wait_until_whole(&routed.home, "vault")?;
    // A vault listens only once its home has invited somebody.
    routed.home.friends_code(RADIATORS[0])?;
    routed.wait_for_open_ports(&[])?;

    routed.declare("forward", "wiki.example.org")?;
    routed.wait_for_vault()?;
    routed.wait_for_warning(&["refuses to forward ports 80, 443, 443/udp", "do not allow it", "by hand"])?;
    routed.wait_for_open_ports(&[VAULT])?;

    println!("== the router restarts, and allows all ports");
    routed.start_router(protocol)?;
    routed.wait_for_open_ports(&[80, 443, VAULT])?;
    routed.wait_for_no_warning()?;

    println!("== the address's radiator loses its power, and the router restarts again");
    let status = routed.home.wait(60, "the address to be held", |s| s.address_holder().is_some())?;
    let holder = status.address_holder().context("it is held")?;
    routed.home.switch_to(RADIATORS.into_iter().find(|name| *name != holder).context("there are three")?);
    routed.home.lab.radiator(holder)?.power_off()?;
    routed.start_router(protocol)?;
    routed.wait_for_vault()?;
    routed.wait_for_open_ports(&[80, 443, VAULT])?;

    println!("== the new holder removes what is no longer wanted");
    routed.declare("forward", "wiki.lan")?;
    routed.wait_for_open_ports(&[VAULT])?;
    routed.declare("manual", "wiki.lan")?;
    routed.wait_for_open_ports(&[])?;
    routed.wait_for_no_warning()
}

#[test]
fn forwards_by_nat_pmp_outlast_a_failover_and_a_restart_of_the_router() -> Result<()> {
    forwards_are_kept("nat-pmp", NAT_PMP)
}

#[test]
fn forwards_by_upnp_outlast_a_failover_and_a_restart_of_the_router() -> Result<()> {
    forwards_are_kept("upnp", UPNP)
}

#[test]
fn a_silent_router_and_a_carriers_nat_are_named_with_their_remedies() -> Result<()> {
    let routed = RoutedHome::form("cgnat", &RADIATORS[..1], LineKind::Carrier)?;
    routed.declare("forward", "wiki.lan")?;
    routed.wait_for_warning(&["can't ask the router to forward port 7746", "NAT-PMP or UPnP"])?;
    routed.start_router("enable_natpmp=yes\nenable_upnp=yes")?;
    routed.wait_for_warning(&["another NAT", "`gateway:`"])?;
    routed.wait_for_open_ports(&[])?;

    // The way out is open all the same, also for containers.
    let server = routed.internet.as_host(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 25)))??;
    let connect = format!("exec 3<>/dev/tcp/{HOST}/25");
    let in_container = ["exec", "thermidor.maison.other", "bash", "-c", &connect];
    eventually("a container's connection", || {
        Ok(routed.home.lab.radiators()[0].run("docker", &in_container)?)
    })?;
    assert_eq!(server.accept()?.1.ip(), routed.line.address());
    Ok(())
}
