//! Mail goes back in time, by a restore, an undo, a rescue and a recovery, and a device with mbsync misses no message.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::mail_clients::{PASSWORD, USER};
use thermidor_tests::homes::mail_with_friend::{WAIT_TIMEOUT, deliver, form, imap, output_of, server};
use thermidor_tests::homes::recovery::wait_for_backup;

#[test]
fn a_device_misses_no_message_when_mail_goes_back_in_time() {
    let mut home = form("rewind", &["salon"]).unwrap();
    let device = Device(home.lab.radiator("chalet").unwrap().dir().join("device"));
    let words = back_up(&home, &device).unwrap();
    export(&home, &device).unwrap();
    restore(&home, &device).unwrap();
    rescue(&home, &device).unwrap();
    recover(&mut home, &device, &words).unwrap();
}

/// The inbox's UIDVALIDITY and HIGHESTMODSEQ.
fn numbers(home: &Home) -> Result<(u64, u64)> {
    let response = imap(home, &["SELECT INBOX (CONDSTORE)"])?;
    let number = |name| response.split_once(name)?.1.split_once(']')?.0.parse().ok();
    number("[UIDVALIDITY ").zip(number("[HIGHESTMODSEQ ")).with_context(|| response.clone())
}

/// The folder of mbsync's copy of the inbox.
struct Device(PathBuf);

impl Device {
    fn run(&self, home: &Home, script: &str) -> Result<String> {
        std::fs::create_dir_all(&self.0)?;
        let script = format!("cd '{}'; {script}", self.0.display());
        let ran = home.lab.client("bash").args(["-ec", &script]).output()?;
        ensure!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
        Ok(String::from_utf8_lossy(&ran.stdout).trim().to_owned())
    }

    /// Synchronises in both directions. The device and the server must then have just these messages.
    fn sync(&self, home: &Home, subjects: &str) -> Result<()> {
        imap(home, &[])?;
        let server = server(home)?;
        let dir = self.0.display();
        let settings = format!(
            "FSync no\n\nIMAPStore home\nTunnel \"openssl s_client -quiet -no_ign_eof -nocommands -connect {server}\"\n\
             SSLType None\nAuthMechs LOGIN\nUser {USER}\nPass {PASSWORD}\nTimeout 120\n\n\
             MaildirStore device\nInbox {dir}/INBOX\n\n\
             Channel all\nFar :home:\nNear :device:\nCreate Near\nExpunge Both\nSyncState *\n"
        );

        self.run(home, &format!("echo '{settings}' > mbsyncrc; mbsync --config mbsyncrc all"))?;
        let here = self.run(home, "grep -rh ^Subject: INBOX")?;
        for messages in [here, imap(home, &["EXAMINE INBOX", "UID FETCH 1:* BODY.PEEK[HEADER]"])?] {
            let mut matches: Vec<_> =
                messages.lines().filter_map(|line| line.strip_prefix("Subject: ")).collect();
            matches.sort_unstable();
            ensure!(matches.join(" ") == subjects, "not {subjects}: {messages}");
        }
        Ok(())
    }

    fn file_of(&self, home: &Home, subject: &str) -> Result<String> {
        self.run(home, &format!("grep -rlx 'Subject: {subject}' INBOX"))
    }

    fn delete(&self, home: &Home, subject: &str) -> Result<()> {
        Ok(std::fs::remove_file(self.0.join(self.file_of(home, subject)?))?)
    }

    /// Waits for a new UIDVALIDITY. mbsync stops at it, and has all messages once a person has let it start over.
    fn start_over(&self, home: &Home, validity_was: u64, subjects: &str) -> Result<()> {
        until(WAIT_TIMEOUT, "a higher UIDVALIDITY, and the keyword that has no letter", || {
            let is_new = numbers(home).is_ok_and(|(validity, _)| validity > validity_was);
            let matches = imap(home, &["EXAMINE INBOX", "SEARCH KEYWORD k30"]);
            Ok((is_new && matches.is_ok_and(|matches| matches.contains("* SEARCH "))).then_some(()))
        })?;

        let refusal = self.sync(home, subjects).err().context("mbsync has noticed nothing")?;
        ensure!(refusal.to_string().contains("UIDVALIDITY"), "{refusal}");
        self.run(home, "rm -r INBOX")?;
        self.sync(home, subjects)
    }
}

