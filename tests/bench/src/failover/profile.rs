//! How long each step of a take-over took, from the daemons' logs.

use super::greetings::Gap;
use crate::figures::quantile;
use thermidor_tests::homes::timeline::Line;

const STEPS: [&str; 5] =
    ["old lease ends", "consensus and new lease", "volumes attached", "container started", "greeting"];

/// The median and the longest time of each step in these take-overs of a service.
pub fn describe(log: &[Line], service: &str, gaps: &[Gap]) -> String {
    let runs: Vec<_> = gaps.iter().filter_map(|gap| step_times_ms(log, service, *gap)).collect();
    if runs.is_empty() {
        return "the logs show no take-over".into();
    }

    let step = |(index, name): (usize, &&str)| {
        let times: Vec<f64> = runs.iter().map(|run| run[index] as f64).collect();
        format!("{name} {} ({})", quantile(&times, 0.5), quantile(&times, 1.0))
    };
    let steps: Vec<String> = STEPS.iter().enumerate().map(step).collect();
    format!("median (longest) of {}, ms: {}", runs.len(), steps.join(", "))
}

/// Returns the time from the end of the old lease until the greeting, or `None` if the log lacks a line.
pub fn beyond_lease_s(log: &[Line], service: &str, gap: Gap) -> Option<f64> {
    Some(step_times_ms(log, service, gap)?[1..].iter().sum::<i64>() as f64 / 1000.0)
}

/// Returns the times of [`STEPS`], which add up to the gap, or `None` if the log lacks a line.
fn step_times_ms(log: &[Line], service: &str, gap: Gap) -> Option<[i64; STEPS.len()]> {
    let first = |message: String| {
        let matching = log.iter().filter(|(at_ms, text)| *at_ms >= gap.from_ms && text.contains(&message));
        matching.min_by_key(|line| line.0)
    };
    // A step is logged at its end, with its duration.
    let span = |what: &str| {
        let (end_ms, text) = first(format!("{what} service={service} "))?;
        let took_ms: i64 = text.rsplit_once(" ms=")?.1.trim().parse().ok()?;
        Some((end_ms - took_ms, *end_ms)).filter(|(began_ms, _)| *began_ms <= gap.until_ms)
    };

    let decided = first(format!("{service} fails over to "))?.0;
    let (starting, started) = span("started its container")?;
    let leased = span("attached its volumes").map_or(starting, |(attaching, _)| attaching);
    let moments = [gap.from_ms, decided, leased, starting, started, gap.until_ms];
    (decided <= gap.until_ms).then(|| std::array::from_fn(|index| moments[index + 1] - moments[index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_a_service_add_up_to_its_gap() {
        let log = [
            (500, "INFO started its container service=mail epoch=1 ms=250"),
            (1_900, "INFO mail fails over to ballon: salon is unreachable service=mail"),
            (2_050, "INFO attached its volumes service=mail epoch=2 ms=100"),
            (2_200, "INFO started its container service=mailer epoch=2 ms=250"),
            (2_350, "INFO started its container service=mail epoch=2 ms=300"),
        ]
        .map(|(at_ms, text)| (at_ms, text.to_owned()));
        let gap = Gap { from_ms: 1_000, until_ms: 2_380, longest_wait_s: 0.0 };
        let earlier = Gap { from_ms: 600, until_ms: 700, ..gap };

        assert_eq!(beyond_lease_s(&log, "mail", gap), Some(0.48));
        assert_eq!(step_times_ms(&log, "mail", gap), Some([900, 50, 100, 300, 30]));
        assert_eq!(step_times_ms(&log, "mail", earlier), None);
        assert!(describe(&log, "mail", &[gap, earlier]).contains("of 1, ms: old lease ends 900 (900), "));
    }
}
