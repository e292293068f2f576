//! How the reader gets the files that a home.yaml refers to.

use std::io::{self, ErrorKind};
use std::path::Path;

/// Reads a file, by its path from the folder of home.yaml.
pub type ReadFile<'a> = &'a dyn Fn(&str) -> Result<String, FileError>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// No file is at that path.
    #[error("{0}")]
    Missing(String),
    /// A file may be there, but it is forbidden, too large, not text, or on a failing disk.
    #[error("{0}")]
    Unreadable(String),
}

impl FileError {
    pub fn new(path: &Path, error: &io::Error) -> Self {
        let text = format!("{}: {error}", path.display());
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => Self::Missing(text),
            _ => Self::Unreadable(text),
        }
    }
}

/// A [`ReadFile`] that finds nothing.
pub fn no_files(_path: &str) -> Result<String, FileError> {
    Err(FileError::Missing("it is not there".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_an_error_tells_whether_the_file_is_there_whatever_its_name() {
        let error_of = |kind| FileError::new(Path::new("UTF-8.env"), &io::Error::new(kind, "no"));
        assert_eq!(error_of(ErrorKind::NotFound), FileError::Missing("UTF-8.env: no".into()));
        for kind in
            [ErrorKind::PermissionDenied, ErrorKind::FileTooLarge, ErrorKind::InvalidData, ErrorKind::Other]
        {
            assert_eq!(error_of(kind), FileError::Unreadable("UTF-8.env: no".into()));
        }
    }
}
