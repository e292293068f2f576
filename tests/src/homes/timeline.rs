//! What a home did around a connection that failed: its events and the logs of all radiators, in the order of time.

use jiff::Timestamp;
use std::fs;
use thermidor_api::status::EventLine;
use thermidor_lab::client::connect_probe::FailedConnection;
use thermidor_lab::{Lab, Radiator};

/// How much is shown before the connection began and after it ended, ms.
const BEFORE_MS: i64 = 15_000;
const AFTER_MS: i64 = 3_000;

/// Unix ms, and what happened then.
pub type Line = (i64, String);

/// Every event, and the logs around these connections. Their own lines begin with `>>>`.
pub fn around(lab: &Lab, failed: &[&FailedConnection]) -> String {
    let is_near = |at_ms: i64| {
        failed.iter().any(|f| (f.began_ms - BEFORE_MS..=f.began_ms + f.waited_ms + AFTER_MS).contains(&at_ms))
    };
    let mut lines: Vec<Line> =
        lab.radiators().iter().flat_map(logged).filter(|line| is_near(line.0)).collect();
    lines.extend(lab.radiators().iter().find_map(events).unwrap_or_default());
    for FailedConnection { to, began_ms, waited_ms, why } in failed.iter().copied() {
        lines.push((*began_ms, format!(">>> a client connects to {to}")));
        lines.push((
            began_ms + waited_ms,
            format!(">>> its connection to {to} fails after {waited_ms} ms: {why}"),
        ));
    }
    lines.sort_by_key(|line| line.0);
    let shown = |(at_ms, text): Line| {
        format!("{:.3} {text}\n", Timestamp::from_millisecond(at_ms).unwrap_or_default())
    };
    lines.into_iter().map(shown).collect()
}

/// The lines of a radiator's logs that begin with a time.
pub fn logged(radiator: &Radiator) -> Vec<Line> {
    let entries = |folder: &str| fs::read_dir(radiator.dir().join(folder)).into_iter().flatten().flatten();
    let of_units = entries("logs").map(|file| (file.file_name(), file.path()));
    let of_volumes = entries("data/volumes").map(|folder| (folder.file_name(), folder.path().join("log")));
    let mut lines = Vec::new();
    for (name, path) in of_units.chain(of_volumes) {
        let source = format!("{}/{}", radiator.name(), name.to_string_lossy());
        let bytes = fs::read(path).unwrap_or_default();
        for line in String::from_utf8_lossy(&bytes).lines() {
            if let Some((time, text)) = line.split_once(' ')
                && let Ok(time) = time.parse::<Timestamp>()
            {
                lines.push((time.as_millisecond(), format!("{source} {text}")));
            }
        }
    }
    lines
}

/// `None`: this radiator does not answer.
fn events(radiator: &Radiator) -> Option<Vec<Line>> {
    let printed =
        radiator.thermidor(&["events", "-o", "json"], 30).ok().filter(|done| done.status.success())?;
    let text = String::from_utf8_lossy(&printed.stdout);
    let events = text.lines().filter_map(|line| serde_json::from_str::<EventLine>(line).ok());
    Some(events.map(|event| (event.at_ms as i64, format!("EVENT {}", event.text))).collect())
}
