//! The short and long forms of Compose's ports, mounts and variables. Services and apps both read them here, and then
//! apply their own rules.

use crate::app::values::{
    is_udp, optional_flag, parsed, placed_string, port_range, reject_unknown_keys, required_string, string,
};
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, items, text};
use crate::yaml_tree::{Key, Node, Value};
use std::ops::RangeInclusive;
use thermidor_model::spec::app_paths::{clean, is_rooted};

/// A port in the short form, `[[HOST:]PUBLISHED:]TARGET[/PROTOCOL]`.
pub(super) struct WrittenPort<'t> {
    pub host: Option<&'t str>,
    /// `None` if Docker would choose the number.
    pub published: Option<RangeInclusive<u16>>,
    pub targets: RangeInclusive<u16>,
    pub udp: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PortError {
    #[error("only TCP and UDP are published")]
    Protocol,
    #[error("`{0}` is not from 1 to 65535")]
    Number(String),
    #[error("before the ports stands an IP address, or nothing")]
    Host,
    #[error("the two ranges differ in length")]
    Ranges,
}

impl<'t> WrittenPort<'t> {
    pub fn parse(line: &'t str) -> Result<Self, PortError> {
        let (numbers, protocol) = line.split_once('/').unwrap_or((line, "tcp"));
        let udp = is_udp(protocol).ok_or(PortError::Protocol)?;
        let mut segments = numbers.rsplitn(3, ':').map(str::trim);
        let range = |given: &str| port_range(given).ok_or_else(|| PortError::Number(given.to_string()));
        let targets = range(segments.next().unwrap_or_default())?;
        let published = segments.next().filter(|given| !matches!(*given, "" | "0")).map(range).transpose()?;
        Ok(Self { host: segments.next(), published, targets, udp })
    }
}

/// Returns an item of `ports:` in its short form. If the item has the long form, `take_own` first takes the keys that
/// the caller handles itself.
pub(super) fn port_line(
    item: &Node,
    path: &str,
    known: &str,
    take_own: impl FnOnce(&mut Fields<'_>, &mut Findings),
    findings: &mut Findings,
) -> Option<String> {
    if let Value::Text(line) = &item.value {
        return Some(line.clone());
    }

    let mut fields = Fields::of(item, item.place, path, findings)?;
    take_own(&mut fields, findings);
    let target = required_string(&mut fields, "target", findings);
    let ip = string(&mut fields, "host_ip", findings).unwrap_or_default();
    let published = string(&mut fields, "published", findings).unwrap_or_default();
    let protocol = string(&mut fields, "protocol", findings).unwrap_or_default();
    reject_unknown_keys(fields, known, findings);

    let (target, _) = target?;
    let target = target.strip_suffix(&format!("/{protocol}")).unwrap_or(&target);
    let line = format!("{ip}:{published}:{target}/{protocol}");
    let line = if ip.is_empty() { line.trim_start_matches(':') } else { line.as_str() };
    Some(line.trim_end_matches('/').to_string())
}

/// An item of `volumes:`.
pub(super) struct WrittenMount<'n> {
    /// The mount's `type:`, or else `bind` or `volume` as the source suggests.
    pub kind: String,
    /// Empty for a volume without a name.
    pub source: String,
    pub target: String,
    /// The options of the short form.
    pub options: Vec<&'n str>,
    /// The other keys of the long form.
    pub fields: Fields<'n>,
}

