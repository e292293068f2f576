//! The container images of a lab's radiators. `images/build.sh` builds them once on this computer, without an image
//! registry. Its engine's store is then copied to each radiator; this copy is called the seed.

use super::cgroup::Cgroup;
use super::command::{LabError, at, output};
use super::namespaces::{Machine, OwnNamespaces};
use super::registry::{REGISTRY, Registration};
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::boinc::boinc_image;
use thermidor_services::recipe::jobs::jobs_image;
use thermidor_services::recipe::mail::mail_image;
use thermidor_services::recipe::web::web_image;
use thermidor_services::recipe::yacy;

/// The tag of the base image, which Dockerfiles name in `FROM`.
pub const BASE: &str = "debian:trixie-slim";
const BASE_FILE: &str = "base-trixie.tar";

/// How long an unused seed is kept, because labs with different images take turns.
const SEED_RETENTION: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    pub tag: String,
    /// The source that the image is built from.
    pub context: BuildSource,
}

/// The source of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildSource {
    Dockerfile(String),
    /// A tar archive with a `Dockerfile`.
    Packed(Vec<u8>),
}

impl BuildSource {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Dockerfile(text) => text.as_bytes(),
            Self::Packed(tar) => tar,
        }
    }
}

impl Image {
    /// Returns the image of a recipe, or `None` if that is not built from source.
    pub(crate) fn of_recipe(image: ImageSource) -> Option<Self> {
        let tag = image.reference();
        let ImageSource::Build { context, .. } = image else { return None };
        Some(Self { tag, context: BuildSource::Packed(context.to_vec()) })
    }

    /// An image with a program. The build has no files besides the Dockerfile, so the program replaces `@PROGRAM@`
    /// there, in hex.
    pub fn with_program(tag: &str, dockerfile: &str, program: &str) -> Self {
        let packed = hex::encode(program);
        Self { tag: tag.into(), context: BuildSource::Dockerfile(dockerfile.replace("@PROGRAM@", &packed)) }
    }
}

/// The record service, which appends each received line to its volume, fsyncs, then answers.
pub fn record() -> Image {
    let dockerfile = include_str!("../images/record.dockerfile");
    Image::with_program("thermidor/record:1", dockerfile, include_str!("../images/record.pl"))
}

/// The images that a lab's radiators start with, since they can't reach an image registry.
pub fn home_images() -> Vec<Image> {
    let recipes = [mail_image(), web_image(), yacy::stand_in(), boinc_image(), jobs_image()];
    std::iter::once(record()).chain(recipes.into_iter().filter_map(Image::of_recipe)).collect()
}

/// The images that the demo runs.
pub fn demo_images() -> Vec<Image> {
    [mail_image(), jobs_image()].into_iter().filter_map(Image::of_recipe).collect()
}

/// An engine's store with all images. It is locked, so that no other process removes it while a lab may copy it.
#[derive(Debug, Clone)]
pub struct Seed {
    store: PathBuf,
    _lock: Arc<File>,
}

/// Folders of a store with image layers, whose files are never changed.
const LAYERS: [&str; 2] = ["overlay2", "vfs"];

impl Seed {
    fn take(path: PathBuf) -> Result<Self, LabError> {
        let folder = File::open(&path).map_err(at("open", &path))?;
        flock(&folder, FlockOperation::LockShared).map_err(|e| at("lock", &path)(e.into()))?;
        Ok(Self { store: path, _lock: Arc::new(folder) })
    }

