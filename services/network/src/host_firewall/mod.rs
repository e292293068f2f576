//! Reads the machine's own firewall, to find the ports that it closes and whether containers can reach the internet.

mod advice;
mod chains;
mod iptables;
mod nftables;

pub use advice::Frontend;
pub use chains::{Arrival, Protocol};

use chains::{Hook, Table};
use std::io;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

/// The IPv4 rules of nftables and iptables, without Thermidor's own.
#[derive(Debug, Default)]
pub struct HostFirewall {
    tables: Vec<Table>,
    failure: Option<String>,
}

impl HostFirewall {
    /// Runs `iptables` and `nft`, where they are installed.
    pub fn read() -> Self {
        // iptables can't list a table in which nft has written. Such a table is read by nft.
        let filter = iptables::read("filter").ok();
        let nat = iptables::read("nat").ok();

        let (mut tables, failure) = match nftables::read(filter.is_some().then_some("ip filter")) {
            Ok(tables) => (tables, None),
            Err(e) => (Vec::new(), Some(format!("can't read the rules of the firewall: {e}"))),
        };
        tables.extend(filter.into_iter().chain(nat));
        Self { tables, failure }
    }

    /// Why rules may be missing here.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The program whose rules certainly keep this connection out. A rule that can't be judged counts as letting it
    /// in.
    pub fn closed_by(&self, arrival: &Arrival<'_>) -> Option<&Frontend> {
        self.tables.iter().find_map(|table| table.closed_by(Hook::Input, arrival))
    }

    /// Like [`closed_by`](Self::closed_by), for a connection to the internet from a container with this address, on
    /// this bridge.
    pub fn way_out_closed_by(&self, bridge: &str, container: Ipv4Addr) -> Option<&Frontend> {
        self.tables.iter().find_map(|table| table.closed_by(Hook::Forward, &outgoing(bridge, container)))
    }

    /// Like [`closed_by`](Self::closed_by), for a connection from this machine to a container, as the ingress makes
    /// one for each client.
    pub fn way_in_closed_by(&self, container: Ipv4Addr, protocol: Protocol, port: u16) -> Option<&Frontend> {
        let arrival = Arrival { protocol, port, interface: None, from: container };
        self.tables.iter().find_map(|table| table.closed_by(Hook::Output, &arrival))
    }

    /// Whether no rule gives such a container the machine's address. It then gets no answer from the internet.
    pub fn lacks_masquerade(&self, bridge: &str, container: Ipv4Addr) -> bool {
        self.failure.is_none()
            && !self.tables.iter().any(|table| table.masquerades(&outgoing(bridge, container)))
    }
}

fn outgoing(bridge: &str, container: Ipv4Addr) -> Arrival<'_> {
    Arrival { protocol: Protocol::Tcp, port: 443, interface: Some(bridge), from: container }
}

/// The output of a program of the system's administration, whose folders are not on every user's `PATH`.
fn output(program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".into()));
    let output = Command::new(program).args(arguments).env("PATH", path).stdin(Stdio::null()).output()?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())))
    }
}
