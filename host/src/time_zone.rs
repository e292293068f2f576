//! The home's time zone, in which every process of a member reads and shows times of day. The daemon takes it from the
//! state and writes it to a file, from which the others load it. Until then the machine's own zone stands in.
//!
//! A zone has a name such as `Europe/Paris`, if that is known, and its present rule as POSIX writes it. The rule
//! serves machines and containers that lack the database.

use crate::durable_file;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io};
use tokio::sync::watch;

const FILE: &str = "time-zone";
const DATABASE: &str = "/usr/share/zoneinfo";
const MACHINE_FILE: &str = "/etc/localtime";

/// The rule of a machine that has no zone.
const UTC_RULE: &str = "UTC0";

/// The home's zone, both as a value for the variable `TZ` and resolved.
static HOME: LazyLock<watch::Sender<Option<(String, TimeZone)>>> = LazyLock::new(|| watch::Sender::new(None));

/// The rule of the zone of this name in the machine's database.
pub fn rule_of(name: &str) -> Option<String> {
    rule_in(&database_entry(name)?)
}

/// The name and the rule of the zone to which the machine, or the variable `TZ`, is set. A machine whose
/// `/etc/localtime` is a copy does not know the name.
pub fn of_machine() -> (Option<String>, String) {
    let variable = std::env::var("TZ").ok();
    of_setting(variable.as_deref().unwrap_or(MACHINE_FILE).trim_start_matches(':'))
}

/// Returns the name and the rule for `setting`, which is a name, a rule or a path.
fn of_setting(setting: &str) -> (Option<String>, String) {
    let target = fs::read_link(setting).map(|path| path.to_string_lossy().into_owned());
    let path = target.as_deref().ok().filter(|path| path.contains("zoneinfo/")).unwrap_or(setting);
    let name = path.rsplit("zoneinfo/").next().unwrap_or(path);
    if let Some(rule) = rule_of(name) {
        return (Some(name.to_owned()), rule);
    }

    let in_file = fs::read(setting).ok().and_then(|bytes| rule_in(&bytes));
    let written = TimeZone::posix(setting).is_ok().then(|| setting.to_owned());
    (None, in_file.or(written).unwrap_or_else(|| UTC_RULE.to_owned()))
}

/// Writes the file that [`load`] reads.
pub fn write(folder: &Path, name: Option<&str>, rule: &str) -> io::Result<()> {
    let text = format!("{}\n{rule}\n", name.unwrap_or_default());
    durable_file::write_if_changed(&folder.join(FILE), text.as_bytes()).map(drop)
}

fn database_entry(name: &str) -> Option<Vec<u8>> {
    if name.starts_with('/') || name.contains('.') {
        return None;
    }
    let database = std::env::var_os("TZDIR").unwrap_or_else(|| DATABASE.into());
    fs::read(Path::new(&database).join(name)).ok()
}

/// A TZif file ends with a line that has the rule.
fn rule_in(tzif: &[u8]) -> Option<String> {
    let line = tzif.strip_prefix(b"TZif")?.strip_suffix(b"\n")?.rsplit(|byte| *byte == b'\n').next()?;
    let rule = std::str::from_utf8(line).ok()?;
    TimeZone::posix(rule).is_ok().then(|| rule.to_owned())
}

/// Sets the zone for the whole process.
pub fn set(name: Option<&str>, rule: &str) -> io::Result<()> {
    let variable = name.unwrap_or(rule);
    if HOME.borrow().as_ref().is_some_and(|(known, _)| known == variable) {
        return Ok(());
    }

    // The database comes first: it also knows the past, and the machine's updates keep it current.
    let known = name.and_then(|name| TimeZone::tzif(name, &database_entry(name)?).ok());
    let zone = match known {
        Some(zone) => zone,
        None => TimeZone::posix(rule).map_err(io::Error::other)?,
    };
    HOME.send_replace(Some((variable.to_owned(), zone)));
    Ok(())
}

/// Sets the zone that the daemon has written into a folder, if it has.
pub fn load(folder: &Path) {
    if let Err(e) = set_from_file(&folder.join(FILE)) {
        tracing::debug!("can't read the home's time zone, so this machine's is used: {e}");
    }
}

fn set_from_file(path: &Path) -> io::Result<()> {
    let Some(bytes) = durable_file::read_if_there(path)? else { return Ok(()) };
    let text = String::from_utf8_lossy(&bytes);
    let (name, rule) = text.split_once('\n').unwrap_or_default();
    set((!name.is_empty()).then_some(name), rule.trim())
}

/// The zone as the variable `TZ` takes it.
pub fn variable() -> String {
    if let Some((variable, _)) = HOME.borrow().as_ref() {
        return variable.clone();
    }
    let (name, rule) = of_machine();
    name.unwrap_or(rule)
}

pub fn get() -> TimeZone {
    HOME.borrow().as_ref().map_or_else(TimeZone::system, |(_, zone)| zone.clone())
}

pub fn now() -> ZonedDateTime {
    jiff::Timestamp::now().to_zoned_datetime(get())
}

/// Waits until another zone is set.
pub async fn changed() {
    HOME.subscribe().changed().await.expect("the sender is static");
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARIS_RULE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

    #[test]
    fn a_machine_names_its_zone_by_a_link_a_copy_a_name_or_a_rule() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        let copy = dir.path().join("copy");
        std::os::unix::fs::symlink("../usr/share/zoneinfo/Europe/Paris", &link).unwrap();
        fs::copy("/usr/share/zoneinfo/Europe/Paris", &copy).unwrap();

        for (setting, name, rule) in [
            (link.to_str().unwrap(), Some("Europe/Paris"), PARIS_RULE),
            (copy.to_str().unwrap(), None, PARIS_RULE),
            ("Europe/Paris", Some("Europe/Paris"), PARIS_RULE),
            (PARIS_RULE, None, PARIS_RULE),
            ("/nowhere", None, UTC_RULE),
            ("", None, UTC_RULE),
        ] {
            assert_eq!(of_setting(setting), (name.map(String::from), rule.to_owned()));
        }
        assert_eq!(["Europe", "Europe/Nowhere", "../zoneinfo/UTC"].map(rule_of), [None, None, None]);
    }

    #[test]
    fn a_process_without_the_database_follows_the_rule_in_summer_and_in_winter() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), Some("Europe/Unknown"), PARIS_RULE).unwrap();
        load(dir.path());

        let hour = |at: &str| at.parse::<jiff::Timestamp>().unwrap().to_zoned_datetime(get()).hour();
        assert_eq!([hour("2027-01-05T12:00Z"), hour("2027-07-05T12:00Z")], [13, 14]);
    }
}
