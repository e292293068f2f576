//! A service's mounts and the top-level `volumes:`.

use super::compose::AS_APP;
use super::compose_syntax::{WrittenMount, subpath};
use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, bounded_integer, items, name, one_of, report_unknown_key, size, text};
use super::home::RadiatorCount;
use super::recipe::Defaults;
use super::yaml_tree::{Key, Node, Value};
use std::path::{Component, Path};
use thermidor_model::VolumeName;
use thermidor_model::replica::SIZE_MAX_BYTES;
use thermidor_model::spec::{MountSpec, OnDegraded, VolumeDriver, VolumeSpec};

/// The size of the smallest volume. A smaller one has no space for ext4's journal.
const SIZE_MIN_BYTES: u64 = 16 << 20;

/// Reads a service's `volumes:`. With a recipe a volume needs no path, because the recipe knows it.
pub(super) fn read_mounts(
    node: &Node,
    service: &str,
    recipe_path: Option<&str>,
    findings: &mut Findings,
) -> Vec<(MountSpec, Place)> {
    let path = format!("{service}.volumes");
    let mut mounts: Vec<(MountSpec, Place)> = Vec::new();
    for item in items(node, &path, findings) {
        let Some(mount) = read_mount(item, &path, recipe_path, findings) else { continue };
        if let Some((_, first)) = mounts.iter().find(|(m, _)| m.path == mount.path) {
            findings
                .error(item.place, format!("`{path}` mounts two volumes at {}", mount.path))
                .also(*first, "first here")
                .help("keep one of them");
            continue;
        }
        mounts.push((mount, item.place));
    }
    mounts
}

/// Checks that a recipe has a writable volume for its data, without which it does not start. A volume in the wrong
/// place is a warning, not an error: released versions accept such a file, and its other services run.
pub(super) fn check_recipe_data(
    service: &Key,
    path: &str,
    recipe: &Defaults,
    mounts: &[(MountSpec, Place)],
    findings: &mut Findings,
) {
    let Some(data_path) = recipe.volume_path else { return };
    let needs = format!("`{path}` keeps its data in {data_path}");
    let data_mount = mounts.iter().find(|(mount, _)| mount.path == data_path);
    match (data_mount, mounts.first()) {
        (Some((mount, place)), _) if mount.read_only => findings.notice(
            *place,
            format!("{needs}, which is read-only, so it will not start; remove `:ro` or `read_only`"),
        ),
        (None, Some((mount, place))) => findings.notice(
            *place,
            format!(
                "{needs}, where no volume is, so it will not start; write `\"{}:{data_path}\"`",
                mount.volume
            ),
        ),
        (None, None) if !recipe.brings_volume => {
            findings.error(service.place, format!("{needs}, which needs a volume")).help(format!(
                "write `volumes: [ \"{}:{data_path}\" ]` and declare it under the top-level `volumes:`",
                service.text
            ));
        }
        _ => {}
    }
}

