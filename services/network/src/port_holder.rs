//! Which program listens on a port, and how to stop it: Debian's own mail program has port 25, for example.

use procfs::net::{TcpNetEntry, TcpState};
use procfs::process::{FDTarget, Process, all_processes};
use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use thermidor_host::tcp_sockets;

/// A program that listens on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortHolder {
    pub program: String,
    pub pid: u32,
    /// Its systemd unit, if it has one.
    pub unit: Option<String>,
}

impl fmt::Display for PortHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // These programs hold ports for others.
        match self.program.as_str() {
            "docker-proxy" | "rootlessport" | "conmon" => {
                return write!(f, "a container publishes it: `docker ps` or `podman ps` shows which");
            }
            "dockerd" => return write!(f, "a container publishes it: `docker ps` shows which"),
            "systemd" => {
                return write!(
                    f,
                    "systemd listens there for a service: `systemctl list-sockets` shows which"
                );
            }
            _ => {}
        }

        write!(f, "{} (process {}) uses it", self.program, self.pid)?;
        match &self.unit {
            Some(unit) => write!(f, ": stop that with `systemctl disable --now {unit}`"),
            None => write!(f, ": stop that program"),
        }
    }
}

impl PortHolder {
    /// Finds the program that listens on a TCP port of this machine. Returns `None` if there is none, or only root may
    /// see it.
    pub fn find(port: u16) -> Option<Self> {
        Self::in_the_way_of((Ipv4Addr::UNSPECIFIED, port).into(), false)
    }

    /// Like [`find`](Self::find), for one address, and for UDP too.
    pub fn in_the_way_of(address: SocketAddr, is_udp: bool) -> Option<Self> {
        let names = if is_udp { ["udp", "udp6"] } else { ["tcp", "tcp6"] };
        let tables = names.iter().flat_map(|name| File::open(format!("/proc/self/net/{name}")));
        let sockets = tables.flat_map(|table| tcp_sockets::read(table).map_while(Result::ok));
        let is_in_the_way = |socket: &TcpNetEntry| {
            (is_udp || socket.state == TcpState::Listen) && overlap(socket.local_address, address)
        };
        let inodes: BTreeSet<u64> = sockets.filter(is_in_the_way).map(|socket| socket.inode).collect();
        if inodes.is_empty() {
            return None;
        }

        let process = all_processes().ok()?.flatten().find(|process| has_socket(process, &inodes))?;
        Some(Self {
            program: process.stat().ok()?.comm,
            pid: process.pid.cast_unsigned(),
            unit: process.cgroups().into_iter().flatten().find_map(|group| unit(&group.pathname)),
        })
    }
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port()
        && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
}

fn has_socket(process: &Process, inodes: &BTreeSet<u64>) -> bool {
    let Ok(files) = process.fd() else { return false };
    files.flatten().any(|file| matches!(file.target, FDTarget::Socket(inode) if inodes.contains(&inode)))
}

/// The unit that a control group belongs to.
fn unit(group: &str) -> Option<String> {
    let name = group.rsplit('/').next()?;
    (name.ends_with(".service") || name.ends_with(".socket")).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn the_program_that_listens_on_a_port_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let holder = PortHolder::find(port).unwrap();
        assert_eq!(holder.pid, std::process::id());
        assert!(!holder.program.is_empty());

        drop(listener);
        assert_eq!(PortHolder::find(port), None);
    }

    #[test]
    fn the_text_names_the_command_that_stops_the_program() {
        let unit = unit("/system.slice/exim4.service");
        let holder = PortHolder { program: "exim4".into(), pid: 812, unit };
        assert_eq!(
            holder.to_string(),
            "exim4 (process 812) uses it: stop that with `systemctl disable --now exim4.service`"
        );

        let by_hand = PortHolder { unit: super::unit("/user.slice/session-3.scope"), ..holder };
        assert!(by_hand.to_string().ends_with("stop that program"), "{by_hand}");

        let unit = super::unit("/system.slice/docker.service");
        let container = PortHolder { program: "docker-proxy".into(), pid: 9, unit };
        assert!(!container.to_string().contains("docker.service"), "{container}");
    }
}
