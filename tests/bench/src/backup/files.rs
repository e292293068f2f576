//! The files that are backed up, and the comparison of what is restored with them.

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const PER_FOLDER: u64 = 2000;
pub const PHOTO_MIB: u64 = 3;

/// Writes one file that can't be compressed.
pub fn write_large(dir: &Path, bytes: u64) -> Result<()> {
    fs::create_dir_all(dir)?;
    let mut content = blake3::Hasher::new().finalize_xof().take(bytes);
    io::copy(&mut content, &mut File::create(dir.join("large"))?).context("write the large file")?;
    Ok(())
}

/// Writes different files of 200 to 2,000 letters.
pub fn write_small(dir: &Path, count: u64) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(1789);
    for number in 0..count {
        let folder = dir.join((number / PER_FOLDER).to_string());
        if number.is_multiple_of(PER_FOLDER) {
            fs::create_dir_all(&folder)?;
        }
        let length: usize = rng.random_range(200..=2000);
        let text: Vec<u8> = (0..length).map(|_| rng.random_range(b'a'..=b'z')).collect();
        fs::write(folder.join(number.to_string()), text).context("write a small file")?;
    }
    Ok(())
}

/// Writes different files that can't be compressed.
pub fn write_photos(dir: &Path, count: u64) -> Result<()> {
    fs::create_dir_all(dir)?;
    let mut content = blake3::Hasher::new().finalize_xof();
    let mut photo = vec![0; (PHOTO_MIB << 20) as usize];
    for number in 0..count {
        content.fill(&mut photo);
        fs::write(dir.join(format!("IMG_{number:05}.jpg")), &photo).context("write a photo")?;
    }
    Ok(())
}

/// Writes the short messages with these numbers into one folder, with names like Dovecot's.
pub fn write_messages(dir: &Path, numbers: Range<u64>) -> Result<()> {
    fs::create_dir_all(dir)?;
    for number in numbers {
        let mut rng = StdRng::seed_from_u64(number);
        let body: String = (0..400).map(|_| rng.random_range('a'..='z')).collect();
        let text =
            format!("From: paul@example.net\nTo: marie@example.org\nSubject: note {number}\n\n{body}\n");

        let seconds = 1_500_000_000 + number * 3000;
        let micros: u32 = rng.random_range(0..1_000_000);
        let pid: u32 = rng.random_range(1..30_000);
        let name = format!("{seconds}.M{micros}P{pid}.mail,S={},W={}:2,S", text.len(), text.len() + 5);
        fs::write(dir.join(name), text).context("write a message")?;
    }
    Ok(())
}

/// A hash of the names, owners, permissions, times and contents of everything below a folder.
pub fn fingerprint(root: &Path) -> Result<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder).with_context(|| folder.display().to_string())?;
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
        paths.sort();

        for path in paths {
            let metadata = path.symlink_metadata()?;
            let recorded = (path.strip_prefix(root)?, metadata.mode(), metadata.uid(), metadata.modified()?);
            hasher.update(format!("{recorded:?}").as_bytes());
            if metadata.is_dir() {
                folders.push(path);
            } else {
                hasher.update_reader(File::open(&path)?)?;
            }
        }
    }
    Ok(hasher.finalize())
}

/// Waits until the disk with this folder has stored everything.
pub fn flush(dir: &Path) -> Result<()> {
    rustix::fs::syncfs(File::open(dir)?).context("flush the disk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_same_fingerprint_until_a_byte_or_a_file_differs() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        let copy = dir.path().join("copy");
        write_small(&source, 3).unwrap();
        write_large(&source, 5000).unwrap();
        assert!(
            std::process::Command::new("cp").arg("-a").args([&source, &copy]).status().unwrap().success()
        );

        let wanted = fingerprint(&source).unwrap();
        assert_eq!(fingerprint(&copy).unwrap(), wanted);

        let large = copy.join("large");
        let time = large.metadata().unwrap().modified().unwrap();
        let mut content = fs::read(&large).unwrap();
        content[4999] ^= 1;
        fs::write(&large, content).unwrap();
        File::open(&large).unwrap().set_modified(time).unwrap();
        assert_ne!(fingerprint(&copy).unwrap(), wanted);

        fs::remove_file(source.join("large")).unwrap();
        assert_ne!(fingerprint(&source).unwrap(), wanted);
    }
}
