//! A file that exists while the heat is switched off here and the home has not stored that, as without a majority. A
//! restart must not switch the heat on again.

use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file;

const FILE: &str = "heat-off";

pub struct OffMarker {
    path: PathBuf,
    is_off: bool,
}

impl OffMarker {
    pub fn open(data: &Path) -> Self {
        let path = data.join(FILE);
        Self { is_off: path.exists(), path }
    }

    pub fn is_off(&self) -> bool {
        self.is_off
    }

    pub async fn set(&mut self, is_off: bool) {
        if is_off == self.is_off {
            return;
        }

        self.is_off = is_off;
        let path = self.path.clone();
        let write = move || {
            if is_off {
                durable_file::write_atomic(&path, b"")
            } else {
                durable_file::remove_if_there(&path).map(drop)
            }
        };
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|e| Err(io::Error::other(e)));
        if let Err(e) = written {
            tracing::warn!("can't note in {} whether the heat is off: {e}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_next_daemon_finds_the_heat_as_it_was_left() {
        let dir = tempfile::tempdir().unwrap();
        for is_off in [false, true, false] {
            OffMarker::open(dir.path()).set(is_off).await;
            assert_eq!(OffMarker::open(dir.path()).is_off(), is_off);
        }
    }
}
