//! Real disks and servers that take backups, and the commands with which a person uses them.

use crate::programs::pinned_program;
use anyhow::{Result, ensure};
use std::fs::{self, File};
use std::path::PathBuf;
use thermidor_lab::Radiator;
use thermidor_lab::home::Home;

/// A password with characters that are special in a URL, in YAML or in a shell.
pub const LOGIN_PASSWORD: &str = "s@same: $ouvre/toi#1";

pub fn shell(machine: &Radiator, script: &str) -> Result<String> {
    Ok(machine.run("timeout", &["300", "sh", "-ec", script])?.trim().to_owned())
}

/// Runs a command with this standard input. Returns whether it has succeeded, and all that it has printed.
pub fn typed(machine: &Radiator, args: &[&str], input: &str) -> Result<(bool, String)> {
    let file = machine.dir().join("typed");
    fs::write(&file, input)?;
    let output = machine.thermidor_command(args, 600)?.stdin(File::open(file)?).output()?;
    let printed = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    println!("  {}# thermidor {}\n{printed}", machine.name(), args.join(" "));
    Ok((output.status.success(), printed))
}

/// Fails unless a command has ended as `succeeds` says, and has printed `text`.
pub fn expect((has_succeeded, printed): (bool, String), succeeds: bool, text: &str) -> Result<()> {
    ensure!(has_succeeded == succeeds && printed.contains(text), "expected `{text}`: {printed}");
    Ok(())
}

pub fn add_backup(machine: &Radiator, args: &[&str], input: &str) -> Result<(bool, String)> {
    let file = machine.dir().join("home.yaml").display().to_string();
    typed(machine, &[&["add", "backup", "--yes", "--file", &file, "--to"], args].concat(), input)
}

/// Writes the kit's 24 words to a file, and returns its path.
pub fn write_words(home: &Home) -> Result<String> {
    let path = home.lab.dir().join("words");
    fs::write(&path, home.run_here(&["kit", "print", "-o", "words"])?)?;
    Ok(path.display().to_string())
}

/// Recovers the home on the bare machine neuf, and starts it.
pub fn recover(home: &mut Home, words: &str, from: &str, input: &str) -> Result<String> {
    let listen = home.listener("neuf")?;
    let args = [
        "recover",
        "--yes",
        "--kit",
        words,
        "--from",
        from,
        "--radiator",
        "salon",
        "--listen",
        &listen,
        "--others-are-unplugged",
    ];
    let (has_succeeded, printed) = typed(home.lab.radiator("neuf")?, &args, input)?;
    ensure!(has_succeeded, "{printed}");

    home.switch_to("neuf");
    home.start_units("neuf", true)?;
    Ok(printed)
}

/// Reads a whole repository with stock restic. `at` is the argument of `backup password`.
pub fn check_with_restic(machine: &Radiator, words: &str, at: &str, repository: &str) -> Result<()> {
    let password = machine.thermidor(&["backup", "password", at, "--kit", words, "--yes"], 60)?.stdout;

    let mut restic = machine.command("restic")?;
    restic.env("RESTIC_PASSWORD", String::from_utf8(password)?.trim());
    restic.envs([
        ("AWS_ACCESS_KEY_ID", "marie"),
        ("AWS_SECRET_ACCESS_KEY", LOGIN_PASSWORD),
        ("NO_PROXY", "*"),
    ]);
    thermidor_lab::command::output(restic.args([
        "check",
        "--read-data",
        "--no-lock",
        "--no-cache",
        "-r",
        repository,
    ]))?;
    Ok(())
}

/// A USB disk of 512 MiB, on a loop device.
pub struct UsbDisk(PathBuf);

impl UsbDisk {
    pub fn formatted(home: &Home, name: &str, file_system: &str) -> Result<Self> {
        let image = home.lab.dir().join(name);
        File::create(&image)?.set_len(512 << 20)?;
        shell(home.lab.radiator("salon")?, &format!("mkfs.{file_system} {}", image.display()))?;
        Ok(Self(image))
    }

