//! Asks what kind of machine a radiator is. Every estimate of its heat follows from that.

use crate::console::question::answer;
use thermidor_api::CommandError;

/// What is typed, what that means, and its watts at full load, as in docs/start/machines.md.
const KINDS: [(&str, &str, u16); 5] = [
    ("pi", "Raspberry Pi 5", 12),
    ("mini", "mini-PC with an N100", 25),
    ("office", "used office PC of one litre", 45),
    ("desktop", "desktop with a 65 W processor", 180),
    ("large", "desktop with a 170 W processor", 300),
];

/// The watts of each radiator.
pub fn asked(radiators: &[&str]) -> Result<Vec<u16>, CommandError> {
    eprintln!(
        "A radiator gives as much heat as it draws. Choose the nearest kind, or give its watts at full load:"
    );
    for (word, meaning, watts) in KINDS {
        eprintln!("  {word:<8} {watts:>3} W  {meaning}");
    }
    let mut all: Vec<u16> = Vec::new();
    for name in radiators {
        let usual_w = all.last().copied().unwrap_or(KINDS[1].2);
        let question = format!("Kind of machine of {name} (Enter for {usual_w} W)");
        all.push(answer("add", &question, "--yes", None, |typed| {
            watts_of(typed, usual_w)
                .ok_or_else(|| "give a kind such as `mini`, or watts such as 60".to_owned())
        })?);
    }
    Ok(all)
}

fn watts_of(typed: &str, usual_w: u16) -> Option<u16> {
    if typed.is_empty() {
        return Some(usual_w);
    }
    let kind = KINDS.iter().find(|(word, ..)| word.eq_ignore_ascii_case(typed)).map(|(.., watts)| *watts);
    let number = typed.trim_end_matches(['W', 'w', ' ']).parse::<u16>().ok();
    kind.or(number.filter(|watts| (1..=5000).contains(watts)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_a_kind_or_watts() {
        let read = ["", "Pi", "60", "60 W", "0", "toaster"].map(|typed| watts_of(typed, 45));
        assert_eq!(read, [Some(45), Some(12), Some(60), Some(60), None, None]);
    }

    #[test]
    fn the_kinds_are_those_of_the_manual() {
        let manual = include_str!("../../../../../docs/start/machines.md");
        for (_, meaning, watts) in KINDS {
            assert!(manual.contains(&format!("| {meaning} | {watts} W |")), "{meaning}");
        }
    }
}