/// Returns the words of the recovery kit.
fn back_up(home: &Home, device: &Device) -> Result<String> {
    deliver(home, "deleted", "")?;
    deliver(home, "kept", &(1..=30).map(|n| format!("k{n}")).collect::<Vec<_>>().join(" "))?;
    device.sync(home, "deleted kept")?;

    let words = home.run_here(&["kit", "print", "-o", "words"])?;
    output_of(home, &["backup", "run"])?;
    wait_for_backup(home, "salon", "mail")?;
    wait_for_backup(home, "salon", "home-itself")?;
    Ok(words)
}

/// Python's own reader of Maildirs opens an export.
fn export(home: &Home, device: &Device) -> Result<()> {
    let folder = home.lab.radiator("salon")?.dir().join("export").display().to_string();
    let output = output_of(home, &["export", "mail", &folder])?;
    ensure!(output.contains("lacks its later writes") && output.contains("ACCOUNT/Maildir"), "{output}");

    let read = r#"import mailbox, sys; print(*sorted(m["Subject"] for m in mailbox.Maildir(sys.argv[1])))"#;
    let account = USER.split('@').next().unwrap_or(USER);
    let subjects =
        device.run(home, &format!("python3 -c '{read}' '{folder}/data/mail/boxes/{account}/Maildir'"))?;
    ensure!(subjects == "deleted kept", "{subjects}");
    Ok(())
}

fn restore(home: &Home, device: &Device) -> Result<()> {
    let kept = device.file_of(home, "kept")?;
    device.delete(home, "deleted")?;
    deliver(home, "old", "")?;
    device.sync(home, "kept old")?;
    let before = numbers(home)?;

    let output = output_of(home, &["restore", "mail", "--yes"])?;
    ensure!(output.contains("will drop the mail") && output.contains("`--path mail/boxes`"), "{output}");
    deliver(home, "new", "")?;
    device.delete(home, "old")?;
    // If mail arrives before the inbox is opened, Dovecot's first SELECT finds only that mail, and the next one
    // finds the restored mail.
    imap(home, &["SELECT INBOX"])?;
    device.sync(home, "deleted kept new")?;

    let output = output_of(home, &["restore", "mail", "--yes", "--undo"])?;
    ensure!(output.contains("will drop the mail"), "{output}");
    device.sync(home, "kept old")?;
    output_of(home, &["restore", "mail", "--yes", "--keep"])?;

    let output = output_of(home, &["restore", "mail", "--path", "mail/boxes"])?;
    ensure!(!output.contains("will drop"), "{output}");
    device.sync(home, "deleted kept old")?;

    let now = numbers(home)?;
    ensure!(now.0 == before.0 && now.1 > before.1, "{before:?}, then {now:?}");
    ensure!(device.file_of(home, "kept")? == kept, "it was downloaded again");
    Ok(())
}

/// Nobody can tell whether the member that is gone had later writes.
fn rescue(home: &Home, device: &Device) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let (validity, _) = numbers(home)?;
    home.join("neuf", &[])?;
    salon.unit("run", |unit| unit.down())??;

    let output = output_of(home, &["rescue", "--others-are-unplugged"])?;
    ensure!(output.contains("will download all mail again"), "{output}");
    salon.unit("run", |unit| unit.up())?;
    device.start_over(home, validity, "deleted kept old")?;

    let before = numbers(home)?;
    home.run_here(&["service", "stop", "mail"])?;
    home.wait(120, "mail to stop", |status| status.runs_on("mail").is_none())?;
    home.run_here(&["service", "start", "mail"])?;
    home.wait(120, "mail to run", |status| status.runs_on("mail").is_some())?;
    ensure!(numbers(home)? == before, "the next start is an ordinary one");
    Ok(())
}

fn recover(home: &mut Home, device: &Device, words: &str) -> Result<()> {
    device.delete(home, "deleted")?;
    device.sync(home, "kept old")?;

    let (validity, _) = numbers(home)?;
    home.lab.radiator("salon")?.power_off()?;
    home.switch_to("neuf");
    let neuf = home.lab.radiator("neuf")?;
    neuf.run("sh", &["-ec", r#"find "${THERMIDOR_DATA:?}" -mindepth 1 -delete"#])?;

    let paper = neuf.dir().join("paper").display().to_string();
    std::fs::write(&paper, words)?;
    let friend = home.lab.radiator("chalet")?.address().to_string();
    let listen = home.listener("neuf")?;
    let place = ["--friend", &friend, "--radiator", "salon", "--listen", &listen];
    let output = output_of(
        home,
        &[&["recover", "--yes", "--kit", &paper, "--others-are-unplugged"], &place[..]].concat(),
    )?;
    ensure!(output.contains("newer than the last backup") && output.contains("To keep it"), "{output}");

    home.start_units("neuf", true)?;
    deliver(home, "new", "")?;
    device.start_over(home, validity, "deleted kept new")
}
