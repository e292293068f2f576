//! Reads the machine's own firewall, to find the ports that it closes and whether containers can reach the internet.

mod advice;
mod chains;
mod iptables;
mod nftables;

pub use advice::Frontend;
pub use chains::{Arrival, Protocol};

use chains::Table;
use std::io;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

/// The IPv4 rules of nftables and iptables, without Thermidor's own.
#[derive(Debug, Default)]
pub struct HostFirewall {
    tables: Vec<Table>,
    /// Whether some rules could not be read.
    is_incomplete: bool,
}

impl HostFirewall {
    /// Runs `iptables` and `nft`, where they are installed.
    pub fn read() -> Self {
        let mut firewall = Self::default();
        for tables in [iptables::read(), nftables::read()] {
            match tables {
                Ok(tables) => firewall.tables.extend(tables),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => {
                    tracing::debug!("can't read the rules of the firewall: {e}");
                    firewall.is_incomplete = true;
                }
            }
        }
        firewall
    }

    /// The program whose rules certainly keep this connection out. A rule that can't be judged counts as letting it in.
    pub fn closed_by(&self, arrival: &Arrival<'_>) -> Option<&Frontend> {
        self.tables.iter().find_map(|table| table.closed_by(arrival))
    }

    /// Whether no rule gives a container with this address the machine's own. It then gets no answer from the internet.
    pub fn lacks_masquerade(&self, container: Ipv4Addr) -> bool {
        !self.is_incomplete && !self.tables.iter().any(|table| table.masquerades(container))
    }
}

/// The output of a program of the system's administration, whose folders are not on every user's `PATH`.
fn output(program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".into()));
    let done = Command::new(program).args(arguments).env("PATH", path).stdin(Stdio::null()).output()?;
    match done.status.success() {
        true => Ok(done.stdout),
        false => {
            Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&done.stderr).trim())))
        }
    }
}
