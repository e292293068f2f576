//! Reads a part's `volumes:`, `configs:` and `secrets:`, and the top-level sections that they refer to.

use super::mount_lines::{self, MountKind, MountLine};
use super::project::{ComposeProject, MachinePath};
use super::values::{
    OVERRIDE_FILE, child, external, flag, ignore_keys, placed_string, reject_unknown_keys, required_string,
    string,
};
use super::variables::env_value;
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, text};
use crate::yaml_tree::{Node, as_text, get};
use std::collections::BTreeMap;
use thermidor_model::spec::app_paths::{is_compose_name, resolve};
use thermidor_model::spec::{EnvValue, MountSource, NAS_TYPES, Origin};

/// Types of `driver_opts:` that are the same on every radiator.
const REMOTE_TYPES: &[&str] = &["nfs", "nfs4", "cifs", "smb3", "smbfs", "ceph", "glusterfs", "tmpfs"];

pub(super) struct MountDraft {
    pub source: DraftSource,
    pub target: String,
    pub read_only: bool,
    pub place: Place,
}

pub(super) enum DraftSource {
    /// A path of the machine. Whether it is data of the app or stays on the radiator depends on all its mounts.
    Path { path: MachinePath, seed: bool, propagation: Option<String>, is_config: bool },
    /// A place in the app's volume, or the folder `subpath` below that place.
    Stored { at: String, origin: Origin, seed: bool, subpath: Option<String> },
    /// A source that needs no place in the app's volume, and is final.
    Settled(MountSource),
}

/// Returns the mounts of a part, except for those of the type `tmpfs`, which are added to `tmpfs`.
pub(super) fn read(
    part: &str,
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    tmpfs: &mut BTreeMap<String, String>,
    findings: &mut Findings,
) -> Vec<MountDraft> {
    let path = fields.path_of("volumes");
    let mut mounts = Vec::new();
    for line in mount_lines::read(fields, project, findings) {
        let MountLine { read_only, place, .. } = line;
        if let MountKind::Tmpfs(options) = &line.kind {
            tmpfs.insert(line.target, options.clone());
        } else if tmpfs.contains_key(&line.target) {
            findings
                .error(place, format!("`{path}`: {} is under `tmpfs:` too", line.target))
                .help("keep one of them");
        } else if let Some(source) = source(part, &line, &path, project, findings) {
            mounts.push(MountDraft { source, target: line.target, read_only, place });
        }
    }

    for (section, folder) in [("configs", "/"), ("secrets", "/run/secrets")] {
        let path = fields.path_of(section);
        for item in fields.take_items(section, findings) {
            let Some((name, target)) = file_and_target(item, &path, findings) else { continue };
            let Some(source) = file_source(section, &name, item.place, project, findings) else { continue };
            let target = resolve(folder, target.as_deref().unwrap_or(&name));
            mounts.retain(|earlier| earlier.target != target);
            mounts.push(MountDraft { source, target, read_only: true, place: item.place });
        }
    }

    let place = fields.place_of("use_api_socket").unwrap_or(fields.place);
    let target = "/var/run/docker.sock".to_string();
    if flag(fields, "use_api_socket", findings) && mounts.iter().all(|mount| mount.target != target) {
        let source = DraftSource::Settled(MountSource::EngineSocket);
        mounts.push(MountDraft { source, target, read_only: false, place });
    }
    mounts
}

