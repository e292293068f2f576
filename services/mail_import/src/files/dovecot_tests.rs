//! Maildirs that the real Dovecot has compressed or encrypted.

use super::*;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

/// An old server with the account marie, for whom `doveadm` works. Dovecot stores no mail as root.
struct OldServer(tempfile::TempDir);

impl OldServer {
    fn new(plugins: &str, settings: &str) -> Self {
        let server = Self(tempfile::tempdir().unwrap());
        fs::set_permissions(server.0.path(), fs::Permissions::from_mode(0o777)).unwrap();
        let dir = server.0.path().display();
        let config = format!(
            "mail_location = maildir:{dir}/Maildir\nssl = no\nstats_writer_socket_path =\nlog_path = /dev/stderr\n\
             base_dir = {dir}/run\nmail_plugins = {plugins}\nplugin {{\n{settings}\n}}\n"
        );
        fs::write(server.path("dovecot.conf"), config).unwrap();
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, script: &str) {
        let script = script.replace("doveadm", "doveadm -c \"$HOME/dovecot.conf\"");
        let mut shell = Command::new("sh");
        if rustix::process::geteuid().is_root() {
            std::os::unix::process::CommandExt::uid(&mut shell, 65534);
            std::os::unix::process::CommandExt::gid(&mut shell, 65534);
        }

        shell
            .args(["-ec", &script])
            .current_dir(self.0.path())
            .env("USER", "marie")
            .env("HOME", self.0.path());
        let ran = shell.output().unwrap();
        assert!(ran.status.success() && ran.stderr.is_empty(), "{script}: {ran:?}");
    }

    /// Stores a message, and returns its file.
    fn deliver(&self, message: &[u8]) -> PathBuf {
        fs::write(self.path("message"), message).unwrap();
        self.run("doveadm save <message");
        fs::read_dir(self.path("Maildir/new")).unwrap().next().unwrap().unwrap().path()
    }
}

/// A message of several chunks, of which some can't be compressed.
fn long_message() -> Vec<u8> {
    let mut noise = vec![0; 150_000];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    noise.retain(|byte| ![0, b'\r'].contains(byte));
    [b"Subject: long\n\n".as_slice(), &b"a line\n".repeat(30_000), &noise, b"\n"].concat()
}

fn only_entry(path: &Path) -> FileEntry {
    let files = survey(path).unwrap();
    let mut all: Vec<_> = files.files.iter().flat_map(|file| entries(&files, file)).collect();
    assert_eq!((all.len(), count_messages(&files)), (1, 1));
    all.remove(0)
}

fn assert_is_long_message(path: &Path) {
    match only_entry(path) {
        FileEntry::Message(_, message) => assert!(message.bytes == long_message(), "{}", path.display()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_dovecot_has_compressed_is_unpacked_unless_it_is_cut_off() {
    for method in ["gz", "bz2", "zstd", "lz4", "xz"] {
        // Since 2.3.14 Dovecot only reads xz.
        let setting = if method == "xz" { String::new() } else { format!("zlib_save = {method}") };
        let server = OldServer::new("zlib", &setting);
        let file = server.deliver(&long_message());
        if method == "xz" {
            server.run("for file in Maildir/new/*; do xz <$file >packed; mv packed $file; done");
        }

        let stored = fs::read(&file).unwrap();
        assert!(stored.len() < long_message().len() / 2, "{method}");
        assert_is_long_message(&server.path("Maildir"));
        assert_is_long_message(&file);

        fs::write(&file, &stored[..stored.len() - 100]).unwrap();
        assert!(matches!(only_entry(&server.path("Maildir")), FileEntry::Unreadable(_)), "{method}");
    }
}

#[test]
fn what_dovecot_has_encrypted_is_left_behind_with_a_hint_that_works() {
    // These are the settings of mailcow.
    let settings = "zlib_save = lz4\nmail_crypt_save_version = 2\n\
                    mail_crypt_global_private_key = <private.pem\nmail_crypt_global_public_key = <public.pem";
    let server = OldServer::new("zlib mail_crypt", settings);
    server.run(
        "openssl ecparam -name prime256v1 -genkey | openssl pkey -out private.pem
         openssl pkey -in private.pem -pubout -out public.pem",
    );

    let file = server.deliver(&long_message());
    for path in [server.path("Maildir"), file] {
        assert!(matches!(only_entry(&path), FileEntry::Encrypted(_)));
    }

    // Without a running server `doveadm` can't look a user up, and takes the one in its environment.
    let command = DECRYPTION_HINT.split('`').find(|part| part.starts_with("doveadm")).unwrap();
    server.run(&command.replace(" -u USER", "").replace("/tmp", "$HOME"));
    assert_is_long_message(&server.path("decrypted"));
}

#[test]
fn dbox_is_left_behind_with_a_hint_that_works() {
    let server = OldServer::new("", "");
    fs::write(server.path("message"), long_message()).unwrap();
    let doveadm = "doveadm -o mail_location=sdbox:$HOME/dbox";
    server.run(&format!("{doveadm} save <message"));
    let stored = fs::read(server.path("dbox/mailboxes/INBOX/dbox-Mails/u.1")).unwrap();

    let advice = NotAMessage::of(&stored).to_string();
    let command = advice.split('`').nth(1).unwrap().replace("doveadm", doveadm);
    server.run(&command.replace(" -u USER", "").replace("/tmp", "$HOME"));
    assert_is_long_message(&server.path("converted"));
}
