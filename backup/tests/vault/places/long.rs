//! SFTP with the real OpenSSH, behind a port that allows ten connections like a Storage Box.

use super::{Owner, PASSWORD, litter};
use crate::job::{clock, keep_clear_of_midnight};
use parking_lot::Mutex;
use std::fs;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use thermidor_backup::place::PlaceError;
use thermidor_model::backup::BackupRecord;
use thermidor_model::spec::BackupPlaceSpec;

const CONNECTIONS_MAX: usize = 10;
/// The options of a server that has none of OpenSSH's extensions.
const PLAIN_SFTP: &str = "-P posix-rename,fsync,statvfs";

struct SftpServer {
    dir: tempfile::TempDir,
    port: u16,
    connections: Arc<Mutex<Connections>>,
}

#[derive(Default)]
struct Connections {
    /// All that were accepted.
    streams: Vec<TcpStream>,
    open: usize,
}

fn shell(dir: &Path, script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]).current_dir(dir);
    command
}

impl SftpServer {
    /// Starts a server with one user, whose name is a mail address.
    fn start(sftp_options: &str) -> Self {
        Self::start_under("", sftp_options)
    }

    /// `wrapper` is a command that runs the server.
    fn start_under(wrapper: &str, sftp_options: &str) -> Self {
        let program =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/program")).arg("sshd").output();
        let program = String::from_utf8(program.unwrap().stdout).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let setup = format!(
            "chmod 755 .; mkdir home; chown 64999 home
             for key in host marie; do ssh-keygen -q -t ed25519 -N '' -f $key; done
             echo 'sshd:*:64998:65534::/run/sshd:/bin/false' >passwd
             echo \"marie@example.org:$(openssl passwd -6 '{PASSWORD}'):64999:65534::$PWD/home:/bin/false\" >>passwd
             cat /etc/passwd >>passwd; chmod 644 passwd marie.pub"
        );
        assert!(shell(dir.path(), &setup).status().unwrap().success());

        let script = format!(
            "mount --bind passwd /etc/passwd; mount -t tmpfs run /run; mkdir /run/sshd
             exec {wrapper} {} -i -e -f /dev/null -h $PWD/host -o StrictModes=no -o LogLevel=ERROR \
               -o AuthorizedKeysFile=$PWD/marie.pub -o 'Subsystem=sftp internal-sftp {sftp_options}' 2>>log",
            program.trim()
        );

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { port: listener.local_addr().unwrap().port(), connections: Arc::default(), dir };
        let dir = server.dir.path().to_owned();
        let connections = server.connections.clone();
        std::thread::spawn(move || {
            listener
                .incoming()
                .for_each(|stream| accept(stream.unwrap(), shell(&dir, &script), connections.clone()));
        });
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn public_key(&self, name: &str) -> String {
        BackupPlaceSpec::host_key_in(&fs::read_to_string(self.path(&format!("{name}.pub"))).unwrap()).unwrap()
    }

    /// The folder is below the user's own.
    async fn owner(&self, folder: &str) -> Owner {
        let mut owner =
            Owner::at(&format!("sftp://marie@example.org@127.0.0.1:{}/{folder}", self.port)).await;
        owner.place.host_keys = vec![self.public_key("host")];
        owner
    }
}

fn accept(stream: TcpStream, mut sshd: Command, connections: Arc<Mutex<Connections>>) {
    if connections.lock().open >= CONNECTIONS_MAX {
        return;
    }

    let socket = || OwnedFd::from(stream.try_clone().unwrap());
    let mut process = sshd.stdin(socket()).stdout(socket()).spawn().unwrap();
    connections.lock().open += 1;
    connections.lock().streams.push(stream);
    std::thread::spawn(move || {
        process.wait().unwrap();
        connections.lock().open -= 1;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn all_uploads_to_a_server_share_two_connections_and_go_on_when_one_breaks() {
    let server = SftpServer::start("");
    let mut owners = Vec::new();
    let mut places = Vec::new();
    for number in 0..4 {
        let owner = server.owner(&format!("backups/{number}")).await;
        owner.add_file("film", number, 40 << 20);
        places.push(owner.prepare().await.unwrap());
        owners.push(owner);
    }
    assert!(places[0].store.free_bytes().await.unwrap().is_some_and(|free| free > 1 << 20));

    let first = BackupRecord::default();
    let records = futures::future::join_all(owners.iter().map(|owner| owner.back_up(&first, clock()))).await;
    assert_eq!(server.connections.lock().streams.len(), 2);

    // The connection breaks in the middle of an upload.
    owners[0].add_file("film", 9, 40 << 20);
    let uploads = server.path("home/backups/0/thermidor/mail/tmp");
    let cut = async {
        let is_large = |entry: fs::DirEntry| entry.metadata().is_ok_and(|it| it.len() > 1 << 20);
        while !uploads.read_dir().unwrap().flatten().any(is_large) {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
        server.connections.lock().streams[1].shutdown(Shutdown::Both).unwrap();
    };

    let (record, ()) = tokio::join!(owners[0].back_up(&records[0], clock()), cut);
    assert_eq!(owners[0].test_restore(&record, u64::MAX).await, record.size.unwrap().bytes);
    assert_eq!(server.connections.lock().streams.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_files_on_a_server_without_extensions_disturb_nothing_and_stay() {
    keep_clear_of_midnight().await;
    let server = SftpServer::start(PLAIN_SFTP);
    let mut owner = server.owner("").await;
    owner.secret = fs::read_to_string(server.path("marie")).unwrap().trim().replace('\n', "\r\n");
    assert_eq!(owner.prepare().await.unwrap().store.free_bytes().await, Ok(None));

    let mut foreign = Vec::new();
    owner.back_up_around(|| foreign = litter(&server.path("home"))).await;
    assert!(foreign.iter().all(|path| path.exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_and_then_its_name_are_on_the_servers_disk_before_an_upload_counts() {
    let server = SftpServer::start_under("strace -fzy -e trace=/^fsync,/^rename -o calls", "");
    server.owner("").await.prepare().await.unwrap();

    let calls = fs::read_to_string(server.path("calls")).unwrap();
    let step = |call: &str| match call {
        _ if call.contains(" rename") => Some("rename"),
        _ if !call.contains(" fsync(") => None,
        _ if call.contains("home.claims/tmp/") => Some("sync the file"),
        _ => Some("sync its folder"),
    };
    // The test of the place, and two copies of the claim.
    let expected = ["sync the file", "rename", "sync its folder"].repeat(3);
    assert_eq!(Vec::from_iter(calls.lines().filter_map(step)), expected, "{calls}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_says_whether_key_login_or_folder_is_wrong() {
    let server = SftpServer::start("");
    let mut owner = server.owner("").await;
    owner.secret = "another password".into();
    assert!(matches!(owner.prepare().await.err(), Some(PlaceError::Denied(_))));

    owner.secret = PASSWORD.into();
    owner.place.host_keys = vec![server.public_key("marie")];
    assert_eq!(owner.prepare().await.err(), Some(PlaceError::OtherHostKey));

    let forbidden = server.owner(&server.path("of-root").display().to_string()).await;
    assert_eq!(forbidden.prepare().await.err(), Some(PlaceError::Denied("permission denied".into())));
}
