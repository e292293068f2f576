//! What the kernel knows of a container's TCP ports: which are open, and whether clients get accepted. Reading that
//! opens no connection, so it needs no protocol and leaves no line in the service's log.

use crate::tcp_sockets;
use procfs::net::TcpState;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;

/// Docker's name server listens here in a container's network, for as long as that exists.
const DOCKERS_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortQueues {
    /// The ports that can be reached from outside, each with the connections that its program has not accepted yet.
    pub waiting: BTreeMap<u16, u64>,
    /// The ports that only the container itself can reach.
    pub on_loopback: BTreeSet<u16>,
    /// How many connections were accepted at all ports together.
    pub accepted: u64,
    /// How many connections had arrived, and how many were refused or reset.
    pub clients: (u64, u64),
    /// Whether one of the ports on loopback is that of Docker's name server.
    pub has_resolver: bool,
}

impl PortQueues {
    /// Reads the queues of the network that a process is in.
    pub fn of(pid: u32) -> io::Result<Self> {
        // The counters are read first, so that a connection that arrives meanwhile does not count as accepted.
        let clients = clients(pid)?;
        let mut queues = Self { accepted: clients.0, clients, ..Self::default() };

        queues.add(File::open(format!("/proc/{pid}/net/tcp"))?)?;
        match File::open(format!("/proc/{pid}/net/tcp6")) {
            // The kernel has no IPv6.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            table => queues.add(table?)?,
        }
        Ok(queues)
    }

    /// Whether no client was waiting when these queues were read, and none has come since. This costs a hundredth of
    /// [`Self::of`], for which the kernel goes through the table of all networks.
    pub fn is_still_idle(&self, pid: u32) -> bool {
        self.waiting.values().all(|waiting| *waiting == 0)
            && clients(pid).is_ok_and(|now| now == self.clients)
    }

    /// Whether the container's programs had no open port when these queues were read, and have no TCP socket now. This
    /// is as cheap as [`Self::is_still_idle`].
    pub fn is_still_closed(&self, pid: u32) -> bool {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/net/{file}"));
        // If either file is missing, the caller has to read the tables.
        matches!((read("sockstat"), read("sockstat6")), (Ok(ipv4), Ok(ipv6)) if self.is_closed_by(&ipv4, &ipv6))
    }

    fn is_closed_by(&self, sockstat: &str, sockstat6: &str) -> bool {
        let of_engine = usize::from(self.has_resolver);
        self.waiting.len() + self.on_loopback.len() == of_engine
            && sockets_in_use(sockstat, "TCP: inuse ") == Some(of_engine)
            && sockets_in_use(sockstat6, "TCP6: inuse ") == Some(0)
    }

    /// Adds the listening sockets of a table, in which they come first.
    fn add(&mut self, table: File) -> io::Result<()> {
        for socket in tcp_sockets::read(table) {
            let socket = socket?;
            if socket.state != TcpState::Listen {
                break;
            }

            // The queue of a listening socket counts connections.
            let waiting = u64::from(socket.rx_queue);
            let address = socket.local_address;
            self.accepted = self.accepted.saturating_sub(waiting);
            if address.ip().to_canonical().is_loopback() {
                self.has_resolver |= address.ip() == DOCKERS_RESOLVER;
                self.on_loopback.insert(address.port());
            } else {
                *self.waiting.entry(address.port()).or_default() += waiting;
            }
        }
        Ok(())
    }
}

fn sockets_in_use(sockstat: &str, prefix: &str) -> Option<usize> {
    sockstat.lines().find_map(|line| line.strip_prefix(prefix))?.split(' ').next()?.parse().ok()
}

fn clients(pid: u32) -> io::Result<(u64, u64)> {
    let counters = fs::read_to_string(format!("/proc/{pid}/net/snmp"))?;
    let both = counter(&counters, "PassiveOpens").zip(counter(&counters, "OutRsts"));
    both.ok_or_else(|| io::Error::other("the kernel does not count connections"))
}

fn counter(counters: &str, wanted: &str) -> Option<u64> {
    let mut lines = counters.lines().filter_map(|line| line.strip_prefix("Tcp: "));
    let mut pairs = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    pairs.find(|(name, _)| *name == wanted)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn ports_are_known_to_stay_closed_only_while_no_program_has_a_socket() {
        let is_closed = |queues: &PortQueues, (ipv4, ipv6): (u8, u8)| {
            let sockstat = format!("sockets: used 17\nTCP: inuse {ipv4} orphan 0 tw 0\n");
            queues.is_closed_by(&sockstat, &format!("TCP6: inuse {ipv6}\nUDP6: inuse 0\n"))
        };
        let verdicts =
            |queues: &PortQueues| [(0, 0), (1, 0), (2, 0), (1, 1)].map(|now| is_closed(queues, now));

        assert_eq!(verdicts(&PortQueues::default()), [true, false, false, false]);
        let local = PortQueues { on_loopback: [5432].into(), ..PortQueues::default() };
        assert_eq!(verdicts(&local), [false; 4], "an open port may have replaced that one");
        assert_eq!(verdicts(&PortQueues { has_resolver: true, ..local }), [false, true, false, false]);

        let _resolver = TcpListener::bind((DOCKERS_RESOLVER, 0)).unwrap();
        assert!(PortQueues::of(std::process::id()).unwrap().has_resolver);
        assert!(!PortQueues::default().is_still_closed(std::process::id()));
    }

    #[test]
    fn a_client_waits_until_it_is_accepted_and_a_port_on_loopback_is_closed() {
        let open = TcpListener::bind("0.0.0.0:0").unwrap();
        let own = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = open.local_addr().unwrap().port();
        let own_port = own.local_addr().unwrap().port();
        let poll = || PortQueues::of(std::process::id()).unwrap();
        assert_eq!((poll().waiting.get(&port), poll().waiting.get(&own_port)), (Some(&0), None));
        assert!(poll().on_loopback.contains(&own_port));

        let idle = poll();
        // A client that has given up still counts.
        drop(TcpStream::connect(("127.0.0.1", port)).unwrap());
        let waited = std::iter::repeat_with(poll).take(10_000).find(|it| it.waiting[&port] == 1).unwrap();
        assert!(!idle.is_still_idle(std::process::id()) && !waited.is_still_idle(std::process::id()));

        open.accept().unwrap();
        assert!(poll().waiting[&port] == 0 && poll().accepted > waited.accepted);
    }
}