fn source(
    part: &str,
    line: &MountLine,
    path: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Option<DraftSource> {
    match &line.kind {
        MountKind::Bind => {
            let path = project.machine_path(&line.source, line.place);
            Some(DraftSource::Path {
                path,
                seed: false,
                propagation: line.propagation.clone(),
                is_config: false,
            })
        }
        MountKind::Volume if line.source.is_empty() => {
            // This is also where the engine keeps an image's own `VOLUME` of that path.
            let at = format!("unnamed/{part}{}", line.target);
            Some(DraftSource::Stored { at, origin: Origin::Nothing, seed: !line.nocopy, subpath: None })
        }
        MountKind::Volume => named_volume(line, project, findings),
        MountKind::WindowsPath => {
            findings.error(line.place, format!("`{path}`: `{}` is a path of Windows", line.source)).help(
                format!(
                    "copy the folder beside the Compose file, and mount `./NAME:{}` {OVERRIDE_FILE}",
                    line.target
                ),
            );
            None
        }
        MountKind::Other(kind) => {
            findings
                .error(line.place, format!("`{path}`: type `{kind}` is refused"))
                .help("the types are volume, bind and tmpfs");
            None
        }
        MountKind::Tmpfs(_) => None,
    }
}

fn named_volume(
    line: &MountLine,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Option<DraftSource> {
    let key = line.source.as_str();
    let mut fields = project.definition("volumes", key, line.place, findings)?;
    let path = fields.path.clone();
    let place = fields.place;

    let (is_external, name) = external(&mut fields, findings);
    if let Some((driver, place)) =
        placed_string(&mut fields, "driver", findings).filter(|(d, _)| d != "local")
    {
        findings.error(place, format!("`{path}`: driver `{driver}` is refused")).help(format!(
            "for a replicated volume write `{key}: !override {{}}` under `volumes:` {OVERRIDE_FILE}; a NAS is mounted \
             by `driver_opts:` with `type: nfs` or `cifs`"
        ));
    }

    let mut given = child(&mut fields, "driver_opts", findings);
    let device_place = given.place_of("device").unwrap_or(place);
    let options: BTreeMap<String, String> = given
        .take_all()
        .into_iter()
        .filter_map(|(key, node)| Some((key.text.clone(), text(node, &path, findings)?.to_string())))
        .collect();
    ignore_keys(&mut fields, "labels", "an app's volumes are folders in its one volume", findings);
    reject_unknown_keys(fields, "name driver driver_opts external", findings);

    // `driver_opts:` can make the volume a folder of the machine, or a share of a NAS.
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    let seed = !line.nocopy && line.subpath.is_none();
    let is_bind = option("o").split(',').any(|word| matches!(word.trim(), "bind" | "rbind"));
    if is_bind && !option("device").is_empty() {
        let written = format!("{}/{}", option("device"), line.subpath.as_deref().unwrap_or_default());
        return Some(DraftSource::Path {
            path: project.machine_path(&written, device_place),
            seed,
            propagation: None,
            is_config: false,
        });
    }

    if REMOTE_TYPES.contains(&option("type")) {
        return remote_volume(line, options, findings).map(DraftSource::Settled);
    }
    if !options.is_empty() {
        findings.error(given.place, format!("`{path}.driver_opts` is neither a folder nor a share of a NAS")).help(
            "write `o: bind` with a `device:`, or `type: nfs` or `cifs`; mount a disk on the radiator, and name its \
             folder under the app's `host:`",
        );
        return None;
    }

    if is_external {
        let sentence = "the first `apply` looks these external volumes up in its machine's Docker: %; an NFS or CIFS volume stays \
                        on its server, a local one is copied by `thermidor import`, and a missing one starts empty";
        findings.sum_up(place, sentence, key);
    }

    // Two keys with the same `name:` are one volume.
    let has_name = |node: &Node| name.is_some() && get(node, "name").and_then(as_text) == name.as_deref();
    let twins = project.declared("volumes").into_iter().filter(|(_, node)| has_name(node));
    let first = twins.map(|(key, _)| key).filter(|key| is_compose_name(key)).min().unwrap_or(key);
    let usual = if is_external { key.to_string() } else { format!("{}_{key}", project.name) };
    Some(DraftSource::Stored {
        at: format!("volumes/{first}"),
        origin: Origin::DockerVolume(name.unwrap_or(usual)),
        seed,
        subpath: line.subpath.clone(),
    })
}

/// Returns the source of a remote volume. A `subpath` becomes a separate volume, which needs its own name, under which
/// its options are sealed.
fn remote_volume(
    line: &MountLine,
    mut options: BTreeMap<String, String>,
    findings: &mut Findings,
) -> Option<MountSource> {
    let key = &line.source;
    let Some(subpath) = &line.subpath else {
        return Some(MountSource::Remote { name: key.clone(), options });
    };

    let has_folders = options.get("type").is_some_and(|kind| NAS_TYPES.contains(&kind.as_str()));
    let device = if has_folders { options.get_mut("device") } else { None };
    let Some(device) = device else {
        findings
            .error(
                line.place,
                format!(
                    "`subpath` is refused for `{key}`, which is not an NFS or CIFS share with a `device:`"
                ),
            )
            .help("declare a separate volume for that folder");
        return None;
    };

    *device = format!("{}/{subpath}", device.trim_end_matches('/'));
    let name = format!("{key}/{subpath}");
    let sentence =
        "each `subpath` is mounted directly, so it must be a folder that the server lets clients mount: %";
    findings.sum_up(line.place, sentence, name.as_str());
    Some(MountSource::Remote { name, options })
}

/// Reads an item of a part's `configs:` or `secrets:`. Returns its name, and its target if it has one.
fn file_and_target(item: &Node, path: &str, findings: &mut Findings) -> Option<(String, Option<String>)> {
    if let Some(name) = as_text(item) {
        return Some((name.to_string(), None));
    }

    let mut fields = Fields::of(item, item.place, path, findings)?;
    let name = required_string(&mut fields, "source", findings);
    let target = string(&mut fields, "target", findings);
    ignore_keys(
        &mut fields,
        "uid gid mode",
        "a config or secret keeps the owner and mode of its file",
        findings,
    );
    reject_unknown_keys(fields, "source target", findings);
    Some((name?.0, target))
}

/// Reads the top-level definition of a config or secret.
fn file_source(
    section: &str,
    name: &str,
    place: Place,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Option<DraftSource> {
    let mut fields = project.definition(section, name, place, findings)?;
    let path = fields.path.clone();
    let place = fields.place;
    let (is_external, _) = external(&mut fields, findings);
    let file = placed_string(&mut fields, "file", findings);
    let variable = placed_string(&mut fields, "environment", findings);
    let content = fields.take("content").and_then(|node| text(node, &path, findings));

    let instead = format!(
        "write `{name}: !override {{ file: PATH }}` or `{{ environment: VARIABLE }}` under `{section}:` {OVERRIDE_FILE}"
    );
    fields.refuse(&["driver", "driver_opts", "template_driver"], &instead, findings);
    ignore_keys(&mut fields, "labels", "a config or secret is only a file", findings);
    reject_unknown_keys(fields, "file environment content", findings);

    let text = match (is_external, file, variable, content) {
        (false, Some((file, place)), None, None) => {
            return Some(DraftSource::Path {
                path: project.machine_path(&file, place),
                seed: false,
                propagation: None,
                is_config: true,
            });
        }
        (false, None, Some((variable, place)), None) => {
            findings.variables.record_passed_on(&variable, &project.scope(place).variables);
            let Some(value) = project.scope(place).variables.get(&variable) else {
                findings
                    .error(place, format!("`{path}` needs the variable {variable}, which is not set"))
                    .help(format!(
                        "write `environment: {{ {variable}: \"secret:NAME\" }}` at the app in home.yaml"
                    ));
                return None;
            };
            env_value(value, place, findings)
        }
        (false, None, None, Some(content)) => EnvValue::Plain(content.to_string()),
        (true, ..) => {
            findings.error(place, format!("`{path}` is external, which only Swarm has")).help(instead);
            return None;
        }
        _ => {
            findings.error(
                place,
                format!("`{path}` needs exactly one of `file:`, `environment:` and `content:`"),
            );
            return None;
        }
    };

    let at = format!("{section}/{name}");
    Some(DraftSource::Stored { at, origin: Origin::Text(text), seed: false, subpath: None })
}
