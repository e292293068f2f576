//! With each kind of place: mail is backed up, the power fails during the next backup, the home is lost, and a bare machine
//! gets every message back.

use anyhow::{Result, ensure};
use std::process::Stdio;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Radiator, home_images};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};
use thermidor_tests::homes::mail_with_friend::{deliver, imap};
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{
    BackupServer, LOGIN_PASSWORD, UsbDisk, add_backup, check_with_restic, expect, recover, shell, typed,
    write_words,
};
use thermidor_tests::options;

const MESSAGES: usize = 12;
const MOUNTED: &str = "/run/disk";

pub fn home_with_mail(test: &str) -> Result<Home> {
    let lab = Lab::new(
        &format!("{test}-{}", std::process::id()),
        &["salon", "nas", "neuf"],
        options(&home_images())?,
    )?;
    lab.engines_ready()?;

    let home = Home::new(lab, "salon");
    home.init("maison", "salon", &[])?;
    set_password(&home)?;
    home.apply(&format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}"))?;
    (0..MESSAGES).try_for_each(|number| deliver(&home, &format!("letter-{number}"), "\\Seen"))?;
    Ok(home)
}

fn mailbox(home: &Home) -> Result<Vec<String>> {
    let all = imap(home, &["EXAMINE INBOX", "FETCH 1:* BODY.PEEK[]"])?;
    let messages = all.split("Message-ID").skip(1).filter_map(|it| it.split(')').next());
    let mut texts: Vec<_> = messages.map(String::from).collect();
    texts.sort();
    ensure!(texts.len() == MESSAGES && texts.iter().all(|text| text.contains("Hello")), "{all}");
    Ok(texts)
}

/// Cuts salon's power once a further backup has brought some MiB to the disk of `keeper`.
fn cut_power_during_a_backup(home: &Home, keeper: &str, is_ext4_of_salon: bool) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let keeper = home.lab.radiator(keeper)?;
    shell(
        salon,
        "docker exec thermidor.maison.mail dd if=/dev/urandom of=/srv/mail/large bs=1M count=100 conv=fsync",
    )?;

    let used = format!("df -m --output=used {MOUNTED} | tail -1");
    let enough = shell(keeper, &used)?.parse::<u64>()? + 8;
    let mut backup =
        salon.thermidor_command(&["backup", "run", "mail"], 300)?.stdin(Stdio::null()).spawn()?;
    shell(keeper, &format!("until [ $({used}) -gt {enough} ]; do sleep 0.02; done"))?;

    if is_ext4_of_salon {
        salon.cut_disk(MOUNTED.as_ref())?;
    }
    salon.power_off()?;
    ensure!(!backup.wait()?.success(), "the backup has ended before the power cut");
    Ok(())
}

fn with_disk(file_system: &str) -> Result<()> {
    let mut home = home_with_mail(file_system)?;
    let disk = UsbDisk::formatted(&home, "usb", file_system)?;
    let salon = home.lab.radiator("salon")?;
    disk.plug(salon, MOUNTED)?;
    expect(add_backup(salon, &[MOUNTED], "")?, true, "mail at disk: done")?;
    expect(typed(salon, &["status", "-o", "json"], "")?, true, "backup_disks")?;

    let words = write_words(&home)?;
    let before = mailbox(&home)?;

    imap(&home, &["SELECT INBOX", "STORE 1 +FLAGS (\\Deleted)", "EXPUNGE"])?;
    expect(typed(salon, &["backup", "run", "mail"], "")?, true, "done")?;
    expect(
        typed(salon, &["restore", "mail", "marie"], "")?,
        true,
        "was missing. If you miss more, `--deleted-since 7d`",
    )?;
    expect(
        typed(salon, &["restore", "mail", "marie", "--deleted-since", "7d"], "")?,
        true,
        "1 message is back",
    )?;
    expect(typed(salon, &["backup", "run", "mail"], "")?, true, "done")?;

    cut_power_during_a_backup(&home, "salon", file_system == "ext4")?;
    let elsewhere = "/run/My Disk";
    disk.plug(home.lab.radiator("neuf")?, elsewhere)?;
    check_with_restic(home.lab.radiator("neuf")?, &words, elsewhere, &format!("{elsewhere}/thermidor/mail"))?;
    ensure!(recover(&mut home, &words, elsewhere, "")?.contains("Correct `backup_places.disk`"));
    ensure!(mailbox(&home)? == before);
    expect(typed(home.lab.radiator("neuf")?, &["backup", "run"], "")?, true, "mail at disk: done")
}

/// Switches the bucket's versioning on.
fn versions_are_noticed(salon: &Radiator, nas: &Radiator) -> Result<()> {
    let ask_to_forget = || typed(salon, &["backup", "forget", "mail", "--older-than", "1s"], "");
    expect(ask_to_forget()?, false, "deleted for good")?;

    let script = format!(
        "settings='<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
         curl -sf --noproxy '*' -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user 'marie:{LOGIN_PASSWORD}' --data \"$settings\" \
           -H \"x-amz-content-sha256: $(printf %s \"$settings\" | sha256sum | cut -c-64)\" \
           'http://127.0.0.1:8000/backups?versioning='"
    );
    shell(nas, &script)?;
    let (_, output) = ask_to_forget()?;
    ensure!(output.contains("far keeps old versions") && !output.contains("for good"), "{output}");
    expect(add_backup(salon, &["far"], "")?, true, "two lifecycle rules")
}

