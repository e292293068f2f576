//! Reads `backup:` of the whole home, and of a service. This is the one place where services inherit from the home:
//! all other code sees complete settings for each service.

use super::diagnostics::Findings;
use super::fields::{Fields, duration, items, name, one_of, text};
use super::yaml_tree::{Key, Node, Value, as_text, entries, get};
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupMode, BackupSpec, RETRY_DELAY_MAX_MS, Retention, UploadLimit, Window};
use thermidor_model::name::HomeName;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{HomeSpec, ServiceSpec, size_bytes};
use thermidor_model::spread::FRIENDS;

/// The keys of a service's `backup:`. The home's `backup:` has `up` too.
const KEYS: [&str; 9] = ["every", "to", "spread", "exclude", "keep", "windows", "drill", "retry", "while"];

/// The allowed periods of `keep:`.
const KEEP_DAYS: std::ops::RangeInclusive<u32> = 1..=36_600;
/// The allowed intervals between backups.
const INTERVAL_MS: std::ops::RangeInclusive<u64> = 60_000..=31 * 86_400_000;
/// The allowed intervals between test restores.
const TEST_RESTORE_INTERVAL_MS: std::ops::RangeInclusive<u64> = 60_000..=366 * 86_400_000;
/// The allowed delays before a failed backup is tried again.
const RETRY_DELAY_MS: std::ops::RangeInclusive<u64> = 1_000..=RETRY_DELAY_MAX_MS;

/// The allowed limits of uploads, in bytes a second. With less, restic would wait so long for its buffers to empty
/// that it would count as stuck.
const UP_BYTES_S: std::ops::RangeInclusive<u64> = 64 << 10..=1 << 40;

/// Reads the top-level `backup:`. Returns what services inherit, and the limits of uploads.
pub(super) fn read_home_backup(
    key: &Key,
    node: &Node,
    findings: &mut Findings,
) -> (Option<BackupSpec>, Vec<UploadLimit>) {
    let Some(mut fields) = Fields::of(node, key.place, "backup", findings) else { return Default::default() };
    let limits = fields.take("up").map(|up| upload_limits(up, findings)).unwrap_or_default();
    let has_settings = KEYS.iter().any(|key| get(node, key).is_some());
    let inherited = has_settings.then(|| settings(&mut fields, &BackupSpec::default(), findings));
    fields.finish(&[&KEYS[..], &["up"]].concat(), findings);
    (inherited, limits)
}

/// Gives each service its settings: the home's, changed by its own `backup:`.
pub(super) fn complete(spec: &mut HomeSpec, root: &Node, findings: &mut Findings) {
    let inherited = spec.backup.inherited.clone();
    for name in Vec::from_iter(spec.services_with_data().cloned()) {
        if let Some(service) = spec.services.get_mut(&name) {
            service.backup.clone_from(&inherited);
        }
    }

    let base = inherited.unwrap_or_default();
    for section in ["services", "apps"] {
        for (entry, node) in get(root, section).map(entries).unwrap_or_default() {
            let Some((key, own)) = entries(node).iter().find(|(key, _)| key.text == "backup") else {
                continue;
            };
            if matches!(own.value, Value::Null) {
                continue;
            }
            let path = format!("{section}.{}.backup", entry.text);
            let backup = read_service_backup(key, own, &path, &base, findings);

            // An entry with errors is not among the services.
            let Ok(name) = ServiceName::new(entry.text.as_str()) else { continue };
            let Some(service) = spec.services.get_mut(&name) else { continue };
            match &backup {
                Some(backup) => check_own(service, backup, own, &path, findings),
                None => spec.backup.declined.extend([name]),
            }
            service.backup = backup;
        }
    }

    back_up_implied_folders(spec, root);
    for service in spec.services.values_mut() {
        let Some(mut backup) = service.backup.take() else { continue };
        backup.folders = service.folders_to_back_up(&backup);
        if is_shared_folder(service) {
            backup.mode = backup.mode.filter(|mode| *mode == BackupMode::Running);
        }
        service.backup = Some(backup);
    }
}

/// A shared folder that has no entry, and inherits nothing, gets the backup of one of its apps: it has that app's
/// files.
fn back_up_implied_folders(spec: &mut HomeSpec, root: &Node) {
    let mut offers = Vec::new();
    for service in spec.services.values() {
        let Some((app, backup)) = service.app.as_ref().zip(service.backup.as_ref()) else { continue };
        offers.extend(app.shared_folders().into_iter().map(|folder| (folder.clone(), backup.clone())));
    }

    for (folder, mut backup) in offers {
        let has_entry = root.key_at(&format!("apps.{folder}")).is_some();
        if !has_entry && let Some(service) = spec.services.get_mut(&folder) {
            // These are paths of the app's containers.
            backup.exclude.clear();
            service.backup.get_or_insert(backup);
        }
    }
}

