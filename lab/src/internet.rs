//! An internet for several homes. Each home is a [`Lab`] of its own, whose client's machine is its router, so homes
//! reach one another only through here. Like all machines of a lab, it has no way out.

use crate::cgroup::Cgroup;
use crate::command::{LabError, at, line, until};
use crate::namespaces::{Machine, OwnNamespaces};
use crate::registry::Registration;
use crate::{Lab, Options, gateway};
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The address from which the internet's own programs connect. They can listen on any address of its /24, which also
/// has the name server of all machines, 203.0.113.53.
pub const HOST: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 20);
/// A router's outer address behind a carrier's NAT (RFC 6598).
pub const BEHIND_CARRIER: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 2);
/// The carrier's end of that link.
const CARRIER: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 1);

/// The last byte of a line's first public address.
const FIRST_HOST: u8 = 10;
const DELAY_PROGRAM: &str = include_str!("delay.py");

/// Each line has a /24, in which the internet is `.1`. It is not from a range for documentation, because miniupnpd
/// forwards nothing from those.
fn address(line: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(11, 77, line, host)
}

/// How a home is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineKind {
    /// A VPS: the lab's first radiator has the public address itself.
    Public,
    /// The router has the public address, and lets nothing in but what it [forwards](Line::forward).
    Router,
    /// The same router behind a carrier's NAT, which chooses random ports and lets nothing in.
    Carrier,
}

/// An internet; everything that runs in it ends when this is dropped.
#[derive(Debug)]
pub struct Internet {
    machine: Arc<Machine>,
    group: Cgroup,
    lines: AtomicU8,
    _registration: Registration,
}

impl Internet {
    /// Creates an internet, whose name must differ from those of all labs.
    pub fn new(name: &str, options: &Options) -> Result<Self, LabError> {
        let registration = Registration::new(name, &options.base.join("run").join(name), &options.reaper())?;
        let group = Cgroup::of_lab(name)?;
        let machine = Machine::start(group.child("internet"), OwnNamespaces::NetworkAndMounts)?;
        machine.script(&format!(
            "{}\n{FORWARDING_SCRIPT}\nip addr add {HOST}/24 dev lo",
            gateway::client_script()
        ))?;
        Ok(Self { machine: Arc::new(machine), group, lines: AtomicU8::new(0), _registration: registration })
    }

    /// Connects a lab that was made with [`Options::routed`].
    pub fn attach(&self, lab: &Lab, kind: LineKind) -> Result<Line, LabError> {
        let refused =
            |reason: &str| LabError::Refused { name: format!("{}'s line", lab.name), reason: reason.into() };
        if !lab.options.routed {
            return Err(refused("the lab has no router: set `Options::routed`"));
        }

        let number = self.lines.fetch_add(1, Ordering::Relaxed) + 1;
        let provider = address(number, 1);
        let public = address(number, FIRST_HOST);
        let router = lab.client.clone();
        let edge = match kind {
            LineKind::Public | LineKind::Router => router.clone(),
            LineKind::Carrier => {
                let group = self.group.child(&format!("carrier-{number}"));
                Arc::new(Machine::start(group, OwnNamespaces::Network)?)
            }
        };

        self.machine.script(&format!(
            "{}\n\
             ip addr add {provider}/24 dev line{number} noprefixroute\n\
             ip route add {}/24 dev line{number} src {HOST}",
            cable_script(&format!("line{number}"), &edge),
            address(number, 0)
        ))?;

        match kind {
            LineKind::Public => {
                let server = lab.radiators.first().ok_or_else(|| refused("the lab has no radiator"))?;
                let hop = address(number, 2);
                router
                    .script(&format!("{}\nip route add {public} dev eth0", uplink_script(hop, provider)))?;
                self.machine.script(&format!("ip route add {public} via {hop} src {HOST}"))?;
                server.run_at_each_boot(format!(
                    "ip addr add {public}/24 dev eth0\nip route replace default via {hop}"
                ))?;
            }
            LineKind::Router => drop(router.script(&nat_script(public, provider, ""))?),
            LineKind::Carrier => {
                edge.script(&format!(
                    "{}\n{}\nip addr add {CARRIER}/24 dev home0",
                    nat_script(public, provider, "fully-random"),
                    cable_script("home0", &router)
                ))?;
                router.script(&nat_script(BEHIND_CARRIER, CARRIER, ""))?;
            }
        }

        let internet = self.machine.clone();
        Ok(Line {
            kind,
            number,
            host: AtomicU8::new(FIRST_HOST),
            internet,
            edge,
            router,
            delay: Mutex::default(),
        })
    }

    /// A command that runs on a host in the internet, which has a `/run` of its own.
    pub fn command(&self, program: &str) -> Command {
        self.machine.command(program)
    }

    /// Calls `action` on a thread in that host's network. Sockets that it returns stay there.
    pub fn as_host<T: Send>(&self, action: impl FnOnce() -> T + Send) -> Result<T, LabError> {
        self.machine.on_network(action)
    }
}

/// A home's connection to the [`Internet`].
#[derive(Debug)]
pub struct Line {
    kind: LineKind,
    number: u8,
    /// The last byte of the public address.
    host: AtomicU8,
    internet: Arc<Machine>,
    /// The machine next to the internet: the carrier's NAT, or else the router.
    edge: Arc<Machine>,
    router: Arc<Machine>,
    delay: Mutex<Option<Delay>>,
}

impl Line {
    /// The address under which the internet sees the home.
    pub fn address(&self) -> Ipv4Addr {
        address(self.number, self.host.load(Ordering::Relaxed))
    }

