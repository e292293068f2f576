//! What mail programs see when mailboxes go back in time: the real Dovecot on the files, and mbsync in both directions.

use super::swap::exchange_in_steps;
use super::*;
use crate::volume_files::{OpenFolder, STAGING};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;
use thermidor_host::clock::unix_ms;

const BOXES: &str = "boxes";
const ACCOUNT: &str = "boxes/marie";

/// A volume with one account, its backup, and a device.
struct Stage(TempDir);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Numbers {
    validity: u64,
    next_uid: u64,
    modseq: u64,
}

impl Stage {
    fn new() -> Self {
        let stage = Self(tempfile::tempdir().unwrap());
        fs::set_permissions(stage.0.path(), fs::Permissions::from_mode(0o755)).unwrap();

        let dir = stage.0.path().display();
        let settings = "mail_location = maildir:~/Maildir\nssl = no\nstats_writer_socket_path =\n\
                        log_path = /dev/stderr\ninfo_log_path = /dev/null\n";
        fs::write(stage.path("dovecot.conf"), format!("{settings}base_dir = {dir}/run\n")).unwrap();

        let device = format!(
            "IMAPStore home\nTunnel \"{}\"\n\nMaildirStore device\nPath {dir}/device/\nInbox {dir}/device/INBOX\n\
             SubFolders Verbatim\n\nChannel all\nFar :home:\nNear :device:\nPatterns *\nCreate Near\nExpunge Both\n\
             SyncState *\n",
            stage.server()
        );
        fs::write(stage.path("mbsyncrc"), format!("FSync no\n\n{device}")).unwrap();

        stage.shell(&format!("mkdir -p device volume/{ACCOUNT}"));
        if rustix::process::geteuid().is_root() {
            stage.shell(&format!("chown 65534:65534 volume/{ACCOUNT}"));
        }
        stage
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn root(&self) -> PathBuf {
        self.path("volume")
    }

    /// A prefix that runs a command as the owner of the mailboxes. Dovecot serves no mail as root.
    fn as_owner(&self) -> String {
        let is_root = rustix::process::geteuid().is_root();
        let user = if is_root { "setpriv --reuid 65534 --regid 65534 --clear-groups" } else { "" };
        format!("{user} env USER=marie HOME={}", self.root().join(ACCOUNT).display())
    }

    fn server(&self) -> String {
        format!("{} /usr/lib/dovecot/imap -c {}", self.as_owner(), self.path("dovecot.conf").display())
    }

    fn run(&self, script: &str) -> Output {
        Command::new("bash").args(["-ec", script]).current_dir(self.0.path()).output().unwrap()
    }

    fn shell(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs an IMAP session, in which each command waits for the one before, and returns the responses.
    fn imap(&self, commands: &[&str]) -> String {
        let mut server = Command::new("sh");
        server
            .args(["-c", &self.server()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut server = server.spawn().unwrap();

        let mut lines = io::BufRead::lines(io::BufReader::new(server.stdout.take().unwrap()));
        let mut responses = String::new();
        for command in commands.iter().chain(&["LOGOUT"]) {
            write!(server.stdin.as_ref().unwrap(), "t {command}\r\n").unwrap();
            let end = lines.by_ref().map(Result::unwrap).find(|line| {
                responses += &format!("{line}\n");
                line.starts_with("t ")
            });
            assert!(end.is_some_and(|end| end.starts_with("t OK")), "{command}: {responses}");
        }

        let complaints = String::from_utf8(server.wait_with_output().unwrap().stderr).unwrap();
        assert!(!complaints.contains("Error") && !complaints.contains("Panic"), "{complaints}");
        responses
    }

    fn deliver(&self, folder: &str, subjects: &[&str]) {
        for subject in subjects {
            self.deliver_with(folder, subject, "");
        }
    }

    fn deliver_with(&self, folder: &str, subject: &str, flags: &str) {
        let text = format!("Message-ID: <{subject}@test>\r\nSubject: {subject}\r\n\r\nHello\r\n");
        self.imap(&[&format!("APPEND {folder} ({flags}) {{{}+}}\r\n{text}", text.len())]);
    }

    fn numbers(&self, folder: &str) -> Numbers {
        let response = self.imap(&[&format!("SELECT {folder} (CONDSTORE)")]);
        let number = |name| response.split_once(name).unwrap().1.split_once(']').unwrap().0.parse().unwrap();
        Numbers {
            validity: number("[UIDVALIDITY "),
            next_uid: number("[UIDNEXT "),
            modseq: number("[HIGHESTMODSEQ "),
        }
    }

    fn on_server(&self, folder: &str) -> String {
        let response = self.imap(&[&format!("EXAMINE {folder}"), "UID FETCH 1:* BODY.PEEK[HEADER]"]);
        subjects(&response)
    }

    /// Lets the device synchronise, and returns what it has then. The server must have the same.
    fn sync(&self, folder: &str) -> String {
        self.shell("mbsync --config mbsyncrc all");
        let on_device =
            subjects(&self.shell(&format!("find device/{folder}/{{cur,new}} -type f -exec cat {{}} +")));
        assert_eq!(on_device, self.on_server(folder));
        on_device
    }

    fn file_on_device(&self, subject: &str) -> String {
        self.shell(&format!("grep -rlx 'Subject: {subject}' device")).trim().to_owned()
    }

    fn delete_on_device(&self, subject: &str) {
        fs::remove_file(self.path(&self.file_on_device(subject))).unwrap();
    }

    /// mbsync must notice a new UIDVALIDITY, and leave its messages alone. A person then lets it start over.
    fn start_device_over(&self, folder: &str) {
        let files = || self.shell(&format!("find device/{folder}/{{cur,new}} -type f | sort"));
        let before = files();
        let output = self.run("mbsync --config mbsyncrc all");
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("UIDVALIDITY"),
            "{output:?}"
        );
        assert_eq!(files(), before);
        self.shell(&format!("rm -r device/{folder}"));
    }

    fn back_up(&self) {
        self.shell("rm -rf backup; cp -a volume backup");
    }

    fn fetch_backup(&self) {
        self.shell(&format!("cp -a backup/. {}", new_staging(&self.root()).unwrap().display()));
    }

    /// Does a turn of an exchange as the daemon does it. The turn is cut off before each of its steps and begun again.
    fn swap(&self, number: u64, turn: u32) {
        let root = self.root();
        let here = Path::new("");
        for allowed in 0.. {
            if let Some(next) = next_files(&root, number, turn, here).unwrap() {
                let next = OpenFolder::open(&next).unwrap();
                let present = OpenFolder::open(&root).unwrap();
                prepare_mailboxes(&next, BOXES.as_ref(), PresentMail::Replaced(&present), now_s()).unwrap();
            }

            let mut steps = 0..allowed;
            let mut step = || steps.next().map(drop).ok_or_else(|| io::ErrorKind::Interrupted.into());
            match exchange_in_steps(&root, number, turn, here, None, &mut step) {
                Err(e) => assert_eq!(e.kind(), io::ErrorKind::Interrupted, "{e}"),
                Ok(_) => break,
            }
        }
        assert_eq!(next_files(&root, number, turn, here).unwrap(), None);
    }

    fn restore(&self, number: u64) {
        self.fetch_backup();
        self.swap(number, 0);
    }

    fn merge_backup(&self) {
        self.fetch_backup();
        let present = OpenFolder::open(&self.root()).unwrap();
        let staged = present.existing_folder(STAGING).unwrap();
        prepare_mailboxes(&staged, BOXES.as_ref(), PresentMail::MergedInto(&present), now_s()).unwrap();
        merge(&staged, &present, "today").unwrap();
    }

    /// Lets the volume go on from an older replica.
    fn rewind(&self, mark: u64, now_s: u64) {
        self.shell("rm -r volume; cp -a backup volume");
        assert!(renew_mailboxes(&self.root(), BOXES.as_ref(), mark, now_s).unwrap());
    }
}

fn now_s() -> u64 {
    unix_ms() / 1000
}

/// The subjects of the messages in `text`, in alphabetical order; a message that is there twice is named twice.
fn subjects(text: &str) -> String {
    let mut all: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("Subject: ")).collect();
    all.sort_unstable();
    all.join(" ")
}

#[track_caller]
fn assert_goes_on(before: Numbers, now: Numbers) {
    let has_risen = now.next_uid >= before.next_uid && now.modseq > before.modseq;
    assert!(now.validity == before.validity && has_risen, "{before:?}, then {now:?}");
}

#[test]
fn a_device_follows_restores_of_the_same_backup_and_an_undo_without_a_new_download() {
    let stage = Stage::new();
    stage.deliver("INBOX", &["deleted", "kept"]);
    stage.back_up();
    stage.sync("INBOX");
    let kept = stage.file_on_device("kept");

    for number in 1..=2 {
        stage.delete_on_device("deleted");
        stage.deliver("INBOX", &["old"]);
        stage.sync("INBOX");
        let before = stage.numbers("INBOX");

        stage.restore(number);
        stage.deliver("INBOX", &["new"]);
        // With the UID of `old`, `new` would be deleted unseen.
        stage.delete_on_device("old");
        assert_eq!(stage.sync("INBOX"), "deleted kept new");
        assert_goes_on(before, stage.numbers("INBOX"));
    }

    for (turn, subjects) in [(1, "kept new old"), (2, "deleted kept new")] {
        let before = stage.numbers("INBOX");
        stage.swap(2, turn);
        assert_eq!(stage.sync("INBOX"), subjects);
        assert_goes_on(before, stage.numbers("INBOX"));
    }

    fs::write(stage.path("device/INBOX/new/1.written"), "Subject: written\n\nHello\n").unwrap();
    assert_eq!(stage.sync("INBOX"), "deleted kept new written");
    assert_eq!(stage.file_on_device("kept"), kept, "it was downloaded again");
    assert!(stage.numbers("INBOX").next_uid < 20, "no UIDs are spent on gaps");
}

#[test]
fn a_device_follows_when_one_folder_is_replaced_and_the_others_stay() {
    for (folder, other, name, staged) in
        [("Work", "INBOX", ".Work", ".Work"), ("INBOX", "Work", "cur", "{cur,new,tmp}")]
    {
        let stage = Stage::new();
        stage.imap(&["CREATE Work"]);
        stage.deliver(folder, &["deleted", "kept"]);
        stage.back_up();
        stage.imap(&[&format!("SELECT {folder}"), "STORE 1 +FLAGS (\\Deleted)", "EXPUNGE"]);
        stage.deliver(folder, &["newer"]);
        stage.deliver(other, &["stays"]);
        stage.sync(folder);

        let root = stage.root();
        let here = Path::new("");
        let maildir = format!("{ACCOUNT}/Maildir");
        let staging = new_staging(&root).unwrap();
        stage.shell(&format!("cd backup; cp -a --parents {maildir}/{staged} {}", staging.display()));

        for (turn, subjects) in [(0, "deleted kept"), (1, "kept newer")] {
            let before = stage.numbers(folder);
            let next = OpenFolder::open(&next_files(&root, 1, turn, here).unwrap().unwrap()).unwrap();
            let present = OpenFolder::open(&root).unwrap();
            prepare_mailboxes(&next, BOXES.as_ref(), PresentMail::PartlyReplaced(&present), now_s()).unwrap();
            exchange_part(&root, 1, turn, here, &Path::new(&maildir).join(name)).unwrap();
            assert_eq!([stage.sync(folder), stage.sync(other)], [subjects, "stays"]);
            assert_goes_on(before, stage.numbers(folder));
        }
    }
}

#[test]
fn a_device_that_asks_only_for_changes_hears_of_all_that_a_restore_has_changed() {
    let stage = Stage::new();
    stage.deliver("INBOX", &["deleted", "flagged", "kept"]);
    stage.numbers("INBOX");
    stage.back_up();

    stage.deliver("INBOX", &["newer"]);
    stage.imap(&[
        "SELECT INBOX",
        "UID STORE 2 +FLAGS (\\Flagged)",
        "UID STORE 1 +FLAGS (\\Deleted)",
        "EXPUNGE",
    ]);
    let Numbers { validity, modseq, .. } = stage.numbers("INBOX");

    stage.restore(1);
    let status = stage.imap(&["STATUS INBOX (MESSAGES UIDNEXT)"]);
    assert!(status.contains("(MESSAGES 3 UIDNEXT 6)"), "{status}");
    let changes = stage.imap(&["ENABLE QRESYNC", &format!("SELECT INBOX (QRESYNC ({validity} {modseq}))")]);
    assert!(changes.contains("* VANISHED (EARLIER) 4\n") && changes.contains("(UID 2 FLAGS ()"), "{changes}");
    assert!(changes.contains("(UID 5 ") && !changes.contains("(UID 3 "), "{changes}");
}

#[test]
fn messages_and_folders_that_were_deleted_come_back_on_a_device() {
    for restore in [(|stage| stage.restore(1)) as fn(&Stage), Stage::merge_backup] {
        let stage = Stage::new();
        stage.imap(&["CREATE Gone", "CREATE Again"]);
        for folder in ["INBOX", "Gone", "Again"] {
            stage.deliver(folder, &[&format!("first-{folder}")]);
        }

        stage.back_up();
        stage.deliver("Gone", &["newer"]);
        stage.imap(&["DELETE Again", "CREATE Again"]);
        stage.sync("INBOX");
        stage.delete_on_device("first-INBOX");
        assert_eq!(stage.sync("INBOX"), "");
        let inbox = stage.numbers("INBOX");
        let gone = stage.numbers("Gone");
        let again = stage.numbers("Again");
        stage.imap(&["DELETE Gone"]);

        restore(&stage);
        assert_goes_on(inbox, stage.numbers("INBOX"));
        assert_goes_on(again, stage.numbers("Again"));
        let back = stage.numbers("Gone");
        assert!(back.validity > again.validity && back.next_uid > gone.next_uid, "{back:?}");
        stage.start_device_over("Gone");
        for folder in ["INBOX", "Gone", "Again"] {
            assert_eq!(stage.sync(folder), format!("first-{folder}"));
        }
        stage.imap(&["DELETE Gone", "CREATE Gone"]);
        assert!(stage.numbers("Gone").validity > back.validity);
    }
}

#[test]
fn after_a_recovery_or_with_an_older_replica_each_folder_starts_anew_whatever_the_clock_says() {
    let stage = Stage::new();
    stage.imap(&["CREATE Archive"]);
    stage.deliver("INBOX", &["deleted", "kept"]);
    stage.back_up();
    stage.sync("INBOX");

    let mut used = BTreeSet::new();
    let recover = || {
        stage.shell("rm -r volume; mkdir volume");
        stage.fetch_backup();
        let staged = stage.root().join(STAGING);
        let empty = OpenFolder::open(&stage.root()).unwrap();
        let staged = OpenFolder::open(&staged).unwrap();
        prepare_mailboxes(&staged, BOXES.as_ref(), PresentMail::Replaced(&empty), now_s() + 100_000).unwrap();
        exchange(&stage.root(), 1, 0, Path::new("")).unwrap();
    };

    let ways: [&dyn Fn(); 3] = [&|| stage.rewind(1, 0), &recover, &|| stage.rewind(2, now_s() + 200_000)];
    for go_back in ways {
        stage.delete_on_device("deleted");
        stage.deliver("INBOX", &["old"]);
        stage.imap(&["CREATE Later"]);
        stage.sync("INBOX");
        let folders = ["INBOX", "Archive", "Later"];
        used.extend(folders.map(|folder| stage.numbers(folder).validity));

        go_back();
        stage.deliver("INBOX", &["new"]);
        stage.imap(&["CREATE Later"]);
        let now = BTreeSet::from(folders.map(|folder| stage.numbers(folder).validity));
        assert!(now.len() == 3 && now.first() > used.last(), "{used:?}, then {now:?}");
        stage.start_device_over("INBOX");
        assert_eq!(stage.sync("INBOX"), "deleted kept new");
        stage.imap(&["DELETE Later"]);
    }

    let before = stage.numbers("INBOX");
    assert!(
        !renew_mailboxes(&stage.root(), BOXES.as_ref(), 2, now_s()).unwrap(),
        "the next start is ordinary"
    );
    assert_eq!(stage.numbers("INBOX"), before);
}

#[test]
fn the_first_message_after_a_rewind_is_the_newest() {
    let stage = Stage::new();
    stage.deliver("INBOX", &["one", "two", "three"]);
    stage.back_up();
    stage.rewind(1, now_s());
    stage.deliver("INBOX", &["new"]);
    let response = stage.imap(&["SELECT INBOX", "SELECT INBOX", "UID FETCH 1:* BODY.PEEK[HEADER]"]);
    let in_order: Vec<&str> = response.lines().filter_map(|line| line.strip_prefix("Subject: ")).collect();
    assert_eq!(in_order, ["one", "two", "three", "new"]);
}

#[test]
fn a_folder_whose_present_lists_are_damaged_starts_anew() {
    let stage = Stage::new();
    stage.deliver("INBOX", &["kept"]);
    stage.back_up();

    let before = stage.numbers("INBOX");
    stage.shell(&format!("cd volume/{ACCOUNT}/Maildir; rm dovecot.index.log; mkdir dovecot.index.log"));
    stage.restore(1);
    assert!(stage.numbers("INBOX").validity > before.validity);
    assert_eq!(stage.on_server("INBOX"), "kept");
}

#[test]
fn keywords_that_have_no_letter_outlast_a_new_start() {
    let stage = Stage::new();
    let many = (1..=30).map(|n| format!("k{n}")).collect::<Vec<_>>().join(" ");
    stage.imap(&["CREATE Entw&APw-rfe"]);
    let folders = ["INBOX", "Entw&APw-rfe"];
    for folder in folders {
        for (subject, flags) in [("all", many.as_str()), ("some", "\\Seen k2 k29 -dash"), ("none", "")] {
            stage.deliver_with(folder, subject, flags);
        }
    }

    let flags = |folder| -> BTreeSet<BTreeSet<String>> {
        let response = stage.imap(&[&format!("EXAMINE {folder}"), "FETCH 1:* FLAGS"]).replace("\\Recent", "");
        let lists = response.lines().filter_map(|line| line.split_once("FETCH (FLAGS (")?.1.split_once(')'));
        lists.map(|(list, _)| list.split_whitespace().map(str::to_owned).collect()).collect()
    };
    let before = folders.map(flags);
    assert_eq!(before[0].len(), 3);

    stage.back_up();
    stage.rewind(1, now_s());
    // Renew again, as after a crash before the mark was written.
    assert!(renew_mailboxes(&stage.root(), BOXES.as_ref(), 2, now_s()).unwrap());

    // The image has Dovecot 2.4, and this machine 2.3.
    let program = include_str!("../../../services/mail/features/keywords/put-back")
        .replace(r#""mail_driver=maildir", f"mail_path="#, r#"f"mail_location=maildir:"#)
        .replace(r#""--no-userdb-lookup", "#, "");
    fs::write(stage.path("put-back"), program).unwrap();
    let former = "$(find $PWD/volume -name 'dovecot-former*')";

    let output = stage.shell(&format!("{} /usr/bin/python3 put-back {former}", stage.as_owner()));
    assert_eq!(folders.map(flags), before, "{output}");
    assert_eq!(stage.shell(&format!("echo {former}")), "\n");
}

#[test]
fn merged_folders_are_subscribed_and_keep_their_keywords() {
    let stage = Stage::new();
    stage.imap(&["CREATE Work", "SUBSCRIBE Work", "CREATE B&APw-ro.2024"]);
    stage.deliver_with("Work", "old", "taxes urgent");
    stage.deliver_with("B&APw-ro.2024", "filed", "paid");
    stage.back_up();

    stage.imap(&["DELETE Work", "DELETE B&APw-ro.2024", "CREATE Work"]);
    stage.deliver_with("Work", "new", "urgent $Forwarded");
    stage.merge_backup();

    let responses = stage.imap(&[
        "LSUB \"\" *",
        "EXAMINE Work",
        "SEARCH SUBJECT old KEYWORD taxes KEYWORD urgent UNKEYWORD $Forwarded",
        "EXAMINE B&APw-ro.2024",
        "SEARCH KEYWORD paid",
    ]);
    for line in ["\".\" Work\n", "\".\" B&APw-ro.2024\n", "* SEARCH 2\n", "* SEARCH 1\n"] {
        assert!(responses.contains(line), "{line}: {responses}");
    }
}
