//! Progress of a restore: on a terminal one line that is drawn again and again, elsewhere a new line now and then.

use std::time::Duration;
use thermidor_api::recovery::progress_text;

/// Clears the current line of a terminal.
pub const CLEAR_LINE: &str = "\r\u{1b}[K";

/// How often a copy draws its progress.
pub const DRAW_INTERVAL: Duration = Duration::from_millis(250);
/// Without a terminal a line is printed for every ten percent, and at least this often.
const LINE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The width of the bar in characters.
const BAR_WIDTH: u64 = 20;

pub struct ProgressBar {
    on_terminal: bool,
    /// When the last line was printed without a terminal, and how many tenths were done then.
    last: Option<(Duration, u64)>,
    /// Whether a line is on the terminal that must be cleared.
    is_drawn: bool,
    /// The text that is printed before the figures.
    pub label: &'static str,
}

impl ProgressBar {
    pub fn new(on_terminal: bool) -> Self {
        Self { on_terminal, last: None, is_drawn: false, label: "" }
    }

    /// The text to print now, if any.
    pub fn update(&mut self, now: Duration, done: u64, total: u64, left_s: Option<u64>) -> Option<String> {
        let text = format!("{}{}", self.label, progress_text(done, total, left_s));
        if self.on_terminal {
            self.is_drawn = true;
            return Some(format!("{CLEAR_LINE}{} {text}", bar(done, total)));
        }

        let tenths = parts_done(done, total, 10);
        let is_due =
            self.last.is_none_or(|(at, was)| tenths != was || now.saturating_sub(at) >= LINE_INTERVAL_MAX);
        if !is_due {
            return None;
        }
        self.last = Some((now, tenths));
        Some(format!("{text}\n"))
    }

    /// The text to print before any other line: it clears the bar.
    pub fn clear(&mut self) -> &'static str {
        if std::mem::take(&mut self.is_drawn) { CLEAR_LINE } else { "" }
    }
}

/// How long the remaining bytes take at the speed so far; `None` while that speed is unknown.
pub fn seconds_left(remaining: u64, transferred: u64, elapsed: Duration) -> Option<u64> {
    (transferred > 0 && elapsed.as_secs() >= 5)
        .then(|| (remaining as f64 / transferred as f64 * elapsed.as_secs_f64()) as u64)
}

/// How many of `of` equal parts are done.
fn parts_done(done: u64, total: u64, of: u64) -> u64 {
    (u128::from(done.min(total)) * u128::from(of) / u128::from(total.max(1))) as u64
}

fn bar(done: u64, total: u64) -> String {
    let full = parts_done(done, total, BAR_WIDTH);
    (0..BAR_WIDTH).map(|sign| if sign < full { '█' } else { '░' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_terminal_has_one_line_with_a_bar_and_the_time_left() {
        let mut meter = ProgressBar::new(true);
        assert_eq!(meter.clear(), "");
        let first = meter.update(at(10), 0, 4 * GIB, None).unwrap();
        assert_eq!(first, format!("{CLEAR_LINE}{} 0 %, 0 B of 4.0 GiB", "░".repeat(20)));
        let half = meter.update(at(70), 2 * GIB, 4 * GIB, Some(60)).unwrap();
        let bar = format!("{}{}", "█".repeat(10), "░".repeat(10));
        assert_eq!(half, format!("{CLEAR_LINE}{bar} 50 %, 2.0 GiB of 4.0 GiB, about 1 min left"));
        assert_eq!(meter.clear(), CLEAR_LINE);
        assert_eq!(meter.clear(), "", "it is cleared already");
    }

    #[test]
    fn elsewhere_a_line_comes_with_each_tenth_or_each_minute() {
        let mut meter = ProgressBar::new(false);
        let mut printed = Vec::new();
        for second in 0..=300u64 {
            // A hundredth every five seconds, then nothing for two minutes.
            let done = second.min(180) / 5;
            printed.extend(meter.update(at(second), done, 100, Some(400)).map(|text| (second, text)));
        }
        let times: Vec<u64> = printed.iter().map(|(second, _)| *second).collect();
        assert_eq!(times, [0, 50, 100, 150, 210, 270], "{printed:?}");
        assert_eq!(printed[2].1, "20 %, 20 B of 100 B, about 7 min left\n");
        assert_eq!(meter.clear(), "");
        assert_eq!(
            (parts_done(0, 0, 10), parts_done(9, 3, 10), parts_done(u64::MAX / 2, u64::MAX, 10)),
            (0, 10, 4)
        );
    }
}
