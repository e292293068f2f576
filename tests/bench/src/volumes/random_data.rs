//! Data that can't be compressed, and the proof that it has arrived in a file or in the image of a file system.

use anyhow::{Context, Result, ensure};
use std::collections::HashSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MIB: usize = 1 << 20;
/// A block of ext4, which may lie anywhere in an image.
const BLOCK_BYTES: usize = 4096;

/// The hashes of the blocks that were written.
pub struct RandomData(HashSet<blake3::Hash>);

impl RandomData {
    /// Writes the same data durably to each of these files, over what they hold. It differs for each seed.
    pub fn write(seed: u64, mib: u64, paths: &[&Path]) -> Result<Self> {
        let mut files = Vec::new();
        for path in paths {
            let file = File::options().write(true).create(true).truncate(false).open(path);
            files.push(file.with_context(|| format!("open {}", path.display()))?);
        }

        let mut stream = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        let mut chunk = vec![0; MIB];
        let mut hashes = HashSet::new();
        for _ in 0..mib {
            stream.fill(&mut chunk);
            hashes.extend(chunk.chunks(BLOCK_BYTES).map(blake3::hash));
            for file in &mut files {
                file.write_all(&chunk).context("write the data")?;
            }
        }

        files.iter().try_for_each(File::sync_all).context("fsync the data")?;
        Ok(Self(hashes))
    }

    /// Fails unless every block is somewhere in that file, which consists of whole MiB.
    pub fn check_in(&self, path: &Path) -> Result<()> {
        let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
        let mut chunk = vec![0; MIB];
        let mut lacking = self.0.clone();
        for at in (0..file.metadata()?.len()).step_by(MIB) {
            if lacking.is_empty() {
                break;
            }
            file.read_exact_at(&mut chunk, at).with_context(|| format!("read {}", path.display()))?;
            for block in chunk.chunks(BLOCK_BYTES) {
                lacking.remove(&blake3::hash(block));
            }
        }
        ensure!(lacking.is_empty(), "{} lacks {} of {} blocks", path.display(), lacking.len(), self.0.len());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_block_and_earlier_data_are_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let one = dir.path().join("one");
        let other = dir.path().join("other");
        let earlier = RandomData::write(1, 1, &[one.as_path(), other.as_path()]).unwrap();
        earlier.check_in(&other).unwrap();

        let later = RandomData::write(2, 1, &[one.as_path()]).unwrap();
        later.check_in(&one).unwrap();
        assert!(later.check_in(&other).is_err());

        File::options().write(true).open(&one).unwrap().write_all_at(b"changed", 5000).unwrap();
        let error = later.check_in(&one).unwrap_err().to_string();
        assert!(error.ends_with("lacks 1 of 256 blocks"), "{error}");
    }
}
