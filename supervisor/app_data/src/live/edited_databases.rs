//! Finds the edited files that belong to a database, here or in the app.

use super::app_tree::AppTree;
use crate::sender::Destination;
use crate::source::OpenSource;
use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::databases::{CopySide, Database, databases_among};

/// The databases in the folders that were asked about, by their paths in the volume.
#[derive(Default)]
pub(super) struct EditedDatabases(HashMap<PathBuf, Vec<Database>>);

/// The database of an edited file.
pub(super) struct EditedDatabase {
    /// In the volume.
    pub path: PathBuf,
    /// It has no other file on either side.
    pub is_single_file: bool,
}

impl EditedDatabases {
    /// `top` is the source's own path in the volume, and `at` that of a file in it.
    pub fn around(
        &mut self,
        line: &mut dyn Destination,
        source: &OpenSource<'_>,
        top: &Path,
        at: &Path,
    ) -> anyhow::Result<Option<EditedDatabase>> {
        let mut folder = top.to_owned();
        for name in at.strip_prefix(top)? {
            if !self.0.contains_key(&folder) {
                self.0.insert(folder.clone(), databases_in(line, source, &folder)?);
            }
            if let Some(database) = self.0[&folder].iter().find(|database| database.has(name)) {
                let has_no_other =
                    database.sides.iter().flat_map(|side| &side.members).all(|other| other == name);
                let is_single_file = has_no_other && database.is_anchor(name) && folder.join(name) == at;
                return Ok(Some(EditedDatabase { path: database.path_in(&folder), is_single_file }));
            }
            folder.push(name);
        }
        Ok(None)
    }
}

fn databases_in(
    line: &mut dyn Destination,
    source: &OpenSource<'_>,
    folder: &Path,
) -> anyhow::Result<Vec<Database>> {
    let mut here = source.parent();
    let mut in_app = AppTree { line, view: None };
    let below = source.below_parent(folder)?;
    let here = CopySide::read(&mut here, &below)?;
    let names: Vec<OsString> = here.entries.keys().cloned().collect();
    Ok(databases_among(
        &mut [here, CopySide::read(&mut in_app, folder)?],
        names.iter().map(OsString::as_os_str),
    )?)
}
