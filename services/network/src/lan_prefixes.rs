//! The public IPv6 networks that this machine is in. Providers change them, some every night.

use std::collections::BTreeSet;
use std::{fs, io};

/// The first four groups of an address: a LAN is a /64.
pub type LanPrefix = [u16; 4];

/// Reads the prefixes of this machine's public IPv6 addresses from the kernel.
pub fn lan_prefixes() -> io::Result<BTreeSet<LanPrefix>> {
    match fs::read_to_string("/proc/thread-self/net/if_inet6") {
        // The kernel has no IPv6.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        table => Ok(public_prefixes(&table?)),
    }
}

fn public_prefixes(table: &str) -> BTreeSet<LanPrefix> {
    let prefix = |line: &str| {
        let group = |at: usize| u16::from_str_radix(line.get(4 * at..4 * at + 4)?, 16).ok();
        Some([group(0)?, group(1)?, group(2)?, group(3)?])
    };
    table.lines().filter_map(prefix).filter(|prefix| (0x2000..0x4000).contains(&prefix[0])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_addresses_count_and_temporary_ones_add_nothing() {
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000011 02 40 20 80   enp1s0\n\
                     20010db8000100020000000000000011 02 40 00 00   enp1s0\n\
                     20010db800010002000a000b000c000d 02 40 00 01   enp1s0\n";
        assert_eq!(public_prefixes(table), BTreeSet::from([[0x2001, 0xdb8, 1, 2]]));
    }
}
