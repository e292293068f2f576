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
    /// The database's path in the volume.
    pub path: PathBuf,
    /// Whether the database has no other file on either side.
    pub is_single_file: bool,
}

impl EditedDatabases {
    /// Returns the database to which the file at `at` belongs. `top` is the source's own path in the volume.
    pub fn around(
        &mut self,
        connection: &mut dyn Destination,
        source: &OpenSource<'_>,
        top: &Path,
        at: &Path,
    ) -> anyhow::Result<Option<EditedDatabase>> {
        let mut folder = top.to_owned();
        for name in at.strip_prefix(top)? {
            if !self.0.contains_key(&folder) {
                self.0.insert(folder.clone(), databases_in(connection, source, &folder)?);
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
    connection: &mut dyn Destination,
    source: &OpenSource<'_>,
    folder: &Path,
) -> anyhow::Result<Vec<Database>> {
    let mut here = source.parent();
    let mut in_app = AppTree { connection, view: None };
    let below = source.below_parent(folder)?;
    let here = CopySide::read(&mut here, &below)?;
    let names: Vec<OsString> = here.entries.keys().cloned().collect();
    Ok(databases_among(
        &mut [here, CopySide::read(&mut in_app, folder)?],
        names.iter().map(OsString::as_os_str),
    )?)
}
