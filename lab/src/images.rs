//! The container images of a lab's radiators. They are built once on this computer without an image registry:
//! debootstrap makes the Debian base, and a separate engine builds the other images on it. That engine's store is then
//! copied to each radiator; this copy is called the seed.

use super::cgroup::Cgroup;
use super::command::{LabError, at, line, output, output_with_input, until};
use super::namespaces::{Machine, OwnNamespaces};
use super::registry::{REGISTRY, Registration};
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::boinc::boinc_image;
use thermidor_services::recipe::mail::mail_image;
use thermidor_services::recipe::web::web_image;
use thermidor_services::recipe::yacy;

/// The tag of the base image, which Dockerfiles name in `FROM`.
pub const BASE: &str = "debian:bookworm-slim";
const BASE_FILE: &str = "base.tar";
/// As in the image of that name, packages are installed without fsync, manuals and translations.
const SLIM: [(&str, &str); 2] = [
    (
        "etc/dpkg/dpkg.cfg.d/slim",
        "force-unsafe-io\npath-exclude /usr/share/doc/*\npath-exclude /usr/share/info/*\n\
         path-exclude /usr/share/locale/*\npath-exclude /usr/share/man/*\n",
    ),
    ("etc/apt/apt.conf.d/slim", "Acquire::Languages \"none\";\n"),
];
/// How long the engine that builds images may take to start or stop.
const ENGINE_SETTLE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    pub tag: String,
    /// The source that it is built from.
    pub context: BuildSource,
}

/// The source of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildSource {
    Dockerfile(String),
    /// A tar archive with a `Dockerfile`.
    Packed(Vec<u8>),
}

impl Image {
    /// `None` if it is not built.
    pub(crate) fn of_recipe(image: ImageSource) -> Option<Self> {
        let tag = image.reference();
        let ImageSource::Build { context, .. } = image else { return None };
        Some(Self { tag, context: BuildSource::Packed(context.to_vec()) })
    }

    /// An image with a program. The build has no files besides the Dockerfile, so the program replaces `@PROGRAM@`
    /// there, in hex.
    pub fn with_program(tag: &str, dockerfile: &str, program: &str) -> Self {
        let packed: String = program.bytes().map(|byte| format!("{byte:02x}")).collect();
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
    let recipes = [mail_image(), web_image(), yacy::stand_in(), boinc_image()];
    std::iter::once(record()).chain(recipes.into_iter().filter_map(Image::of_recipe)).collect()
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
                // The kernel's working folder, which it fills anew.
                Err(_) if part.is_dir() => fs::create_dir(&copy),
                Err(_) => fs::copy(&part, &copy).map(drop),
            };
            made.map_err(at("make", &copy))?;
        }
    }
    Ok(())
}

/// If `may_refer`, the copy works only for as long as the original is there.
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
    for image in images {
        let context = match &image.context {
            BuildSource::Dockerfile(text) => text.as_bytes(),
            BuildSource::Packed(tar) => tar,
        };
        hash.update(image.tag.as_bytes()).update(&[0]);
        hash.update(&(context.len() as u64).to_le_bytes()).update(context);
    }
    hash.finalize().to_hex()[..16].to_owned()
}

/// Returns the seed with these images, and builds it in the folder `cache` first if necessary. `say` prints messages
/// about long steps; `reaper` is the same as for a lab.
pub fn seed(cache: &Path, images: &[Image], reaper: &[String], say: &dyn Fn(&str)) -> Result<Seed, LabError> {
    let _lock = lock(cache)?;
    let cache = &fs::canonicalize(cache).map_err(at("find", cache))?;
    let name = format!("seed-{}", digest(images));
    let done = cache.join(&name);
    if done.exists() {
        return Seed::take(done);
    }
    let base = base(cache, say)?;
    let builder = Builder::start(cache, reaper)?;
    builder.import(&base)?;
    for image in images {
        say(&format!("building the image {}...", image.tag));
        builder.build(cache, image)?;
    }
    builder.stop()?;
    let unfinished = cache.join("seed.part");
    remove_tree(&unfinished)?;
    copy_store(&cache.join("store"), &unfinished, false)?;
    remove_unused(cache)?;
    fs::rename(&unfinished, &done).map_err(at("rename", &unfinished))?;
    Seed::take(done)
}

