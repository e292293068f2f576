//! Ports that follow one another, as ranges.

use std::collections::BTreeSet;

/// The first and the last port of each run.
pub fn port_ranges(ports: &BTreeSet<u16>) -> Vec<(u16, u16)> {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for &port in ports {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == port => *last = port,
            _ => ranges.push((port, port)),
        }
    }
    ranges
}

/// Formats the ranges like `53` and `5000-5100`, with `separator` in place of the dash.
pub fn port_range_texts(ports: &BTreeSet<u16>, separator: &str) -> Vec<String> {
    let text = |(first, last): (u16, u16)| {
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    };
    port_ranges(ports).into_iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_without_a_gap_form_a_range() {
        let ports = [53, 80, 81, 82, 84, 65534, 65535].into();
        assert_eq!(port_range_texts(&ports, "-"), ["53", "80-82", "84", "65534-65535"]);
    }
}