    /// Mounts the disk on a machine. Where the kernel lacks exFAT, Debian's driver for FUSE stands in.
    pub fn plug(&self, machine: &Radiator, at: &str) -> Result<()> {
        let image = self.0.display();
        let script = format!(
            "while [ -n \"$(losetup -j {image})\" ]; do sleep 0.2; done
             mkdir -p '{at}'; device=$(losetup --find --show {image}); trap 'losetup -d $device' EXIT
             fsck -y $device || [ $? = 1 ]
             mount $device '{at}' || mount.exfat-fuse $device '{at}'"
        );
        shell(machine, &script).map(drop)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupServer {
    Sftp,
    S3,
    /// An append-only rest-server, with a folder for each user.
    Rest,
    /// The same server with TLS. It gets a new certificate at each start.
    SelfSignedRest,
}

/// Makes `/run/public_key` and `/run/private_key`. Like the certificate of rest-server's README, it is an authority's.
pub fn certify_anew(machine: &Radiator) -> Result<()> {
    let request = "openssl req -newkey rsa:2048 -nodes -x509 -subj /CN=nas -keyout /run/private_key -out /run/public_key";
    shell(machine, request).map(drop)
}

impl BackupServer {
    /// Starts the server for the user marie, with its files in `folder`, and returns the address of the place. Its
    /// process id is in `/run/server.pid`, and marie's key for SSH in `/run/marie`.
    pub fn start(self, nas: &Radiator, folder: &str) -> Result<String> {
        let host = nas.address();
        let (scheme, tls) = if self == Self::SelfSignedRest {
            certify_anew(nas)?;
            ("https", "--tls --tls-cert /run/public_key --tls-key /run/private_key")
        } else {
            ("http", "")
        };

        let (prepare, program, args, address) = match self {
            Self::Sftp => (
                format!(
                    "cd /run; mkdir -p sshd; chown 64999 {folder}
                     for key in ed25519 ecdsa; do ssh-keygen -q -t $key -N '' -f $key; done
                     ssh-keygen -q -t ed25519 -N '' -f marie
                     (echo 'sshd:*:64998:65534::/run/sshd:/bin/false'
                      echo \"marie:$(openssl passwd -6 \"$password\"):64999:65534::/:/bin/false\"; cat /etc/passwd) >passwd
                     chmod 644 passwd marie.pub; mount --bind passwd /etc/passwd"
                ),
                "sshd",
                "-D -e -f /dev/null -p 8000 -h /run/ed25519 -h /run/ecdsa -o PidFile=none -o StrictModes=no \
                 -o AuthorizedKeysFile=/run/marie.pub -o 'Subsystem=sftp internal-sftp'".into(),
                format!("sftp://marie@{host}:8000/{folder}"),
            ),
            Self::S3 => (
                format!(
                    "mkdir {folder}/backups
                     export MINIO_ROOT_USER=marie MINIO_ROOT_PASSWORD=\"$password\" MINIO_UPDATE=off MINIO_BROWSER=off HOME=/run"
                ),
                "minio",
                format!("server --quiet --address :8000 {folder}"),
                format!("s3:http://marie@{host}:8000/backups"),
            ),
            Self::Rest | Self::SelfSignedRest => (
                "echo \"marie:{SHA}$(printf %s \"$password\" | openssl sha1 -binary | base64)\" >/run/users".into(),
                "rest-server",
                format!("--append-only --private-repos --htpasswd-file /run/users --listen :8000 --path {folder} {tls}"),
                format!("rest:{scheme}://marie@{host}:8000/marie"),
            ),
        };

        let is_ready = match self {
            Self::S3 => "curl -sf --noproxy '*' http://127.0.0.1:8000/minio/health/cluster",
            Self::Sftp | Self::Rest | Self::SelfSignedRest => "ss -Hltn sport 8000 | grep -q .",
        };

        let program = pinned_program(program)?;
        let log = nas.dir().join("logs/server.log");
        let script = format!(
            "password='{LOGIN_PASSWORD}'; {prepare}
             {} {args} >{} 2>&1 &
             echo $! >/run/server.pid; until {is_ready}; do kill -0 $!; sleep 0.2; done",
            program.display(),
            log.display()
        );
        shell(nas, &script).map(|_| address)
    }
}