/// Reads one mount of a service, which can only be a named volume.
fn read_mount(
    item: &Node,
    path: &str,
    recipe_path: Option<&str>,
    findings: &mut Findings,
) -> Option<MountSpec> {
    let place = item.place;
    let WrittenMount { kind, source, target, options, mut fields } =
        WrittenMount::read(item, path, |_| true, "write `VOLUME:/path` or `VOLUME:/path:ro`", findings)?;
    let read_only = fields.read("read_only", boolean, findings).unwrap_or(false);
    let subpath = volume_options(&mut fields, recipe_path.is_some(), findings);
    fields.ignore(&["consistency"], "no other service uses the volume", findings);
    // A mount with one of these keys is refused below by its `type`, with a hint.
    for refused_by_type in ["bind", "tmpfs"] {
        fields.take(refused_by_type);
    }
    fields.finish(&["type", "source", "target", "read_only", "volume"], findings);

    let mut refuse = |what: String, help: &str| {
        findings.error(place, format!("`{path}`: {what}")).help(help);
        None
    };
    if kind == "bind" {
        return refuse(
            format!("`{source}` is a folder of one machine (a bind mount)"),
            bind_mount_hint(&source),
        );
    }
    if kind != "volume" {
        let help = "write `type: volume`; only volumes survive a move anyway";
        return refuse(format!("type `{kind}` is refused"), help);
    }

    let is_name_alone = matches!(item.value, Value::Text(_)) && !target.starts_with(['/', '.', '~']);
    let (source, target) = match (source.as_str(), recipe_path) {
        ("", Some(recipe_path)) if is_name_alone => (target.as_str(), recipe_path),
        ("", None) if is_name_alone => {
            let help = format!("write `\"{target}:/path/in/the/container\"`");
            return refuse(format!("`{target}` has no path in the container"), &help);
        }
        ("", _) => {
            let help =
                format!("give it one: `\"data:{target}\"`, and declare it under the top-level `volumes:`");
            return refuse(format!("the volume in `{target}` has no name"), &help);
        }
        (source, _) => (source, target.as_str()),
    };

    let clean = target.trim_end_matches('/');
    if !clean.starts_with('/') || clean.split('/').any(|part| part == ".." || part == ".") {
        let help = "write an absolute path below `/`, as in `/data`";
        return refuse(format!("`{target}` is not a valid path for a volume"), help);
    }

    let volume = name::<VolumeName>(source, place, findings)?;
    let read_only = is_read_only(&options, place, path, findings)? || read_only;
    Some(MountSpec { volume, path: clean.to_string(), read_only, subpath, is_unnamed: false })
}

fn is_read_only(options: &[&str], place: Place, path: &str, findings: &mut Findings) -> Option<bool> {
    let mut read_only = false;
    for &option in options {
        match option {
            "rw" => {}
            "ro" => read_only = true,
            "z" | "Z" | "nocopy" => {
                findings.notice(place, format!("`:{option}` is ignored: no other service uses the volume"));
            }
            other => {
                findings
                    .error(place, format!("`{path}`: `:{other}` is not a valid option of a mount"))
                    .help("write `:ro`, or nothing");
                return None;
            }
        }
    }
    Some(read_only)
}

fn bind_mount_hint(source: &str) -> &'static str {
    if source.ends_with(".sock") {
        "a service must not control the radiator it runs on: remove this mount"
    } else if source.starts_with("/etc/localtime") || source.starts_with("/etc/timezone") {
        "set the time zone with `environment: { TZ: Europe/Paris }`"
    } else {
        "name the Compose file under `apps:`, where its folders and files move with it; a service has only named volumes"
    }
}

/// Takes the `volume:` of a long mount, and returns its `subpath`, which alone has an effect.
fn volume_options(mount: &mut Fields<'_>, has_recipe: bool, findings: &mut Findings) -> Option<String> {
    let (key, node) = mount.take_entry("volume")?;
    let mut fields = Fields::of(node, key.place, &mount.path_of("volume"), findings)?;
    if has_recipe {
        fields.ignore(&["subpath"], "the recipe uses the whole volume", findings);
    }
    let subpath = subpath(&mut fields, false, findings);

    for (key, _) in fields.take_all() {
        let reason = match key.text.as_str() {
            "nocopy" => "an empty volume is filled from the image",
            "labels" => "labels are not passed on",
            extension if extension.starts_with("x-") => "only `subpath` has an effect",
            _ => {
                report_unknown_key(key, &fields.path, &["subpath", "nocopy", "labels"], findings);
                continue;
            }
        };
        findings.notice(key.place, format!("`{}` is ignored: {reason}", key.text));
    }
    subpath
}

const VOLUME_KEYS: &[&str] =
    &["size", "replicas", "durability", "on_degraded", "replication", "driver", "path"];

/// Reads one entry of the top-level `volumes:`.
pub(super) fn read_volume(
    key: &Key,
    node: &Node,
    radiators: RadiatorCount,
    findings: &mut Findings,
) -> Option<VolumeSpec> {
    let path = format!("volumes.{}", key.text);
    let mut fields = Fields::of(node, key.place, &path, findings)?;
    let volume = take_volume(key, &mut fields, VolumeSpec::DEFAULT_SIZE_BYTES, radiators, findings);
    // Keys that were not reached after an error are known all the same.
    for known in VOLUME_KEYS {
        fields.take(known);
    }
    take_compose_keys(&mut fields, findings);
    fields.finish(VOLUME_KEYS, findings);
    volume
}

