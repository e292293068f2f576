//! Which program listens on a port, and how to stop it: Debian's own mail program has port 25, for example.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::{fmt, fs};
use thermidor_host::tcp_sockets::TcpSocket;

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
        // These hold ports for others.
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
    /// The program that listens on a TCP port of this machine; `None`: nobody does, or only root may see who.
    pub fn find(port: u16) -> Option<Self> {
        Self::in_the_way_of((Ipv4Addr::UNSPECIFIED, port).into(), false)
    }

    /// The same for one address, and for UDP too.
    pub fn in_the_way_of(address: SocketAddr, is_udp: bool) -> Option<Self> {
        let names = if is_udp { ["udp", "udp6"] } else { ["tcp", "tcp6"] };
        let tables = names.map(|name| fs::read_to_string(format!("/proc/self/net/{name}")));
        let sockets: BTreeSet<String> =
            tables.iter().flatten().flat_map(|table| sockets_on(table, address, is_udp)).collect();
        if sockets.is_empty() {
            return None;
        }
        let processes = fs::read_dir("/proc").ok()?.flatten();
        let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        pids.into_iter().find(|pid| has_socket(*pid, &sockets)).map(Self::of)
    }

    fn of(pid: u32) -> Self {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        Self { program: read("comm").trim().to_owned(), pid, unit: unit(&read("cgroup")) }
    }
}

/// The sockets that listen on a port, as the links in /proc/PID/fd name them. The tables of UDP have the same columns.
fn sockets_on(table: &str, at: SocketAddr, is_udp: bool) -> Vec<String> {
    let overlaps = |other: SocketAddr| {
        other.port() == at.port()
            && (other.ip() == at.ip() || other.ip().is_unspecified() || at.ip().is_unspecified())
    };
    let sockets = table.lines().filter_map(TcpSocket::parse);
    let listening = sockets.filter(|socket| (is_udp || socket.is_listening) && overlaps(socket.local));
    listening.map(|socket| format!("socket:[{}]", socket.inode)).collect()
}

fn has_socket(pid: u32, sockets: &BTreeSet<String>) -> bool {
    let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.flatten().any(|file| {
        fs::read_link(file.path())
            .is_ok_and(|target| target.to_str().is_some_and(|name| sockets.contains(name)))
    })
}

/// The unit in /proc/PID/cgroup.
fn unit(cgroups: &str) -> Option<String> {
    let names = cgroups.lines().filter_map(|line| Path::new(line.rsplit(':').next()?).file_name()?.to_str());
    names.into_iter().find(|name| name.ends_with(".service") || name.ends_with(".socket")).map(str::to_owned)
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
        let unit = unit("0::/system.slice/exim4.service\n");
        let holder = PortHolder { program: "exim4".into(), pid: 812, unit };
        assert_eq!(
            holder.to_string(),
            "exim4 (process 812) uses it: stop that with `systemctl disable --now exim4.service`"
        );
        let by_hand = PortHolder { unit: super::unit("0::/user.slice/session-3.scope\n"), ..holder };
        assert!(by_hand.to_string().ends_with("stop that program"), "{by_hand}");
        let unit = super::unit("0::/system.slice/docker.service\n");
        let container = PortHolder { program: "docker-proxy".into(), pid: 9, unit };
        assert!(!container.to_string().contains("docker.service"), "{container}");
    }
}
