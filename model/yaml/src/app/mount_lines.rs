//! The items of a part's `volumes:`, in the short and the long form.

use super::project::ComposeProject;
use super::tree::as_text;
use super::values::{
    child, close, flag, integer, needed_word, no_effect, pass_over, placed_word, size, word,
};
use super::variables::with_example;
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, items};
use crate::yaml_tree::Node;
use thermidor_model::spec::app_paths::{clean, is_rooted};

pub(super) enum MountKind {
    Bind,
    Volume,
    /// With its mount options.
    Tmpfs(String),
    /// `C:\data`
    OfWindows,
    Other(String),
}

pub(super) struct MountLine {
    pub kind: MountKind,
    /// Empty for a volume without a name.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub nocopy: bool,
    pub subpath: Option<String>,
    pub propagation: Option<String>,
    pub place: Place,
}

impl MountLine {
    fn new(kind: MountKind, source: &str, target: &str, place: Place) -> Self {
        let is_of_windows = source.starts_with("\\\\") || has_drive(source);
        Self {
            kind: if is_of_windows { MountKind::OfWindows } else { kind },
            // `.\data` is a folder of the project.
            source: if source.starts_with('.') { source.replace('\\', "/") } else { source.to_string() },
            target: clean(target),
            read_only: false,
            nocopy: false,
            subpath: None,
            propagation: None,
            place,
        }
    }
}

fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic())
}

/// Of several with the same target the last one counts.
pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<MountLine> {
    let path = fields.at("volumes");
    let mut lines: Vec<MountLine> = Vec::new();
    for item in fields.take("volumes").map(|node| items(node, &path, findings)).unwrap_or_default() {
        let line = match as_text(item) {
            Some(given) => short(given, item.place, &path, project, findings),
            None => long(item, &path, findings),
        };
        let Some(line) = line else { continue };
        if !line.target.starts_with('/') || line.target == "/" {
            findings
                .error(item.place, format!("`{path}`: nothing can be mounted at `{}`", line.target))
                .help("the path in the container is absolute, as in `./data:/data`");
        } else if let Some(index) = lines.iter().position(|earlier| earlier.target == line.target) {
            lines[index] = line;
        } else {
            lines.push(line);
        }
    }
    lines
}

fn short(
    given: &str,
    place: Place,
    path: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Option<MountLine> {
    let mut pieces: Vec<&str> = given.split(':').collect();
    if has_drive(given) && project.declared("volumes").iter().all(|(name, _)| *name != pieces[0]) {
        let rest = pieces.remove(1);
        pieces[0] = &given[..2 + rest.len()];
    }
    let (source, target, mode) = match pieces[..] {
        [target] if !target.is_empty() => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, mode] if !source.is_empty() => (source, target, mode),
        _ => {
            findings.error(place, format!("`{path}`: `{given}` is not a mount")).help(with_example(
                "write `SOURCE:/path` or `SOURCE:/path:ro`; if a variable in it is not set, set it in .env",
                project.env_example.as_deref(),
            ));
            return None;
        }
    };
    let is_path = is_rooted(source) || source.starts_with('.');
    // `/data:ro` is a volume without a name.
    let (source, target, mode) = match (target, mode) {
        ("ro" | "rw", "") if source.starts_with('/') => ("", source, target),
        _ => (source, target, mode),
    };
    let kind = if is_path && !source.is_empty() { MountKind::Bind } else { MountKind::Volume };
    let mut line = MountLine::new(kind, source, target, place);
    for option in mode.split(',').map(str::trim) {
        match option {
            "ro" | "rw" => line.read_only = option == "ro",
            "nocopy" => line.nocopy = true,
            "shared" | "rshared" | "slave" | "rslave" => line.propagation = Some(option.to_string()),
            // The default, and hints that Docker on Linux does not use.
            "" | "private" | "rprivate" | "cached" | "delegated" | "consistent" => {}
            "z" | "Z" => no_effect(place, ":z", NO_LABELS, findings),
            other => {
                no_effect(place, &format!(":{other}"), "Compose has no such option of a mount", findings)
            }
        }
    }
    Some(line)
}

const NO_LABELS: &str = "files are not labelled for SELinux";

fn long(item: &Node, path: &str, findings: &mut Findings) -> Option<MountLine> {
    let mut fields = Fields::of(item, item.place, path, findings)?;
    let source = word(&mut fields, "source", findings).unwrap_or_default();
    let target = needed_word(&mut fields, "target", findings);
    let read_only = flag(&mut fields, "read_only", findings);
    let [mut bind, mut volume, mut tmpfs] =
        ["bind", "volume", "tmpfs"].map(|key| child(&mut fields, key, findings));
    let tmpfs_options = [
        read_only.then(|| "ro".to_string()),
        size(&mut tmpfs, "size", findings).map(|bytes| format!("size={bytes}")),
        integer::<u32>(&mut tmpfs, "mode", findings).map(|mode| format!("mode={mode:o}")),
    ];
    let kind = match word(&mut fields, "type", findings).as_deref() {
        Some("bind") => MountKind::Bind,
        None if is_rooted(&source) || source.starts_with('.') => MountKind::Bind,
        Some("volume") | None => MountKind::Volume,
        Some("tmpfs") => MountKind::Tmpfs(tmpfs_options.into_iter().flatten().collect::<Vec<_>>().join(",")),
        Some(other) => MountKind::Other(other.to_string()),
    };
    if matches!(kind, MountKind::Bind) && source.is_empty() {
        findings.error(item.place, format!("`{path}`: a mount of the type `bind` needs `source:`"));
    }
    let propagation = word(&mut bind, "propagation", findings).filter(|given| !given.ends_with("private"));
    let nocopy = flag(&mut volume, "nocopy", findings);
    let subpath = subpath(&mut volume, findings);
    pass_over(&mut bind, "selinux", NO_LABELS, findings);
    pass_over(&mut bind, "recursive", "mounts below a folder are always included", findings);
    pass_over(&mut volume, "labels", "an app's volumes are folders in its one volume", findings);
    // A folder in the app's volume is always created, and one of the radiator never.
    bind.take("create_host_path");
    fields.take("consistency");
    fields.take("image");
    close(bind, "propagation create_host_path", findings);
    close(volume, "nocopy subpath", findings);
    close(tmpfs, "size mode", findings);
    close(fields, "type source target read_only bind volume tmpfs", findings);
    let line = MountLine::new(kind, &source, &target?.0, item.place);
    Some(MountLine { read_only, nocopy, subpath, propagation, ..line })
}

fn subpath(volume: &mut Fields<'_>, findings: &mut Findings) -> Option<String> {
    let (given, place) = placed_word(volume, "subpath", findings)?;
    let below = clean(&given);
    if below.starts_with('/') || below.split('/').any(|part| part == "..") {
        findings
            .error(place, format!("`{}`: `{given}` is not a folder in the volume", volume.at("subpath")))
            .help("write its path from the volume's root, as in `uploads/photos`");
        return None;
    }
    Some(below).filter(|below| below != ".")
}