fn with_server(kind: BackupServer) -> Result<()> {
    let mut home = home_with_mail(&format!("{kind:?}").to_lowercase())?;
    let salon = home.lab.radiator("salon")?;
    let nas = home.lab.radiator("nas")?;
    UsbDisk::formatted(&home, "raid", "ext4")?.plug(nas, MOUNTED)?;
    let address = kind.start(nas, MOUNTED)?;

    expect(add_backup(salon, &[&address], "another password")?, false, "refuses the login")?;
    expect(add_backup(salon, &[&address, "--name", "far"], LOGIN_PASSWORD)?, true, "mail at far: done")?;
    ensure!(!home.run_here(&["home-yaml"])?.contains("ouvre"), "the password is in home.yaml");

    let words = write_words(&home)?;
    let before = mailbox(&home)?;
    expect(typed(salon, &["backup", "run", "mail"], "")?, true, "done")?;
    expect(
        typed(salon, &["backup", "check", "mail", "--drill"], "")?,
        true,
        &format!("{MESSAGES} messages"),
    )?;

    let forgotten = typed(salon, &["backup", "forget", "mail", "--older-than", "1s", "--yes"], "")?;
    match kind {
        BackupServer::Rest | BackupServer::SelfSignedRest => expect(forgotten, false, "far is append-only")?,
        BackupServer::Sftp | BackupServer::S3 => expect(forgotten, true, "mail at far: deleted")?,
    }
    if kind == BackupServer::S3 {
        versions_are_noticed(salon, nas)?;
    }

    cut_power_during_a_backup(&home, "nas", false)?;
    let repository = match kind {
        BackupServer::Sftp => format!("{MOUNTED}/thermidor/mail"),
        BackupServer::S3 => "s3:http://127.0.0.1:8000/backups/thermidor/mail".into(),
        BackupServer::Rest | BackupServer::SelfSignedRest => format!("{MOUNTED}/marie/thermidor-mail"),
    };
    check_with_restic(nas, &words, "far", &repository)?;

    let login =
        if kind == BackupServer::Sftp { shell(nas, "cat /run/marie")? } else { LOGIN_PASSWORD.into() };
    recover(&mut home, &words, &address, &login)?;
    ensure!(mailbox(&home)? == before);
    faults_of_the_server_are_reported(&home, kind)
}

/// The recovered home backs up to the server, until that fails in several ways.
fn faults_of_the_server_are_reported(home: &Home, kind: BackupServer) -> Result<()> {
    let neuf = home.lab.radiator("neuf")?;
    let nas = home.lab.radiator("nas")?;
    let back_up = || typed(neuf, &["backup", "run"], "");
    expect(back_up()?, true, "mail at far: done")?;

    // The server becomes full, hangs, and then dies.
    shell(
        nas,
        &format!("dd if=/dev/zero of={MOUNTED}/films bs=1M || dd if=/dev/zero of={MOUNTED}/more || :"),
    )?;
    expect(back_up()?, false, "full")?;

    shell(nas, "kill -STOP $(cat /run/server.pid)")?;
    if kind == BackupServer::Rest {
        expect(back_up()?, false, "has not answered for")?;
    }
    shell(nas, "kill -KILL $(cat /run/server.pid)")?;
    expect(back_up()?, false, "can't be reached")?;
    let status = await_output(home, "neuf", &["status"], "can't be backed up to far: it can't be reached")?;
    ensure!(status.matches("can't be reached").count() == 1, "{status}");
    Ok(())
}

#[test]
fn mail_comes_back_from_an_ext4_disk() {
    with_disk("ext4").unwrap();
}

#[test]
fn mail_comes_back_from_an_exfat_disk() {
    with_disk("exfat").unwrap();
}

#[test]
fn mail_comes_back_from_openssh() {
    with_server(BackupServer::Sftp).unwrap();
}

#[test]
fn mail_comes_back_from_a_bucket() {
    with_server(BackupServer::S3).unwrap();
}

#[test]
fn mail_comes_back_from_an_append_only_rest_server() {
    with_server(BackupServer::Rest).unwrap();
}

#[test]
fn mail_comes_back_from_the_folder_of_a_friends_vault() -> Result<()> {
    let mut home = home_with_mail("vault-folder")?;
    home.switch_to("nas");
    home.init("alpes", "nas", &[])?;
    let nas = home.lab.radiator("nas")?;
    let flags = ["friend", "--public", &nas.address().to_string(), "--lend", "64m", "--no-wait"];
    expect(add_backup(nas, &flags, "")?, true, "thermidor friend accept")?;
    home.wait(120, "the vault to run", |status| status.runs_on("vault").is_some())?;

    home.befriend("nas", "salon", "maison")?;
    home.wait_for_only_friend(120, "salon")?;
    expect(add_backup(nas, &["maison"], "")?, false, "`thermidor friend readdress maison HOST`")?;

    home.switch_to("salon");
    let salon = home.lab.radiator("salon")?;
    let nas = home.lab.radiator("nas")?;
    expect(add_backup(salon, &["alpes"], "")?, true, "mail at alpes: done")?;
    let words = write_words(&home)?;
    let before = mailbox(&home)?;

    salon.power_off()?;
    let copy = home.lab.dir().join("copy").display().to_string();
    let program = thermidor_tests::program("thermidor")?;
    shell(
        nas,
        &format!(
            "mkdir {copy}; {} exec -T vault -- tar -cC /srv/vault friends/maison | tar -xoC {copy}",
            program.display()
        ),
    )?;

    nas.power_off()?;
    check_with_restic(
        home.lab.radiator("neuf")?,
        &words,
        &copy,
        &format!("{copy}/friends/maison/repo/mail"),
    )?;

    recover(&mut home, &words, &copy, "")?;
    ensure!(mailbox(&home)? == before);
    Ok(())
}