/// Takes the keys that say how large a volume is and how it is kept.
pub(super) fn take_volume(
    key: &Key,
    fields: &mut Fields<'_>,
    default_bytes: u64,
    radiators: RadiatorCount,
    findings: &mut Findings,
) -> Option<VolumeSpec> {
    let size_node = fields.take("size");
    let size_bytes = match size_node {
        Some(node) => size(node, &fields.path_of("size"), SIZE_MIN_BYTES..=SIZE_MAX_BYTES, findings),
        None => Some(default_bytes),
    };

    let driver = match fields.take("replication") {
        Some(node) => {
            one_of(node, &fields.path_of("replication"), &[("none", VolumeDriver::Local)], findings)?
        }
        None => VolumeDriver::Replicated,
    };
    let driver = read_driver(fields, key, driver, findings)?;
    if driver.is_folder()
        && let Some(node) = size_node
    {
        let path = fields.path_of("size");
        findings.notice(node.place, format!("`{path}` is ignored: a folder has no size limit"));
    }
    let size_bytes = if driver.is_folder() { Some(0) } else { size_bytes };

    let on_degraded = match fields.take("on_degraded") {
        Some(node) => {
            let choices = [("continue", OnDegraded::Continue), ("stop", OnDegraded::Stop)];
            one_of(node, &fields.path_of("on_degraded"), &choices, findings)
        }
        None => Some(OnDegraded::Continue),
    };

    let is_replicas_given = fields.place_of("replicas").is_some();
    let is_durability_given = fields.place_of("durability").is_some();
    let (replicas, durability) = read_counts(fields, &driver, radiators, findings)?;
    Some(VolumeSpec {
        size_bytes: size_bytes?,
        replicas,
        durability,
        is_replicas_given,
        is_durability_given,
        on_degraded: on_degraded?,
        driver,
    })
}

/// Reads `replicas:` and `durability:`, and returns them in that order.
fn read_counts(
    fields: &mut Fields<'_>,
    driver: &VolumeDriver,
    radiators: RadiatorCount,
    findings: &mut Findings,
) -> Option<(u32, u32)> {
    let RadiatorCount { known: radiators, may_be_more } = radiators;
    let default_replicas = VolumeSpec::default_replicas(driver, radiators);
    let replicas_node = fields.take("replicas");
    let durability_node = fields.take("durability");

    if driver.is_folder() {
        let setting = if *driver == VolumeDriver::Local { "replication: none" } else { "driver: shared" };
        for node in [replicas_node, durability_node].into_iter().flatten() {
            findings
                .error(
                    node.place,
                    format!("`{}` has `{setting}`, so it can't set `replicas` or `durability`", fields.path),
                )
                .help("keep one of them");
        }
        return (replicas_node.is_none() && durability_node.is_none()).then_some((default_replicas, 1));
    }

    let replicas = match replicas_node {
        Some(node) => bounded_integer(node, &fields.path_of("replicas"), 1..=64, findings)?,
        // A file that is read without its home may rely on three radiators.
        None if may_be_more && durability_node.is_some() => 3,
        None => default_replicas,
    };
    if let Some(node) = replicas_node
        && replicas as usize > radiators
        && !may_be_more
    {
        let are = if radiators == 1 { "radiator is" } else { "radiators are" };
        let problem = findings.error(
            node.place,
            format!("`{}` is {replicas}, but {radiators} {are} declared", fields.path_of("replicas")),
        );
        if radiators > 0 {
            problem.help(format!("write `replicas: {radiators}`, or add radiators with `thermidor invite`"));
        } else {
            problem.help("declare the radiators under `radiators:`");
        }
        return None;
    }

    let durability = match durability_node {
        Some(node) => bounded_integer(node, &fields.path_of("durability"), 1..=64, findings)?,
        None => VolumeSpec::default_durability(driver, replicas),
    };
    if let Some(node) = durability_node
        && durability > replicas
    {
        let problem = findings.error(
            node.place,
            format!("`{}` is {durability}, but replicas is {replicas}", fields.path_of("durability")),
        );
        if let Some(replicas_node) = replicas_node {
            problem.also(replicas_node.place, format!("replicas: {replicas}"));
        }
        problem.help(format!(
            "a write is stored on at most {replicas} radiators: write `durability: {replicas}` or less"
        ));
        return None;
    }
    Some((replicas, durability))
}

