//! Finds out which addresses of the LAN no machine answers for. A datagram makes the kernel ask by ARP, which needs no
//! privilege, and which a machine answers whatever its firewall drops.

use procfs::FromRead;
use procfs::net::{ARPEntry, ArpEntries};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

const DISCARD_PORT: u16 = 9;
const ARP_TABLE: &str = "/proc/thread-self/net/arp";

/// The kernel asks three times, a second apart. A phone that sleeps may miss some of that, so there are two rounds.
const ROUNDS: usize = 2;
const ROUND_DURATION: Duration = Duration::from_millis(3200);

/// Returns the addresses for which the kernel has asked in vain, in their order. It blocks for some seconds.
pub fn unanswered(own: Ipv4Addr, addresses: &[Ipv4Addr]) -> io::Result<Vec<Ipv4Addr>> {
    let socket = UdpSocket::bind((own, 0))?;
    let mut remaining = addresses.to_vec();
    for _ in 0..ROUNDS {
        if remaining.is_empty() {
            break;
        }

        for address in &remaining {
            socket.send_to(&[], (*address, DISCARD_PORT))?;
        }

        let before = ArpEntries::from_file(ARP_TABLE).map_err(io::Error::other)?.0;
        std::thread::sleep(ROUND_DURATION);
        let after = ArpEntries::from_file(ARP_TABLE).map_err(io::Error::other)?.0;
        remaining.retain(|address| is_unanswered([&before, &after], *address));
    }
    Ok(remaining)
}

/// An address without an entry was not asked for: it is this machine's own, or behind a router. The kernel may remove
/// an entry as soon as it has given up.
fn is_unanswered([before, after]: [&[ARPEntry]; 2], address: Ipv4Addr) -> bool {
    let in_table = |table: &[ARPEntry]| {
        let entries = table.iter().filter(|entry| entry.ip_address == address);
        entries.map(|entry| entry.flags.is_empty()).reduce(|one, other| one && other)
    };
    in_table(after).or(in_table(before)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_was_asked_for_in_vain_on_every_interface_is_unanswered() {
        let table = "\
IP address       HW type     Flags       HW address            Mask     Device
10.0.0.250       0x1         0x0         00:00:00:00:00:00     *        lan
10.0.0.249       0x1         0x2         02:00:00:00:00:09     *        lan
10.0.0.248       0x1         0x0         00:00:00:00:00:00     *        lan
10.0.0.248       0x1         0x2         02:00:00:00:00:08     *        wlan
";
        let table = &ArpEntries::from_read(table.as_bytes()).unwrap().0[..];
        for tables in [[&[], table], [table, &[]]] {
            let found = [250, 249, 248, 25].map(|last| is_unanswered(tables, [10, 0, 0, last].into()));
            assert_eq!(found, [true, false, false, false]);
        }
    }
}
