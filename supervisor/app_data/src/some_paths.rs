//! Counts any number of paths for a message, and remembers only the first few.

use std::fmt;
use std::path::Path;

const NAMED_MAX: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SomePaths {
    first: Vec<String>,
    pub count: usize,
}

impl SomePaths {
    pub fn add(&mut self, path: &Path) {
        self.count += 1;
        if self.first.len() < NAMED_MAX {
            // An app chooses these names, and a terminal shows them.
            self.first.push(path.to_string_lossy().replace(char::is_control, "?"));
        }
    }

    pub fn extend(&mut self, more: Self) {
        self.count += more.count;
        self.first.extend(more.first);
        self.first.truncate(NAMED_MAX);
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl fmt::Display for SomePaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.first.join(", "))?;
        match self.count - self.first.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}