/// Reads `driver:` and `path:`. Returns `otherwise` if they don't ask for a shared folder.
fn read_driver(
    fields: &mut Fields<'_>,
    volume: &Key,
    otherwise: VolumeDriver,
    findings: &mut Findings,
) -> Option<VolumeDriver> {
    let path = fields.take("path");
    let driver = fields.take_entry("driver");
    let named = match driver {
        Some((_, node)) => Some(text(node, &fields.path_of("driver"), findings)?),
        None => None,
    };

    match (named, driver, path) {
        (Some("shared"), Some((key, _)), _) if otherwise != VolumeDriver::Replicated => {
            findings
                .error(
                    key.place,
                    format!("`{}` has both `driver: shared` and `replication: none`", fields.path),
                )
                .help("keep one of them");
            None
        }
        (Some("shared"), _, Some(node)) => shared_folder(node, &fields.path_of("path"), findings),
        (Some("shared"), Some((key, _)), None) => {
            findings
                .error(key.place, format!("`{}` has `driver: shared`, but no `path:`", fields.path))
                .help(format!(
                    "add `path: /mnt/ceph/{}`, a folder that all radiators have mounted",
                    volume.text
                ));
            None
        }
        (_, _, Some(node)) => {
            findings
                .error(node.place, format!("`{}` is refused", fields.path_of("path")))
                .help("only `driver: shared` has a path: the home chooses where it stores other volumes");
            None
        }
        (Some("local"), Some((key, _)), None) => {
            findings.notice(
                key.place,
                "`driver: local` is ignored: volumes are replicated; write `replication: none` for a volume on one radiator",
            );
            Some(otherwise)
        }
        (Some(other), Some((key, _)), None) => {
            findings
                .error(key.place, format!("`{}`: driver `{other}` is refused", fields.path))
                .help("volumes are replicated by Thermidor: leave `driver:` out, or write `driver: shared` with a `path:`");
            None
        }
        (_, _, None) => Some(otherwise),
    }
}

/// Reads the `path:` of a volume with `driver: shared`.
fn shared_folder(node: &Node, at: &str, findings: &mut Findings) -> Option<VolumeDriver> {
    let path = text(node, at, findings)?;

    // A marker beside the folder tells it from the empty folder of a file system that is not mounted. So `/` can't be
    // its parent.
    let folder = Path::new(path);
    let is_plain = folder.components().skip(1).all(|c| matches!(c, Component::Normal(_)));
    if folder.is_absolute() && is_plain && folder.components().count() > 2 {
        return Some(VolumeDriver::Shared { path: path.trim_end_matches('/').to_string() });
    }

    findings
        .error(node.place, format!("`{at}`: `{path}` is not a folder below a mountpoint"))
        .help("write the full path of a folder on the shared file system, as in `path: /mnt/ceph/mail`");
    None
}

/// Refuses or ignores the keys that Compose has for a volume.
fn take_compose_keys(fields: &mut Fields<'_>, findings: &mut Findings) {
    let instead =
        format!("for a NAS that all radiators mount write `driver: shared` and `path:`, or {AS_APP}");
    fields.refuse(&["driver_opts"], &instead, findings);

    if let Some(node) = fields.take("external")
        && boolean(node, &fields.path_of("external"), findings) == Some(true)
    {
        findings
            .error(node.place, format!("`{}: true` is refused", fields.path_of("external")))
            .help("the home creates its volumes: set `size:`");
    }

    fields.ignore(&["name"], "the key is the name", findings);
    fields.ignore(&["labels"], "labels are not passed on", findings);
}