/// The same in a folder of its own below `cache`. A seed has every image that was ever built in its folder, so large
/// ones are kept apart from those that all labs copy.
pub fn seed_apart(
    cache: &Path,
    folder: &str,
    images: &[Image],
    reaper: &[String],
    say: &dyn Fn(&str),
) -> Result<Seed, LabError> {
    let apart = cache.join(folder);
    let link = apart.join(BASE_FILE);
    if !link.exists() {
        let _lock = lock(cache)?;
        fs::create_dir_all(&apart).map_err(at("make", &apart))?;
        // Another process may have been quicker.
        if !link.exists() {
            fs::hard_link(base(cache, say)?, &link).map_err(at("make", &link))?;
        }
    }
    seed(&apart, images, reaper, say)
}

/// Makes the folder, and waits until nobody else builds in it.
fn lock(cache: &Path) -> Result<File, LabError> {
    fs::create_dir_all(cache).map_err(at("make", cache))?;
    let path = cache.join("building");
    let lock = File::create(&path).map_err(at("open", &path))?;
    flock(&lock, FlockOperation::LockExclusive).map_err(|e| at("lock", &path)(e.into()))?;
    Ok(lock)
}

/// Removes seeds that no lab on this computer uses.
fn remove_unused(cache: &Path) -> Result<(), LabError> {
    for old in fs::read_dir(cache).map_err(at("read", cache))?.flatten() {
        if old.file_name().to_string_lossy().starts_with("seed-") {
            let folder = File::open(old.path()).map_err(at("open", &old.path()))?;
            if flock(&folder, FlockOperation::NonBlockingLockExclusive).is_ok() {
                remove_tree(&old.path())?;
            }
        }
    }
    Ok(())
}

fn remove_tree(path: &Path) -> Result<(), LabError> {
    if path.exists() { fs::remove_dir_all(path).map_err(at("remove", path)) } else { Ok(()) }
}

/// The base image as a tar file; debootstrap makes it if it does not exist.
fn base(cache: &Path, say: &dyn Fn(&str)) -> Result<PathBuf, LabError> {
    let done = cache.join(BASE_FILE);
    if done.exists() {
        return Ok(done);
    }
    say("making the Debian base image with debootstrap; this takes about a minute, the first time only");
    let tree = cache.join("base.part");
    remove_tree(&tree)?;
    let mut command = Command::new("debootstrap");
    command.args(["--variant=minbase", "--include=ca-certificates", "bookworm"]);
    output(command.arg(&tree))?;
    for folder in ["var/cache/apt/archives", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale"] {
        let path = tree.join(folder);
        remove_tree(&path)?;
        fs::create_dir_all(&path).map_err(at("make", &path))?;
    }
    for (file, text) in SLIM {
        let path = tree.join(file);
        fs::write(&path, text).map_err(at("write", &path))?;
    }
    let part = cache.join("base.tar.part");
    output(Command::new("tar").arg("-C").arg(&tree).arg("-cf").arg(&part).arg("."))?;
    remove_tree(&tree)?;
    fs::rename(&part, &done).map_err(at("rename", &part))?;
    Ok(done)
}

/// An engine that builds images, on this computer's own network.
struct Builder {
    machine: Option<Machine>,
    engine: Child,
    socket: String,
    _registration: Registration,
}

impl Drop for Builder {
    fn drop(&mut self) {
        // Dropping the machine kills the engine; this then reaps it.
        self.machine.take();
        self.engine.wait().ok();
    }
}

