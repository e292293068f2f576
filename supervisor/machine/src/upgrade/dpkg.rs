//! Debian packages of this program, through dpkg and apt.

use anyhow::{Context as _, Result, bail, ensure};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_api::upgrade::InstalledPackage;

const NAME: &str = "thermidor";

/// The program that the package's units run. It belongs to no package: only a switch replaces it.
pub const PROGRAM: &str = "/usr/bin/thermidor";

/// Where the package puts its program.
pub const STAGED_PROGRAM: &str = "/usr/lib/thermidor/thermidor";

/// Where dpkg records the steps of a run until the run is over.
const JOURNAL: &str = "/var/lib/dpkg/updates";

/// How long apt or dpkg may run, including the wait for another apt or dpkg. The package's scripts also wait for a
/// switch that is under way.
const RUN_TIMEOUT: &str = "15m";

/// How long dpkg waits for the lock of another dpkg, such as that of unattended upgrades.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);

/// A file with a package of this program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageFile {
    pub path: PathBuf,
    pub version: String,
    pub architecture: String,
    pub bytes: u64,
    /// The file's BLAKE3 hash, in hexadecimal.
    pub hash: String,
}

/// Runs a command and returns its standard output. If it fails, the error holds its first complaints.
fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    command.env("LC_ALL", "C").env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command.env("NEEDRESTART_SUSPEND", "1");

    let result = command.output().with_context(|| format!("can't run {program}"))?;
    let output = String::from_utf8_lossy(&result.stdout);
    let errors = String::from_utf8_lossy(&result.stderr);
    if !result.status.success() {
        tracing::debug!("{program} failed:\n{output}{errors}");
        // apt names missing dependencies on its standard output.
        let missing = output.lines().filter(|line| line.contains("Depends:"));
        let lines: Vec<&str> =
            missing.chain(errors.lines()).map(str::trim).filter(|l| !l.is_empty()).take(6).collect();
        ensure!(!lines.is_empty(), "{program} failed: {}", result.status);
        bail!("{}", lines.join("; "));
    }
    Ok(output.into_owned())
}

impl PackageFile {
    /// Reads the whole file, so that an incomplete download is noticed here.
    pub fn read(path: &Path) -> Result<Self> {
        let path = &std::path::absolute(path)?;
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(File::open(path)?)?;

        let format = "--showformat=${Package} ${Version} ${Architecture}";
        let fields = run(Command::new("dpkg-deb").args(["--show", format]).arg(path))?;
        let [name, version, architecture] = fields.split(' ').collect::<Vec<_>>()[..] else {
            bail!("it has no name, version or architecture");
        };
        ensure!(name == NAME, "it is the package {name}");

        run(Command::new("dpkg-deb").arg("--contents").arg(path)).map_err(|_| {
            anyhow::anyhow!("it is incomplete or damaged (`dpkg-deb --contents` fails); copy it again")
        })?;

        Ok(Self {
            path: path.clone(),
            version: version.into(),
            architecture: architecture.into(),
            bytes: hasher.count(),
            hash: hasher.finalize().to_hex().to_string(),
        })
    }
}

/// Returns the package that is installed on this machine, if there is one.
pub fn installed() -> Result<Option<InstalledPackage>> {
    let format = "--showformat=${db:Status-Want} ${db:Status-Status} ${Version} ${Architecture}";
    let result = match Command::new("dpkg-query").args(["--show", format, NAME]).output() {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.context("can't run dpkg-query")?,
    };

    Ok(match String::from_utf8_lossy(&result.stdout).split(' ').collect::<Vec<_>>()[..] {
        [wanted, status, version, architecture] if !version.is_empty() => Some(InstalledPackage {
            version: version.into(),
            architecture: architecture.into(),
            held: wanted == "hold",
            complete: status == "installed",
        }),
        _ => None,
    })
}