fn is_shared_folder(service: &ServiceSpec) -> bool {
    service.app.as_ref().is_some_and(|app| app.is_folder)
}

/// Reads a service's own `backup:`. Returns `None` if it is `backup: none`, or has an error.
fn read_service_backup(
    key: &Key,
    node: &Node,
    path: &str,
    base: &BackupSpec,
    findings: &mut Findings,
) -> Option<BackupSpec> {
    match as_text(node) {
        Some("none") => return None,
        Some(given) => {
            findings
                .error(node.place, format!("`{path}` must be a mapping or `none`, not `{given}`"))
                .help("write `none` for no backup, or settings such as `{ every: 6h }`");
            return None;
        }
        None => {}
    }

    let mut fields = Fields::of(node, key.place, path, findings)?;
    let backup = settings(&mut fields, base, findings);
    fields.finish(&KEYS, findings);
    Some(backup)
}

/// Refuses the settings of a service's own `backup:` that can't apply to that service.
fn check_own(service: &ServiceSpec, backup: &BackupSpec, own: &Node, path: &str, findings: &mut Findings) {
    if let Some(mode) = get(own, "while")
        && is_shared_folder(service)
        && backup.mode.is_some_and(|mode| mode != BackupMode::Running)
    {
        findings
            .error(mode.place, format!("`{path}.while`: a shared folder is backed up while its apps run"))
            .help("leave the key out: the backup is made from a snapshot of one moment");
    }

    let Some(exclude) = get(own, "exclude") else { return };
    if let Some(entry) = backup.exclude.iter().find(|entry| !service.can_exclude(entry)) {
        let (place, hint) = match service.excluded_in_shared_folder(entry) {
            Some((folder, inner)) if inner == "/" => (
                format!("the shared folder {folder}"),
                format!("give the entry of {folder} `backup: none` instead"),
            ),
            Some((folder, inner)) => (
                format!("in the shared folder {folder}, which has its own backup"),
                format!("give the entry of {folder} `backup: {{ exclude: [ \"{inner}\" ] }}` instead"),
            ),
            None => (
                "in nothing that this entry mounts".to_owned(),
                "give the path as the container sees it, or only a name, which is left out wherever it is"
                    .to_owned(),
            ),
        };
        findings.error(exclude.place, format!("`{path}.exclude`: {entry} is {place}")).help(hint);
    } else if service.excludes_everything(backup) {
        findings
            .error(exclude.place, format!("`{path}.exclude` leaves nothing to back up"))
            .help("write `backup: none` instead");
    }
}

/// Returns `base`, changed by the keys that are written. `to` and `spread` count as one key.
fn settings(fields: &mut Fields<'_>, base: &BackupSpec, findings: &mut Findings) -> BackupSpec {
    let mut backup = base.clone();
    backup.interval_ms =
        fields.read_within("every", duration, INTERVAL_MS, findings).unwrap_or(base.interval_ms);

    if let Some(node) = fields.take("spread") {
        backup.spread = spread(node, &fields.path_of("spread"), findings).unwrap_or_default();
        backup.to = fields.read("to", friends, findings).unwrap_or_default();
    } else if base.names().next().is_none() {
        backup.to = fields.read_required("to", "[disk]", friends, findings).unwrap_or_default();
    } else if let Some(to) = fields.read("to", friends, findings) {
        backup.to = to;
        backup.spread.clear();
    }

    if let Some(exclude) = fields.read("exclude", exclusions, findings) {
        backup.exclude = exclude;
    }
    if let Some(node) = fields.take("keep") {
        backup.keep = retention(node, &fields.path_of("keep"), base.keep, findings).unwrap_or(base.keep);
    }
    if fields.place_of("windows").is_some() {
        backup.windows = windows(fields, "windows", findings);
    }
    backup.test_restore_interval_ms =
        fields.read("drill", test_interval, findings).unwrap_or(base.test_restore_interval_ms);
    backup.retry_ms =
        fields.read_within("retry", duration, RETRY_DELAY_MS, findings).unwrap_or(base.retry_ms);
    backup.mode = fields.read("while", mode, findings).or(base.mode);
    backup
}