impl Builder {
    fn start(cache: &Path, reaper: &[String]) -> Result<Self, LabError> {
        let name = format!("builder-{}", std::process::id());
        let run = Path::new(REGISTRY).join(&name);
        let registration = Registration::new(&name, &run, reaper)?;
        let group = Cgroup::of_lab(&name)?;
        let machine = Machine::start(group.clone(), OwnNamespaces::Mounts)?;
        let socket = format!("unix://{}/docker.sock", run.display());
        let log_path = cache.join("builder.log");
        let log = || File::options().create(true).append(true).open(&log_path).map_err(at("open", &log_path));
        let config = run.join("daemon.json");
        fs::write(&config, "{}").map_err(at("write", &config))?;
        let mut command = machine.command("dockerd");
        command.arg("--config-file").arg(&config);
        command.arg("--data-root").arg(cache.join("store")).arg("--exec-root").arg(run.join("exec"));
        command.arg("--pidfile").arg(run.join("pid")).args(["--host", &socket]);
        let containers = group.child("containers");
        command.args([
            "--exec-opt",
            "native.cgroupdriver=cgroupfs",
            "--cgroup-parent",
            containers.below_root(),
        ]);
        command.args(["--iptables=false", "--ip-masq=false", "--bridge=none"]);
        command.stdin(Stdio::null()).stdout(log()?).stderr(log()?);
        let engine = command.spawn().map_err(|source| LabError::Start { command: line(&command), source })?;
        let builder = Self { machine: Some(machine), engine, socket, _registration: registration };
        until(ENGINE_SETTLE, "the engine that builds images", || {
            Ok(builder.docker(&["version"]).is_ok_and(|mut c| output(&mut c).is_ok()).then_some(()))
        })?;
        Ok(builder)
    }

    fn docker(&self, args: &[&str]) -> Result<Command, LabError> {
        let machine = self.machine.as_ref().ok_or_else(|| LabError::NoPower("the builder".into()))?;
        let mut command = machine.command("docker");
        command.args(["--host", &self.socket]).args(args).env("DOCKER_BUILDKIT", "0");
        Ok(command)
    }

    fn import(&self, base: &Path) -> Result<(), LabError> {
        output(self.docker(&["import"])?.arg(base).arg(BASE)).map(|_| ())
    }

    fn build(&self, cache: &Path, image: &Image) -> Result<(), LabError> {
        let mut command =
            self.docker(&["build", "--network=host", "--force-rm", "--tag", &image.tag, "-"])?;
        let path = cache.join("context");
        let context = match &image.context {
            BuildSource::Dockerfile(text) => text.as_bytes(),
            BuildSource::Packed(tar) => tar,
        };
        fs::write(&path, context).map_err(at("write", &path))?;
        command.stdin(File::open(&path).map_err(at("open", &path))?);
        output_with_input(&mut command)?;
        fs::remove_file(&path).map_err(at("remove", &path))
    }

    /// Stops the engine cleanly, so that its store is complete.
    fn stop(mut self) -> Result<(), LabError> {
        let Some(machine) = self.machine.take() else { return Ok(()) };
        let pid = Pid::from_child(&self.engine);
        // The process id is still valid, since the engine is our child and was not reaped.
        kill_process(pid, Signal::TERM)
            .map_err(|e| at("stop the engine of", Path::new(&self.socket))(e.into()))?;
        until(ENGINE_SETTLE, "the engine that builds images to stop", || {
            let ended = self.engine.try_wait();
            Ok(ended.map_err(at("wait for the engine of", Path::new(&self.socket)))?.map(|_| ()))
        })?;
        machine.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_or_tag_asks_for_another_seed() {
        let one = digest(&[record()]);
        assert_eq!(one, digest(&[record()]));
        let other = BuildSource::Dockerfile("FROM scratch".into());
        assert_ne!(one, digest(&[Image { context: other, ..record() }]));
        assert_ne!(one, digest(&[Image { tag: "thermidor/record:2".into(), ..record() }]));
    }

    #[test]
    fn a_seed_that_a_lab_uses_is_not_removed() {
        let cache = tempfile::tempdir().unwrap();
        let (used, old) = (cache.path().join("seed-used"), cache.path().join("seed-old"));
        fs::create_dir(&used).unwrap();
        fs::create_dir(&old).unwrap();
        let seed = Seed::take(used.clone()).unwrap();
        remove_unused(cache.path()).unwrap();
        assert!(used.exists() && !old.exists());
        drop(seed);
        // A child of another test shares the lock between its fork and its exec.
        let removed = until(Duration::from_secs(10), "the seed to be removed", || {
            remove_unused(cache.path())?;
            Ok((!used.exists()).then_some(()))
        });
        removed.unwrap();
    }

    #[test]
    fn layers_are_linked_and_all_else_is_copied() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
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
