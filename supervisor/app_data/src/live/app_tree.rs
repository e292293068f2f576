//! Shows an app's files as a [`FileTree`] over the connection to its radiator, so that databases can be recognised.

use super::container_paths::PartView;
use super::requests::{UnexpectedResponse, entry_at, list_folder};
use crate::attributes::RawPath;
use crate::entry_version::EntryVersion;
use crate::live_orders::{ListedEntry, ListedKind, LiveOrder, LiveResponse};
use crate::sender::Destination;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::databases::{FileTree, TreeEntry, TreeListing};

pub(super) struct AppTree<'a> {
    pub connection: &'a mut dyn Destination,
    /// With a view, paths are those in a container. Without one, they are those in the volume.
    pub view: Option<&'a PartView>,
}

impl AppTree<'_> {
    /// Returns the place of a path in the volume, or `None` if it is not in the volume.
    fn place(&self, path: &Path) -> Option<PathBuf> {
        let Some(view) = self.view else { return Some(path.to_owned()) };
        view.place(path).ok()
    }

    fn entry(&mut self, path: &Path) -> anyhow::Result<Option<ListedEntry>> {
        let Some(place) = self.place(path) else { return Ok(None) };
        entry_at(self.connection, &place)
    }

    /// Whether `place` is a folder, with no link or file on the way to it.
    fn is_folder(&mut self, place: &Path) -> anyhow::Result<bool> {
        match LiveOrder::Versions(vec![RawPath::of(place)]).send(self.connection, &[])? {
            LiveResponse::Versions(versions) => Ok(versions == [EntryVersion::Folder]),
            _ => Err(UnexpectedResponse.into()),
        }
    }

    fn entries(&mut self, folder: &Path) -> anyhow::Result<TreeListing> {
        let mut listing = TreeListing::new();
        if let Some(place) = self.place(folder)
            && self.is_folder(&place)?
        {
            let mut position = Some(0);
            while let Some(from) = position {
                let (entries, next) = list_folder(self.connection, &place, from)?;
                listing.extend(entries.iter().map(|entry| (entry.name.as_path().into(), tree_entry(entry))));
                position = next;
            }
        }

        // A mount hides what the folder itself has under that name.
        let points = self.view.into_iter().flat_map(|view| view.mounts_below(folder));
        for point in points.filter(|point| point.parent() == Some(folder)) {
            let name = point.file_name().unwrap_or_default();
            match self.entry(point)? {
                Some(entry) => listing.insert(name.to_owned(), tree_entry(&entry)),
                None => listing.remove(name),
            };
        }
        Ok(listing)
    }

    fn first_bytes(&mut self, file: &Path) -> anyhow::Result<Vec<u8>> {
        let Some(place) = self.place(file) else { return Ok(Vec::new()) };
        match LiveOrder::Head(RawPath::of(place)).send(self.connection, &[])? {
            LiveResponse::Head(bytes) => Ok(bytes),
            _ => Err(UnexpectedResponse.into()),
        }
    }
}

impl FileTree for AppTree<'_> {
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing> {
        self.entries(folder).map_err(io::Error::other)
    }

    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>> {
        self.first_bytes(file).map_err(io::Error::other)
    }
}

fn tree_entry(entry: &ListedEntry) -> TreeEntry {
    match entry.kind {
        ListedKind::Folder => TreeEntry::Folder,
        ListedKind::File { size, inode } => {
            TreeEntry::File { size, inode, modified: entry.attributes.modified }
        }
        ListedKind::Link(_) | ListedKind::Special => TreeEntry::Other,
    }
}
