//! Reads the items of a part's `volumes:`, in the short and the long form.

use super::project::ComposeProject;
use super::values::{child, flag, ignore_keys, integer, reject_unknown_keys, size, string, warn_no_effect};
use super::variables::with_example;
use crate::compose_syntax::{WrittenMount, has_drive, subpath};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use thermidor_model::spec::app_paths::clean;

pub(super) enum MountKind {
    Bind,
    Volume,
    /// A tmpfs, with its mount options.
    Tmpfs(String),
    /// A Windows path, such as `C:\data`.
    WindowsPath,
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

/// Reads a part's `volumes:`. If several items have the same target, the last one counts.
pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<MountLine> {
    let path = fields.path_of("volumes");
    let is_volume = |given: &str| project.declared("volumes").iter().any(|(name, _)| *name == given);
    let help = with_example(
        "write `SOURCE:/path` or `SOURCE:/path:ro`; if a variable in it is not set, set it in .env",
        project.env_example.as_deref(),
    );

    let mut lines: Vec<MountLine> = Vec::new();
    for item in fields.take_items("volumes", findings) {
        let Some(written) = WrittenMount::read(item, &path, is_volume, &help, findings) else { continue };
        let line = with_options(written, findings);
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

const NO_LABELS: &str = "files are not labelled for SELinux";

fn with_options(written: WrittenMount<'_>, findings: &mut Findings) -> MountLine {
    let WrittenMount { kind, source, target, options, mut fields } = written;
    let place = fields.place;
    let mut read_only = flag(&mut fields, "read_only", findings);
    let mut bind = child(&mut fields, "bind", findings);
    let mut volume = child(&mut fields, "volume", findings);
    let mut tmpfs = child(&mut fields, "tmpfs", findings);

    let tmpfs_options = [
        read_only.then(|| "ro".to_string()),
        size(&mut tmpfs, "size", findings).map(|bytes| format!("size={bytes}")),
        integer::<u32>(&mut tmpfs, "mode", findings).map(|mode| format!("mode={mode:o}")),
    ];
    let kind = match kind.as_str() {
        _ if source.starts_with("\\\\") || has_drive(&source) => MountKind::WindowsPath,
        "bind" => MountKind::Bind,
        "volume" => MountKind::Volume,
        "tmpfs" => MountKind::Tmpfs(tmpfs_options.into_iter().flatten().collect::<Vec<_>>().join(",")),
        other => MountKind::Other(other.to_string()),
    };
    if matches!(kind, MountKind::Bind) && source.is_empty() {
        findings.error(place, format!("`{}`: a mount of the type `bind` needs `source:`", fields.path));
    }

    let mut propagation =
        string(&mut bind, "propagation", findings).filter(|given| !given.ends_with("private"));
    let mut nocopy = flag(&mut volume, "nocopy", findings);
    let subpath = subpath(&mut volume, true, findings);
    for option in options {
        match option {
            "ro" | "rw" => read_only = option == "ro",
            "nocopy" => nocopy = true,
            "shared" | "rshared" | "slave" | "rslave" => propagation = Some(option.to_string()),
            // These are the default, and hints that Docker on Linux does not use.
            "" | "private" | "rprivate" | "cached" | "delegated" | "consistent" => {}
            "z" | "Z" => warn_no_effect(place, ":z", NO_LABELS, findings),
            other => {
                warn_no_effect(place, &format!(":{other}"), "Compose has no such option of a mount", findings)
            }
        }
    }

    ignore_keys(&mut bind, "selinux", NO_LABELS, findings);
    ignore_keys(&mut bind, "recursive", "mounts below a folder are always included", findings);
    ignore_keys(&mut volume, "labels", "an app's volumes are folders in its one volume", findings);
    // A folder in the app's volume is always created, and a folder of the radiator never is.
    bind.take("create_host_path");
    fields.take("consistency");
    fields.take("image");

    reject_unknown_keys(bind, "propagation create_host_path", findings);
    reject_unknown_keys(volume, "nocopy subpath", findings);
    reject_unknown_keys(tmpfs, "size mode", findings);
    reject_unknown_keys(fields, "type source target read_only bind volume tmpfs", findings);

    // `.\data` is a folder of the project.
    let source = if source.starts_with('.') { source.replace('\\', "/") } else { source };
    MountLine { kind, source, target: clean(&target), read_only, nocopy, subpath, propagation, place }
}
