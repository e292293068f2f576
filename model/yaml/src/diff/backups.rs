//! Changes of the backups that the whole home declares, and of how long backups are kept.

use super::{Difference, backup_text, words_of};
use thermidor_model::backup::{BackupSpec, Retention};
use thermidor_model::spec::HomeSpec;

/// Comes after the services, whose lines it leaves out where they only follow the home's.
pub(super) fn of_home(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let was = old.and_then(|old| old.backup.inherited.clone());
    let now = &new.backup.inherited;
    let (from, to) = (words_of(&was, backup_text), words_of(now, backup_text));
    out.changes.retain(|it| !(it.what.ends_with(".backup") && it.from == from && it.to == to));
    out.field("backup".into(), from, to, "");

    let of_home = (retention(was.as_ref()), retention(now.as_ref()));
    if now.is_some() {
        compare_retention("backup.keep".into(), of_home, out);
    }

    for (name, service) in &new.services {
        let Some((old, former)) = old.and_then(|old| Some((old, old.services.get(name)?))) else { continue };
        let path = format!("{}.{name}.backup", if service.app.is_some() { "apps" } else { "services" });
        let own = (retention(former.backup.as_ref()), retention(service.backup.as_ref()));
        if service.backup.is_some() && (now.is_none() || own != of_home) {
            compare_retention(format!("{path}.keep"), own, out);
        }
        if former.backup.is_none() && service.backup.is_none() {
            let word = |spec: &HomeSpec| if spec.backup.declined.contains(name) { "none" } else { "" };
            out.field(path, word(old).into(), word(new).into(), "");
        }
    }
}

fn retention(backup: Option<&BackupSpec>) -> Retention {
    backup.map(|backup| backup.keep).unwrap_or_default()
}

fn compare_retention(what: String, (was, now): (Retention, Retention), out: &mut Difference) {
    if now.is_shorter_than(was) {
        out.lose(what, was.to_string(), now.to_string(), "older backups are deleted");
    } else {
        out.field(what, was.to_string(), now.to_string(), "");
    }
}
