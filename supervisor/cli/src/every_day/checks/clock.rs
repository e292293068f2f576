//! Whether the wall clock is off: before the day on which this program was built, or unlike those of other members.

use super::Finding;
use crate::console::output::local_time;
use std::time::UNIX_EPOCH;
use thermidor_api::peers::PeerLine;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::this_program;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const YEAR_MS: u64 = 365 * DAY_MS;

/// Clocks may differ by this much.
const APART_MAX_MS: u64 = 2 * MINUTE_MS;

/// The beginning of 2025, as a lower bound for a program whose file was copied while the clock was off.
const EARLIEST_MS: u64 = 1_735_689_600_000;

const FIX_COMMAND: &str = "`timedatectl set-ntp true`";

/// Checks this machine's clock. `peers` are the other members that have responded.
pub fn check(peers: &[PeerLine]) -> Finding {
    let now_ms = unix_ms();
    let step = if peers.is_empty() {
        format!("the clock shows {}", local_time(now_ms))
    } else {
        "the clock agrees with those of the other members".into()
    };

    let earliest_ms = program_date_ms().unwrap_or(0).saturating_sub(DAY_MS).max(EARLIEST_MS);
    Finding::new("clock", problem(now_ms, earliest_ms, peers)).with_step(step)
}

fn program_date_ms() -> Option<u64> {
    let modified = this_program().ok()?.metadata().ok()?.modified().ok()?;
    modified.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

fn problem(now_ms: u64, earliest_ms: u64, peers: &[PeerLine]) -> Option<String> {
    let shows = format!("it shows {}", local_time(now_ms));
    if now_ms < earliest_ms {
        return Some(format!("{shows}, which is before this program was built; run {FIX_COMMAND}"));
    }

    let differing: Vec<_> = peers.iter().filter(|peer| peer.ahead_ms.unsigned_abs() > APART_MAX_MS).collect();
    let PeerLine { name, ahead_ms, .. } = differing.first()?;
    let apart = duration_text(ahead_ms.unsigned_abs());
    let direction = if *ahead_ms > 0 { "ahead" } else { "behind" };
    let place = match (differing.len(), peers.len()) {
        (1, 1) => "on the machine whose clock is wrong".into(),
        (differing, all) if differing == all => "here".into(),
        _ => format!("on {name}"),
    };
    Some(format!("{shows}, and that of {name} is {apart} {direction}; run {FIX_COMMAND} {place}"))
}

fn duration_text(ms: u64) -> String {
    let units = [(YEAR_MS, "years"), (DAY_MS, "days"), (HOUR_MS, "hours")];
    let (unit_ms, unit) =
        units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms).unwrap_or((MINUTE_MS, "minutes"));
    format!("{} {unit}", (ms + unit_ms / 2) / unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_peers(ahead_ms: &[i64]) -> Option<String> {
        let peer = |(name, ahead_ms): (&str, &i64)| PeerLine {
            name: name.into(),
            ahead_ms: *ahead_ms,
            blocked: vec![],
        };
        let peers: Vec<_> = ["salon", "cave"].into_iter().zip(ahead_ms).map(peer).collect();
        problem(EARLIEST_MS, EARLIEST_MS, &peers)
    }

    #[test]
    fn a_clock_that_is_off_is_reported_with_the_machine_on_which_to_set_it() {
        assert!(problem(5_000, EARLIEST_MS, &[]).unwrap().contains("before this program was built"));
        assert_eq!((with_peers(&[]), with_peers(&[900, -30_000])), (None, None));

        let years = 6 * YEAR_MS as i64;
        let message = with_peers(&[years, years]).unwrap();
        assert!(
            message.ends_with("that of salon is 6 years ahead; run `timedatectl set-ntp true` here"),
            "{message}"
        );

        let message = with_peers(&[0, -3_600_000]).unwrap();
        assert!(message.contains("cave is 60 minutes behind") && message.ends_with("on cave"), "{message}");
        assert!(with_peers(&[years]).unwrap().ends_with("whose clock is wrong"));
    }
}