pub fn is_older(version: &str, than: &str) -> Result<bool> {
    let status = Command::new("dpkg").args(["--compare-versions", version, "lt", than]).status();
    match status.context("can't run dpkg")?.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => bail!("can't compare the versions {version} and {than}"),
    }
}

/// Installs a package with what it depends on, and removes nothing.
pub fn install(package: &Path) -> Result<()> {
    // apt refuses to work after an interrupted dpkg, and can't reinstall a package that is not configured.
    if has_entries(Path::new(JOURNAL)) || installed()?.is_some_and(|present| !present.complete) {
        configure_pending();
    }

    // The daemon's priority is too high for apt.
    let mut apt = Command::new("nice");
    apt.args([
        "-n",
        "10",
        "timeout",
        "--kill-after=10",
        RUN_TIMEOUT,
        "apt-get",
        "install",
        "--yes",
        "--quiet",
        "--reinstall",
    ]);
    apt.args(["--no-install-recommends", "--no-remove", "--allow-downgrades"]);
    // Without a terminal of its own, dpkg ends with apt when the time is over.
    apt.args(["-o", "DPkg::Lock::Timeout=300", "-o", "Dpkg::Use-Pty=0", "-o", "APT::Sandbox::User=root"]);

    let output = run(apt.arg(package))?;
    tracing::info!("{output}");
    Ok(())
}

/// Waits for an apt or dpkg that runs, and finishes what an interrupted one has left. Changed configuration files stay.
/// A failure is only logged: the next installation may mend its cause, or else names it.
fn configure_pending() {
    let arguments = ["--force-confdef", "--force-confold", "--configure", "--pending"];
    if let Err(e) = run_when_unlocked(&arguments.map(OsStr::new)) {
        tracing::warn!("dpkg can't finish an interrupted run: {e:#}");
    }
}

/// Whether dpkg's journal has entries. As for apt, those are the files whose name is a number.
fn has_entries(journal: &Path) -> bool {
    let mut files = fs::read_dir(journal).into_iter().flatten().flatten();
    files.any(|file| file.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit))
}

/// Runs dpkg, which unlike apt does not wait for the lock by itself.
fn run_when_unlocked(arguments: &[&OsStr]) -> Result<()> {
    let began = Instant::now();
    loop {
        let mut dpkg = Command::new("timeout");
        match run(dpkg.args(["--kill-after=10", RUN_TIMEOUT, "dpkg"]).args(arguments)) {
            Err(e) if is_locked_out(&e) && began.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(Duration::from_secs(2));
            }
            result => return result.map(|output| tracing::info!("{output}")),
        }
    }
}

/// Whether dpkg failed because another program has its lock. Its exit code does not say that.
fn is_locked_out(error: &anyhow::Error) -> bool {
    error.to_string().contains(" locked by ")
}

