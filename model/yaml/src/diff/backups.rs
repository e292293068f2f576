//! Changes of the backups that the home and its services declare, and of how long backups are kept.

use super::{Difference, backup_text, optional_text};
use std::collections::BTreeSet;
use thermidor_model::backup::{BackupSpec, Retention, Subject};
use thermidor_model::spec::{HomeSpec, ServiceSpec};
use thermidor_model::{ServiceName, State};

/// Compares the backups of the home and of its services. A service that only follows the home gets no line of its own.
pub(super) fn compare_backups(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let was = old.and_then(|old| old.backup.inherited.clone());
    let now = &new.backup.inherited;
    out.compare_field("backup".into(), optional_text(&was, backup_text), optional_text(now, backup_text), "");

    let home_retention = (retention(was.as_ref()), retention(now.as_ref()));
    if now.is_some() {
        compare_retention("backup.keep".into(), home_retention, out);
    }

    for (name, service) in &new.services {
        let Some((old, former)) = old.and_then(|old| Some((old, old.services.get(name)?))) else { continue };
        let path = format!("{}.{name}.backup", if service.app.is_some() { "apps" } else { "services" });
        if !(follows_home(former, old) && follows_home(service, new)) {
            let text = |service: &ServiceSpec| optional_text(&service.backup, backup_text);
            out.compare_field(path.clone(), text(former), text(service), "");
        }

        let own = (retention(former.backup.as_ref()), retention(service.backup.as_ref()));
        if service.backup.is_some() && (now.is_none() || own != home_retention) {
            compare_retention(format!("{path}.keep"), own, out);
        }

        if former.backup.is_none() && service.backup.is_none() {
            let text = |spec: &HomeSpec| if spec.backup.declined.contains(name) { "none" } else { "" };
            out.compare_field(path, text(old).into(), text(new).into(), "");
        }
    }
}

/// Whether a service has the home's settings. Retention and `host:` folders have lines of their own, and so don't
/// count.
fn follows_home(service: &ServiceSpec, home: &HomeSpec) -> bool {
    let comparable = |backup: &BackupSpec| BackupSpec {
        keep: Retention::default(),
        folders: BTreeSet::new(),
        ..backup.clone()
    };
    service.backup.as_ref().map(comparable) == home.backup.inherited.as_ref().map(comparable)
}

/// What happens to the backups of the service `name` when it is renamed to `heir`.
pub(super) fn renamed_consequence(
    name: &ServiceName,
    was: &ServiceSpec,
    heir: &ServiceName,
    new: &HomeSpec,
    state: &State,
) -> String {
    let heir_has_backup = new.services[heir].backup.is_some();
    if state.renamed_with_backups(new).contains_key(name) {
        let mut text = if heir_has_backup {
            "; its backups continue under the new name".to_owned()
        } else {
            "; its backups are kept under the new name, but no new ones are made".to_owned()
        };
        if state.backups.contains_key(&Subject::Service(heir.clone())) {
            text += &format!(", and those of an earlier {heir} are kept under the name {name}");
        }
        return text;
    }

    if !state.is_backed_up(name) {
        return String::new();
    }

    let fate = if was.backup.is_some() && !heir_has_backup {
        format!("end, because {heir} has no `backup:`")
    } else {
        "start again".to_owned()
    };
    format!("; its backups {fate}: `thermidor restore {name} --to DIR` restores from the earlier ones")
}

fn retention(backup: Option<&BackupSpec>) -> Retention {
    backup.map(|backup| backup.keep).unwrap_or_default()
}

fn compare_retention(what: String, (was, now): (Retention, Retention), out: &mut Difference) {
    if now.is_shorter_than(was) {
        out.push_loss(what, was.to_string(), now.to_string(), "older backups are deleted");
    } else {
        out.compare_field(what, was.to_string(), now.to_string(), "");
    }
}
