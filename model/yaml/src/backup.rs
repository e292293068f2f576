//! `backup:` of a service, and of the whole home.

use super::diagnostics::Findings;
use super::fields::{Fields, duration, items, name, one_of, text};
use super::yaml_tree::{Key, Node, Value, as_text};
use thermidor_model::backup::{
    BackupMode, BackupSpec, RETRY_DEFAULT_MS, RETRY_MAX_MS, TEST_RESTORE_DEFAULT_MS, UploadLimit, Window,
};
use thermidor_model::name::HomeName;
use thermidor_model::spec::size_bytes;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spread::FRIENDS;

/// Allowed interval of backups, ms.
const EVERY_MS: std::ops::RangeInclusive<u64> = 60_000..=31 * 86_400_000;
/// Allowed interval of test restores, ms.
const TEST_RESTORE_MS: std::ops::RangeInclusive<u64> = 60_000..=366 * 86_400_000;
/// Allowed pause before a failed backup is tried again, ms.
const RETRY_MS: std::ops::RangeInclusive<u64> = 1_000..=RETRY_MAX_MS;
/// Allowed limit of uploads, bytes a second. With less, restic would wait so long for its buffers to empty that it would
/// count as stuck.
const UP_BYTES_S: std::ops::RangeInclusive<u64> = 64 << 10..=1 << 40;

pub(super) fn read(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<BackupSpec> {
    let path = format!("{path}.backup");
    let mut fields = Fields::of(node, key.place, &path, findings)?;
    let every = fields.need("every", "1h", findings);
    let every_ms = every.and_then(|n| duration(n, &fields.at("every"), EVERY_MS, findings));
    let given_spread = fields.take("spread");
    let spread = given_spread.map_or(Some(Vec::new()), |n| spread(n, &fields.at("spread"), findings));
    let to = match given_spread {
        Some(_) => fields.take("to").map_or(Some(Vec::new()), |n| friends(n, &fields.at("to"), findings)),
        None => fields.read_needed("to", "[alice]", friends, findings),
    };
    let windows = windows(&mut fields, "windows", findings);
    let drill_ms = match fields.take("drill") {
        None => Some(TEST_RESTORE_DEFAULT_MS),
        Some(node) if as_text(node) == Some("never") => Some(0),
        Some(node) => duration(node, &fields.at("drill"), TEST_RESTORE_MS, findings),
    };
    let retry_ms = match fields.take("retry") {
        None => Some(RETRY_DEFAULT_MS),
        Some(node) => duration(node, &fields.at("retry"), RETRY_MS, findings),
    };
    let mode = match fields.take("while") {
        None => Some(None),
        Some(node) => mode(node, &fields.at("while"), findings).map(Some),
    };
    fields.finish(&["every", "to", "spread", "windows", "drill", "retry", "while"], findings);
    Some(BackupSpec {
        every_ms: every_ms?,
        to: to?,
        spread: spread?,
        windows,
        drill_ms: drill_ms?,
        retry_ms: retry_ms?,
        mode: mode?,
    })
}

fn mode(node: &Node, path: &str, findings: &mut Findings) -> Option<BackupMode> {
    one_of(node, path, &BackupMode::ALL.map(|mode| (mode.as_str(), mode)), findings)
}

fn friends(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<HomeName>> {
    let mut friends: Vec<HomeName> = Vec::new();
    for item in items(node, path, findings) {
        let given = text(item, path, findings)?;
        if given.contains(['/', ':']) {
            if given.contains('@') {
                findings.conceal(item.place);
            }
            findings.error(item.place, format!("`{path}` takes names, and this is an address")).help(
                "remove it, and run `thermidor add backup`, which gives that place a name and writes it here",
            );
            return None;
        }
        let friend: HomeName = name(given, item.place, findings)?;
        if friends.contains(&friend) {
            findings.error(item.place, format!("`{path}` names {friend} twice")).help("once is enough");
            return None;
        }
        friends.push(friend);
    }
    if friends.is_empty() {
        findings
            .error(node.place, format!("`{path}` names no friend"))
            .help("name a place or a friend (`thermidor friend ls`), or leave `backup:` out");
        return None;
    }
    Some(friends)
}

fn spread(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<HomeName>> {
    let friends = friends(node, path, findings)?;
    let (count, least, most) = (friends.len(), FRIENDS.start(), FRIENDS.end());
    // A backup that has begun may lose a friend.
    if !(least - 1..=*most).contains(&count) {
        let help = match count < *least {
            true => "with fewer friends full copies are safer: write `to:` instead",
            false => "choose those that are most often online",
        };
        findings
            .error(node.place, format!("`{path}` needs {least} to {most} friends, not {count}"))
            .help(help);
        return None;
    }
    Some(friends)
}

pub(super) fn windows(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Vec<Window> {
    let (path, mut windows) = (fields.at(key), Vec::new());
    for (given, place) in fields.take_texts(key, findings) {
        match span_minutes(given).filter(|(from, to)| from != to) {
            Some((from, to)) => windows.push(Window { from, to }),
            None => {
                findings
                    .error(place, format!("`{path}`: `{given}` is not a time span"))
                    .help("write it as in `\"22:00-06:00\"`; it may pass midnight");
            }
        }
    }
    windows
}

/// The top-level `backup:`. Its `up` is one rate, or rates by spans of the day.
pub(super) fn upload_limits(node: &Node, findings: &mut Findings) -> Vec<UploadLimit> {
    let Some(mut fields) = Fields::of(node, node.place, "backup", findings) else { return Vec::new() };
    let (up, path) = (fields.take("up"), fields.at("up"));
    fields.finish(&["up"], findings);
    let Some(up) = up else { return Vec::new() };
    if !matches!(up.value, Value::Map(_)) {
        let bytes_s = rate(up, &path, findings);
        return bytes_s.map(|bytes_s| UploadLimit { hours: None, bytes_s }).into_iter().collect();
    }
    limits_by_hours(up, &path, findings)
}

/// An `up` that maps spans of the day to rates.
pub(super) fn limits_by_hours(up: &Node, path: &str, findings: &mut Findings) -> Vec<UploadLimit> {
    let Some(mut spans) = Fields::of(up, up.place, path, findings) else { return Vec::new() };
    let mut limits = Vec::new();
    for (key, given) in spans.take_all() {
        let Some((from, to)) = span_minutes(&key.text).filter(|(from, to)| from != to) else {
            findings
                .error(key.place, format!("`{path}`: `{}` is not a time span", key.text))
                .help("write it as in `\"07:00-23:00\": 256k`; it may pass midnight");
            continue;
        };
        let bytes_s = rate(given, &spans.at(&key.text), findings);
        limits.extend(bytes_s.map(|bytes_s| UploadLimit { hours: Some(Window { from, to }), bytes_s }));
    }
    limits
}

fn rate(node: &Node, path: &str, findings: &mut Findings) -> Option<u64> {
    let given = text(node, path, findings)?;
    let bytes_s = size_bytes(given).filter(|bytes_s| UP_BYTES_S.contains(bytes_s));
    if bytes_s.is_none() {
        findings
            .error(node.place, format!("`{path}` must be bytes a second, from `64k` to `1t`, not `{given}`"))
            .help("`256k` is about 2 Mbit/s; leave the key out for no limit");
    }
    bytes_s
}