    /// Forwards these TCP ports of the router to an address in the home, as a person would.
    pub fn forward(&self, ports: &[u16], to: Ipv4Addr) -> Result<(), LabError> {
        self.ensure_nat("a forward")?;
        let rule =
            |port| format!("nft add rule ip line arriving iifname wan0 tcp dport {port} dnat to {to}\n");
        self.router.script(&ports.iter().map(rule).collect::<String>()).map(drop)
    }

    /// Makes the outer NAT forget a connection that has been silent for `idle_s`. Neither end is notified.
    pub fn forget_after(&self, idle_s: u32) -> Result<(), LabError> {
        self.ensure_nat("a NAT that forgets")?;
        let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
        self.edge.script(&format!("echo {idle_s} >{setting}")).map(drop)
    }

    /// Drops connections to a TCP port in both directions, as providers do with port 25.
    pub fn block(&self, port: u16) -> Result<(), LabError> {
        let script = format!(
            "nft 'add table ip provider; add chain ip provider blocked {{ type filter hook forward priority 0; }}; \
             add rule ip provider blocked tcp dport {port} drop'"
        );
        self.edge.script(&script).map(drop)
    }

    /// Gives the line another public address. Open connections die, and neither end is notified.
    pub fn change_address(&self) -> Result<Ipv4Addr, LabError> {
        self.ensure_nat("a new address")?;
        let old = self.address();
        let number = self.number;
        self.host.fetch_add(1, Ordering::Relaxed);

        // With a neighbour that does not exist, the internet does not even say that the old address is unreachable.
        self.internet.script(&format!("ip neigh replace {old} lladdr 02:00:00:00:00:01 dev line{number}"))?;
        let uplink = uplink_script(self.address(), address(number, 1));
        self.edge.script(&format!("ip addr del {old}/24 dev wan0\n{uplink}"))?;
        Ok(self.address())
    }

    /// Adds `round_trip` to each round trip over this line; zero ends that. Between two homes, both lines count.
    pub fn delay(&self, round_trip: Duration) -> Result<(), LabError> {
        let mut delay = self.delay.lock();
        // The old device and its route end with the process, and an empty routing table is skipped.
        *delay = None;
        if round_trip.is_zero() {
            return Ok(());
        }

        let number = self.number;
        let device = format!("delay{}", self.number);
        let mut command = self.internet.command("python3");
        command.args(["-c", DELAY_PROGRAM, &device, &round_trip.as_secs_f64().to_string()]);
        let started = command.stdin(Stdio::null()).spawn();
        *delay = Some(Delay(started.map_err(|source| LabError::Start { command: line(&command), source })?));

        let devices = format!("/proc/{}/net/dev", self.internet.pid());
        until(Duration::from_secs(30), "the device that delays packets", || {
            let list = std::fs::read_to_string(&devices).map_err(at("read", Path::new(&devices)))?;
            Ok(list.contains(&format!("{device}:")).then_some(()))
        })?;

        // Packets for the line pass through the device first.
        let script = format!(
            "echo 1 >/proc/sys/net/ipv4/conf/{device}/accept_local\n\
             ip link set {device} txqueuelen 10000 up\n\
             ip route add {}/24 dev {device} src {HOST} table {number}\n\
             [ -n \"$(ip rule list table {number})\" ] || ip rule add not iif {device} table {number}",
            address(number, 0)
        );
        self.internet.script(&script).map(drop)
    }

    fn ensure_nat(&self, what: &str) -> Result<(), LabError> {
        match self.kind {
            LineKind::Public => {
                Err(LabError::Refused { name: what.into(), reason: "the line has no NAT".into() })
            }
            LineKind::Router | LineKind::Carrier => Ok(()),
        }
    }
}

/// The process that holds packets back: this kernel may have no netem.
#[derive(Debug)]
struct Delay(Child);

impl Drop for Delay {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!("can't end the process that delays a line: {error}");
        }
    }
}

/// Turns forwarding on, and the inherited check of source addresses off, since that would drop delayed packets.
const FORWARDING_SCRIPT: &str = "echo 1 >/proc/sys/net/ipv4/ip_forward\n\
                       for check in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$check; done";

/// Returns a script that creates a link to another machine, where it is called `wan0`.
fn cable_script(name: &str, to: &Machine) -> String {
    format!("ip link add {name} type veth peer name wan0 netns {}\nip link set {name} up", to.pid())
}

fn uplink_script(outer: Ipv4Addr, next: Ipv4Addr) -> String {
    format!(
        "{FORWARDING_SCRIPT}\nip addr add {outer}/24 dev wan0\nip link set wan0 up\nip route replace default via {next}"
    )
}

/// A NAT that drops what it does not know, also the rest of a connection that it has forgotten.
fn nat_script(outer: Ipv4Addr, next: Ipv4Addr, flags: &str) -> String {
    format!(
        "{}\n\
         nft -f - <<RULES\n\
         table ip line {{\n\
           chain arriving {{ type nat hook prerouting priority -100; }}\n\
           chain leaving {{ type nat hook postrouting priority 100; oifname wan0 masquerade {flags}; }}\n\
           chain own {{ type filter hook input priority 0; iifname wan0 ct state new,invalid drop; }}\n\
           chain passing {{\n\
             type filter hook forward priority 0\n\
             ct state invalid drop\n\
             ct status dnat accept\n\
             iifname wan0 ct state new drop\n\
           }}\n\
         }}\n\
         RULES\n\
         echo 0 >/proc/sys/net/netfilter/nf_conntrack_tcp_loose",
        uplink_script(outer, next)
    )
}