fn exclusions(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for item in items(node, path, findings) {
        let given = text(item, path, findings)?;
        let matches_all = given.chars().all(|c| matches!(c, '*' | '/' | '.' | ' '));
        if matches_all || given.split('/').any(|name| name == "..") || given.contains(char::is_control) {
            findings
                .error(item.place, format!("`{path}`: `{}` names no file or folder", given.escape_debug()))
                .help("write a name such as `thumbs` or `\"*.tmp\"`, or a path such as `/data/cache`");
            return None;
        }
        all.push(given.to_owned());
    }
    Some(all)
}

/// Reads `keep:`, which is one period for all backups, or a period for each of `all`, `daily`, `weekly` and `monthly`.
fn retention(node: &Node, path: &str, base: Retention, findings: &mut Findings) -> Option<Retention> {
    if as_text(node).is_some() {
        return kept_days(node, path, findings).map(Retention::lasting);
    }

    let mut fields = Fields::of(node, node.place, path, findings)?;
    let keep = Retention {
        all_days: fields.read("all", kept_days, findings).unwrap_or(base.all_days),
        daily_days: fields.read("daily", kept_days, findings).unwrap_or(base.daily_days),
        weekly_days: fields.read("weekly", kept_days, findings).unwrap_or(base.weekly_days),
        monthly_days: fields.read("monthly", kept_days, findings).unwrap_or(base.monthly_days),
    };
    fields.finish(&["all", "daily", "weekly", "monthly"], findings);
    Some(keep)
}

fn kept_days(node: &Node, path: &str, findings: &mut Findings) -> Option<u32> {
    let given = text(node, path, findings)?;
    let days = days(given).filter(|days| KEEP_DAYS.contains(days));
    if days.is_none() {
        findings
            .error(node.place, format!("`{path}` must be a period from `1d` to `100y`, not `{given}`"))
            .help("write days, weeks or years, as in `30d`, `8w` or `5y`");
    }
    days
}

/// Parses `30d`, `8w` or `5y`. Years are rounded up to whole days.
fn days(given: &str) -> Option<u32> {
    let (number, unit) = given.split_at_checked(given.len().checked_sub(1)?)?;
    let number = u32::from(number.parse::<u16>().ok()?);
    match unit {
        "d" => Some(number),
        "w" => Some(number * 7),
        "y" => Some(number * 365 + number.div_ceil(4)),
        _ => None,
    }
}

/// Reads the interval of test restores in milliseconds, which is 0 for `never`.
fn test_interval(node: &Node, path: &str, findings: &mut Findings) -> Option<u64> {
    let given = text(node, path, findings)?;
    if given == "never" {
        return Some(0);
    }
    let in_days = days(given).map(|days| u64::from(days) * 86_400_000);
    in_days
        .filter(|ms| TEST_RESTORE_INTERVAL_MS.contains(ms))
        .or_else(|| duration(node, path, TEST_RESTORE_INTERVAL_MS, findings))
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
            .help("name a place or a friend (`thermidor friend ls`), or write `backup: none`");
        return None;
    }
    Some(friends)
}

fn spread(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<HomeName>> {
    let friends = friends(node, path, findings)?;
    let count = friends.len();
    let least = FRIENDS.start();
    let most = FRIENDS.end();

    // A spread backup that has begun can do with one friend fewer, so that number is accepted too.
    if !(least - 1..=*most).contains(&count) {
        let help = if count < *least {
            "with fewer friends full copies are safer: write `to:` instead"
        } else {
            "choose those that are most often online"
        };
        findings
            .error(node.place, format!("`{path}` needs {least} to {most} friends, not {count}"))
            .help(help);
        return None;
    }
    Some(friends)
}

pub(super) fn windows(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Vec<Window> {
    let path = fields.path_of(key);
    let mut windows = Vec::new();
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

/// Reads `backup.up`, which is one rate, or rates by spans of the day.
fn upload_limits(up: &Node, findings: &mut Findings) -> Vec<UploadLimit> {
    let path = "backup.up";
    if !matches!(up.value, Value::Map(_)) {
        let bytes_s = rate(up, path, findings);
        return bytes_s.map(|bytes_s| UploadLimit { hours: None, bytes_s }).into_iter().collect();
    }
    limits_by_hours(up, path, findings)
}

/// Reads an `up` that maps spans of the day to rates.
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
        if let Some(bytes_s) = rate(given, &spans.path_of(&key.text), findings) {
            limits.push(UploadLimit { hours: Some(Window { from, to }), bytes_s });
        }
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