impl<'n> WrittenMount<'n> {
    /// Reads a mount in either form. `is_volume` tells the volume in `c:/data` from a Windows drive. `help` is shown
    /// for a line that is not a mount.
    pub fn read(
        item: &'n Node,
        path: &str,
        is_volume: impl Fn(&str) -> bool,
        help: &str,
        findings: &mut Findings,
    ) -> Option<Self> {
        let Value::Text(given) = &item.value else {
            let mut fields = Fields::of(item, item.place, path, findings)?;
            let source = string(&mut fields, "source", findings).unwrap_or_default();
            let kind = string(&mut fields, "type", findings).unwrap_or_else(|| kind_of(&source));
            let (target, _) = required_string(&mut fields, "target", findings)?;
            return Some(Self { kind, source, target, options: Vec::new(), fields });
        };

        let mut segments: Vec<&str> = given.split(':').collect();
        // The colon of a Windows drive belongs to the source.
        if has_drive(given) && !is_volume(segments[0]) {
            let rest = segments.remove(1);
            segments[0] = &given[..2 + rest.len()];
        }

        let (source, target, mode) = match segments[..] {
            [target] if !target.is_empty() => ("", target, None),
            // `/data:ro` is a volume without a name.
            [target, mode @ ("ro" | "rw")] | [target, mode @ ("ro" | "rw"), ""]
                if target.starts_with('/') =>
            {
                ("", target, Some(mode))
            }
            [source, target] if !source.is_empty() => (source, target, None),
            [source, target, mode] if !source.is_empty() => (source, target, Some(mode)),
            _ => {
                findings.error(item.place, format!("`{path}`: `{given}` is not a mount")).help(help);
                return None;
            }
        };

        let options = mode.into_iter().flat_map(|mode| mode.split(',')).map(str::trim).collect();
        let fields = Fields::empty(item.place, path);
        Some(Self { kind: kind_of(source), source: source.into(), target: target.into(), options, fields })
    }
}

fn kind_of(source: &str) -> String {
    String::from(if is_rooted(source) || source.starts_with('.') { "bind" } else { "volume" })
}

pub(super) fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic())
}

/// Takes `subpath:` from the `volume:` of a mount. With `may_go_up` it may have a `..` that stays in the volume.
pub(super) fn subpath(volume: &mut Fields<'_>, may_go_up: bool, findings: &mut Findings) -> Option<String> {
    let (given, place) = placed_string(volume, "subpath", findings)?;
    let below = clean(&given);
    let checked = if may_go_up { &below } else { &given };
    if checked.starts_with('/') || checked.split('/').any(|part| part == "..") {
        findings
            .error(place, format!("`{}`: `{given}` is not a folder in the volume", volume.path_of("subpath")))
            .help("write its path from the volume's root, as in `uploads/photos`");
        return None;
    }
    Some(below).filter(|below| below != ".")
}

/// Returns the entries of a mapping, or of a list of `NAME=value` and `NAME`. Only a list can repeat a name.
pub(super) fn named_values(node: &Node, path: &str, findings: &mut Findings) -> Vec<(Key, Node)> {
    if matches!(node.value, Value::Map(_))
        && let Some(mut fields) = Fields::of(node, node.place, path, findings)
    {
        return fields.take_all().into_iter().map(|(key, node)| (key.clone(), node.clone())).collect();
    }

    let mut entries = Vec::new();
    for item in items(node, path, findings) {
        let place = item.place;
        if matches!(item.value, Value::Map(_)) {
            findings
                .error(place, format!("an item of `{path}` must be a single value, not a mapping"))
                .help("write `- NAME=value`, between quotes if it contains `: `");
            continue;
        }

        let Some(line) = text(item, path, findings) else { continue };
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Value::Text(value.to_string())),
            None => (line, Value::Null),
        };
        entries.push((Key { place, text: name.to_string() }, Node { place, value }));
    }
    entries
}

/// An item of `env_file:`.
pub(super) struct WrittenEnvFile {
    pub file: String,
    pub place: Place,
    pub is_required: bool,
    pub is_raw: bool,
}

impl WrittenEnvFile {
    /// Reads an item in either form. `known` lists the keys that the message about an unknown key offers.
    pub fn read(item: &Node, path: &str, known: &str, findings: &mut Findings) -> Option<Self> {
        if let Value::Text(file) = &item.value {
            return Some(Self { file: file.clone(), place: item.place, is_required: true, is_raw: false });
        }

        let mut fields = Fields::of(item, item.place, path, findings)?;
        let written = required_string(&mut fields, "path", findings);
        let is_required = optional_flag(&mut fields, "required", findings).unwrap_or(true);
        let raw = parsed(&mut fields, "format", "`raw`", |given| (given == "raw").then_some(()), findings);
        reject_unknown_keys(fields, known, findings);
        written.map(|(file, place)| Self { file, place, is_required, is_raw: raw.is_some() })
    }
}