/// Makes a package of the installed files: apt keeps no copy of a package that was installed from a file.
pub fn repack(package: &Path) -> Result<()> {
    let parent = package.parent().context("the package has no folder")?;
    thermidor_host::durable_file::make_dir(parent)?;
    let folder = tempfile::tempdir_in(parent)?;
    let root = folder.path().join("root");
    let built = folder.path().join("built.deb");
    let control = root.join("DEBIAN");
    fs::create_dir_all(&control)?;
    for folder in [&root, &control] {
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    }

    let query = |option: &str| run(Command::new("dpkg-query").args([option, NAME]));
    // Recreate the package's control files.
    let fields = query("--status")?;
    let is_of_package = |line: &&str| !line.starts_with("Status:") && !line.starts_with("Config-Version:");
    fs::write(
        control.join("control"),
        fields.lines().filter(is_of_package).collect::<Vec<_>>().join("\n") + "\n",
    )?;
    for script in query("--control-path")?.lines().map(Path::new) {
        fs::copy(script, control.join(script.extension().context("a control file has no name")?))?;
    }

    // Each folder is listed before its files. Manuals may have been left out on this machine.
    let files = query("--listfiles")?;
    for path in files.lines().filter(|line| line.starts_with('/')).map(Path::new).filter(|path| path.exists())
    {
        let copy = root.join(path.strip_prefix("/")?);
        if path.is_dir() {
            fs::create_dir_all(&copy)?;
            fs::set_permissions(&copy, Permissions::from_mode(0o755))?;
        } else {
            fs::copy(path, &copy).with_context(|| format!("can't copy {}", path.display()))?;
        }
    }

    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Znone", "--build"]).arg(&root).arg(&built))?;
    File::open(&built)?.sync_all()?;
    Ok(fs::rename(built, package)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(folder: &Path, name: &str) -> PathBuf {
        let root = folder.join(name);
        let file = folder.join(format!("{name}.deb"));
        fs::create_dir_all(root.join("DEBIAN")).unwrap();
        let control =
            format!("Package: {name}\nVersion: 1.2+3\nArchitecture: arm64\nMaintainer: x\nDescription: x\n");
        fs::write(root.join("DEBIAN/control"), control).unwrap();
        fs::write(root.join("program"), (0..50_000).map(|_| rand::random()).collect::<Vec<u8>>()).unwrap();
        run(Command::new("dpkg-deb").args(["--nocheck", "-Zgzip", "--build"]).arg(&root).arg(&file)).unwrap();
        file
    }

    #[test]
    fn needrestart_is_suspended_during_an_installation() {
        assert_eq!(run(Command::new("printenv").arg("NEEDRESTART_SUSPEND")).unwrap().trim(), "1");
    }

    #[test]
    fn only_a_complete_package_of_this_program_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let file = package(folder.path(), NAME);
        let (read, bytes) = (PackageFile::read(&file).unwrap(), fs::read(&file).unwrap());
        assert_eq!((read.version.as_str(), read.architecture.as_str()), ("1.2+3", "arm64"));
        assert_eq!((read.bytes, read.hash), (bytes.len() as u64, blake3::hash(&bytes).to_hex().to_string()));

        fs::write(&file, &bytes[..bytes.len() - 10_000]).unwrap();
        assert!(PackageFile::read(&file).is_err(), "the download was interrupted");
        fs::write(&file, "<html>404</html>").unwrap();
        assert!(PackageFile::read(&file).is_err());
        let other = PackageFile::read(&package(folder.path(), "restic")).unwrap_err();
        assert_eq!(other.to_string(), "it is the package restic");
    }

    #[test]
    fn a_lock_of_another_program_is_known_in_the_words_of_debian_12_and_13() {
        let database = tempfile::tempdir().unwrap();
        let lock = File::create(database.path().join("lock-frontend")).unwrap();
        rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
        let mut dpkg = Command::new("dpkg");
        dpkg.arg("--admindir").arg(database.path()).args(["--force-not-root", "--force-bad-path"]);
        let here = run(dpkg.args(["--log=/dev/null", "--configure", "--pending"])).unwrap_err();
        assert!(is_locked_out(&here), "{here}");
        let trixie = "dpkg: error: dpkg frontend lock was locked by /usr/bin/python3.13 process with pid 7";
        assert!(is_locked_out(&anyhow::anyhow!(trixie)));
        assert!(!is_locked_out(&anyhow::anyhow!("dpkg: error: cannot access archive")));
    }

    #[test]
    fn versions_are_compared_as_debian_does() {
        assert!(is_older("0.9.0", "0.10.0").unwrap());
        assert!(is_older("0.1.0", "0.1.0+20261221014028.8904504").unwrap());
        assert!(!is_older("0.1.0", "0.1.0").unwrap());
    }

    #[test]
    fn an_interrupted_dpkg_is_known_by_its_journal() {
        let journal = tempfile::tempdir().unwrap();
        assert!(!has_entries(&journal.path().join("missing")));
        fs::write(journal.path().join("tmp.i"), "").unwrap();
        assert!(!has_entries(journal.path()));
        fs::write(journal.path().join("0000"), "").unwrap();
        assert!(has_entries(journal.path()));
    }
}