    /// Creates an engine's store at `root` from the seed. Layers are linked instead of copied: engines never write to
    /// them, and radiators then share them in the page cache.
    pub fn copy_to(&self, root: &Path) -> Result<(), LabError> {
        copy_store(&self.store, root, true)
    }
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, LabError> {
    let paths = fs::read_dir(folder).map_err(at("read", folder))?.map(|entry| Ok(entry?.path()));
    paths.collect::<std::io::Result<_>>().map_err(at("read", folder))
}

/// Gives each layer of overlay2 one symbolic link to its files, so that the size of the images costs no time.
fn refer_to_layers(from: &Path, to: &Path) -> Result<(), LabError> {
    for layer in entries(from)?.into_iter().filter(|path| path.is_dir()) {
        let own = to.join(layer.file_name().unwrap_or_default());
        fs::create_dir_all(&own).map_err(at("make", &own))?;
        for part in entries(&layer)? {
            let copy = own.join(part.file_name().unwrap_or_default());
            let made = match fs::read_link(&part) {
                Ok(target) => symlink(target, &copy),
                Err(_) if part.ends_with("diff") => symlink(&part, &copy),
                // This is the kernel's working folder, which it fills anew.
                Err(_) if part.is_dir() => fs::create_dir(&copy),
                Err(_) => fs::copy(&part, &copy).map(drop),
            };
            made.map_err(at("make", &copy))?;
        }
    }
    Ok(())
}

/// Copies an engine's store. If `may_refer` is set, the copy works only for as long as the original exists.
fn copy_store(from: &Path, to: &Path, may_refer: bool) -> Result<(), LabError> {
    fs::create_dir_all(to).map_err(at("make", to))?;
    for path in entries(from)? {
        if may_refer && path.ends_with("overlay2") {
            refer_to_layers(&path, &to.join("overlay2"))?;
            continue;
        }

        let is_layers = LAYERS.iter().any(|name| path.ends_with(name));
        let linked = is_layers && output(Command::new("cp").arg("-al").arg(&path).arg(to)).is_ok();
        if !linked {
            output(Command::new("cp").arg("-a").arg(&path).arg(to))?;
        }
    }
    Ok(())
}

fn digest(images: &[Image]) -> String {
    let mut hash = blake3::Hasher::new();
    hash.update(BASE.as_bytes());
    for image in images {
        let context = image.context.bytes();
        hash.update(image.tag.as_bytes()).update(&[0]);
        hash.update(&(context.len() as u64).to_le_bytes()).update(context);
    }
    hash.finalize().to_hex()[..16].to_owned()
}

/// Returns the seed with these images, and builds it in the folder `cache` first if necessary. `report` prints
/// messages about long steps; `reaper` is the same as for a lab.
pub fn seed(
    cache: &Path,
    images: &[Image],
    reaper: &[String],
    report: &dyn Fn(&str),
) -> Result<Seed, LabError> {
    let _lock = lock(cache)?;
    let cache = &fs::canonicalize(cache).map_err(at("find", cache))?;
    let name = format!("seed-{}", digest(images));
    let done = cache.join(&name);
    if done.exists() {
        return Seed::take(done);
    }

    if !cache.join(BASE_FILE).exists() {
        report(
            "making the Debian base image with debootstrap; this takes about a minute, the first time only",
        );
    }
    let tags: Vec<&str> = images.iter().map(|image| image.tag.as_str()).collect();
    report(&format!("building the images {}...", [&[BASE], &tags[..]].concat().join(", ")));
    build(cache, images, reaper)?;

    // The seed gets its name only when it is complete.
    let unfinished = cache.join("seed.part");
    remove_tree(&unfinished)?;
    copy_store(&cache.join("store"), &unfinished, false)?;
    remove_unused(cache, SEED_RETENTION)?;
    fs::rename(&unfinished, &done).map_err(at("rename", &unfinished))?;
    Seed::take(done)
}

/// Like [`seed`], in a folder of its own below `cache`. A seed has every image that was ever built in its folder, so
/// large images are kept apart from those that all labs copy.
pub fn seed_apart(
    cache: &Path,
    folder: &str,
    images: &[Image],
    reaper: &[String],
    report: &dyn Fn(&str),
) -> Result<Seed, LabError> {
    let apart = cache.join(folder);
    let link = apart.join(BASE_FILE);
    if !link.exists() {
        if !cache.join(BASE_FILE).exists() {
            seed(cache, &[], reaper, report)?;
        }
        let _lock = lock(cache)?;
        fs::create_dir_all(&apart).map_err(at("make", &apart))?;
        // Another process may have been quicker.
        if !link.exists() {
            fs::hard_link(cache.join(BASE_FILE), &link).map_err(at("make", &link))?;
        }
    }

    seed(&apart, images, reaper, report)
}

/// Makes the folder, and waits until nobody else builds in it.
fn lock(cache: &Path) -> Result<File, LabError> {
    fs::create_dir_all(cache).map_err(at("make", cache))?;
    let path = cache.join("building");
    let lock = File::create(&path).map_err(at("open", &path))?;
    flock(&lock, FlockOperation::LockExclusive).map_err(|e| at("lock", &path)(e.into()))?;
    Ok(lock)
}

/// Removes seeds that are older than `retention` and that no lab on this computer uses.
fn remove_unused(cache: &Path, retention: Duration) -> Result<(), LabError> {
    for old in fs::read_dir(cache).map_err(at("read", cache))?.flatten() {
        if old.file_name().to_string_lossy().starts_with("seed-") {
            let folder = File::open(old.path()).map_err(at("open", &old.path()))?;
            let made = folder
                .metadata()
                .and_then(|metadata| metadata.modified())
                .map_err(at("read", &old.path()))?;
            let is_old = made.elapsed().is_ok_and(|age| age >= retention);
            if is_old && flock(&folder, FlockOperation::NonBlockingLockExclusive).is_ok() {
                remove_tree(&old.path())?;
            }
        }
    }
    Ok(())
}

fn remove_tree(path: &Path) -> Result<(), LabError> {
    if path.exists() { fs::remove_dir_all(path).map_err(at("remove", path)) } else { Ok(()) }
}

/// Builds the images into the store of `cache`, on this computer's own network.
fn build(cache: &Path, images: &[Image], reaper: &[String]) -> Result<(), LabError> {
    let name = format!("builder-{}", std::process::id());
    let run = Path::new(REGISTRY).join(&name);
    let _registration = Registration::new(&name, &run, reaper)?;
    let group = Cgroup::of_lab(&name)?;
    let machine = Machine::start(group.clone(), OwnNamespaces::Mounts)?;

    let script = run.join("build.sh");
    fs::write(&script, include_str!("../images/build.sh")).map_err(at("write", &script))?;
    let mut command = machine.command("bash");
    command.arg(script).arg(cache).arg(&run).arg(group.child("containers").below_root());
    for (number, image) in images.iter().enumerate() {
        let context = run.join(format!("context-{number}"));
        fs::write(&context, image.context.bytes()).map_err(at("write", &context))?;
        command.arg(&image.tag).arg(context);
    }

    output(&mut command)?;
    machine.end()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::until;

    #[test]
    fn a_changed_file_or_tag_asks_for_another_seed() {
        let one = digest(&[record()]);
        assert_eq!(one, digest(&[record()]));
        let other = BuildSource::Dockerfile("FROM scratch".into());
        assert_ne!(one, digest(&[Image { context: other, ..record() }]));
        assert_ne!(one, digest(&[Image { tag: "thermidor/record:2".into(), ..record() }]));
    }

    #[test]
    fn a_seed_that_is_new_or_used_is_not_removed() {
        let cache = tempfile::tempdir().unwrap();
        let used = cache.path().join("seed-used");
        let old = cache.path().join("seed-old");
        fs::create_dir(&used).unwrap();
        fs::create_dir(&old).unwrap();
        let seed = Seed::take(used.clone()).unwrap();

        remove_unused(cache.path(), SEED_RETENTION).unwrap();
        assert!(old.exists());
        remove_unused(cache.path(), Duration::ZERO).unwrap();
        assert!(used.exists() && !old.exists());

        drop(seed);
        // A child of another test shares the lock between its fork and its exec.
        let removed = until(Duration::from_secs(10), "the seed to be removed", || {
            remove_unused(cache.path(), Duration::ZERO)?;
            Ok((!used.exists()).then_some(()))
        });
        removed.unwrap();
    }

    #[test]
    fn layers_are_linked_and_all_else_is_copied() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        for folder in ["overlay2/layer/diff", "overlay2/layer", "image"] {
            fs::create_dir_all(from.join(folder)).unwrap();
            fs::write(from.join(folder).join("file"), "x").unwrap();
        }

        Seed::take(from.clone()).unwrap().copy_to(&to).unwrap();
        let inode = |path: PathBuf| std::os::unix::fs::MetadataExt::ino(&fs::metadata(path).unwrap());
        assert_eq!(inode(from.join("overlay2/layer/diff")), inode(to.join("overlay2/layer/diff")));
        assert_ne!(inode(from.join("overlay2/layer/file")), inode(to.join("overlay2/layer/file")));
        assert_ne!(inode(from.join("image/file")), inode(to.join("image/file")));
    }
}
