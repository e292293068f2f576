//! Servers that nobody vouches for, and that are set up anew: a person follows what the commands and `status` say.

use super::backup_places::home_with_mail;
use anyhow::{Context, Result, ensure};
use thermidor_lab::Radiator;
use thermidor_tests::homes::mail_clients::PASSWORD;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{
    BackupServer, LOGIN_PASSWORD, UsbDisk, add_backup, certify_anew, expect, shell, typed, write_words,
};

const MOUNTED: &str = "/run/disk";

/// Shows salon's own IMAP server at port 8993, with the certificate that is in /run when a client connects.
const IMAP_FRONT: &str = r#"
import asyncio, ssl, sys

def context():
    shown = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    shown.load_cert_chain("/run/public_key", "/run/private_key")
    shown.maximum_version = ssl.TLSVersion.TLSv1_2
    return shown

async def carry(source, target):
    while piece := await source.read(65536):
        target.write(piece)
    target.close()

async def serve(reader, writer):
    await writer.start_tls(context())
    behind = await asyncio.open_connection(sys.argv[1], 993, ssl=ssl._create_unverified_context())
    await asyncio.gather(carry(reader, behind[1]), carry(behind[0], writer))

async def main():
    await (await asyncio.start_server(serve, port=8993)).serve_forever()

asyncio.run(main())
"#;

/// The fingerprint of the certificate in /run, by the command that Thermidor suggests.
fn fingerprint(machine: &Radiator) -> Result<String> {
    let printed = shell(machine, "openssl x509 -noout -fingerprint -sha256 -in /run/public_key")?;
    Ok(printed.split_once('=').context("no fingerprint")?.1.to_owned())
}

fn stop_server(nas: &Radiator) -> Result<()> {
    shell(nas, "kill $(cat /run/server.pid); while ss -Hltn sport 8000 | grep -q .; do sleep 0.1; done")
        .map(drop)
}

#[test]
fn a_new_key_or_certificate_is_accepted_by_adding_the_backup_again() -> Result<()> {
    let home = home_with_mail("trust")?;
    let salon = home.lab.radiator("salon")?;
    let nas = home.lab.radiator("nas")?;
    UsbDisk::formatted(&home, "raid", "ext4")?.plug(nas, MOUNTED)?;

    let file = salon.dir().join("home.yaml").display().to_string();
    let without_consent =
        |to: &str| typed(salon, &["add", "backup", "--file", &file, "--to", to], LOGIN_PASSWORD);
    let accept_change = |name: &str, cause: &str, shown: &str| {
        let command = format!("`thermidor add backup --to {name}`");
        expect(typed(salon, &["backup", "run", "--to", name], "")?, false, cause)?;
        await_output(&home, "salon", &["status"], &command)?;
        expect(without_consent(name)?, false, shown)?;
        expect(add_backup(salon, &[name], "")?, true, &format!("mail at {name}: done"))?;
        ensure!(!typed(salon, &["status"], "")?.1.contains(&command));
        anyhow::Ok(())
    };

    let address = BackupServer::Sftp.start(nas, MOUNTED)?;
    expect(add_backup(salon, &[&address, "--name", "box"], LOGIN_PASSWORD)?, true, "mail at box: done")?;

    let key = shell(
        nas,
        "cd /run; rm ed25519 ecdsa; for key in ed25519 ecdsa; do ssh-keygen -q -t $key -N '' -f $key; done
         kill -HUP $(cat server.pid); until ssh-keyscan -p 8000 localhost 2>&1 | grep -qF \"$(cut -d' ' -f2 ecdsa.pub)\"; do sleep 0.1; done
         ssh-keygen -lf ecdsa.pub | cut -d' ' -f2",
    )?;
    // A task that has begun before keeps its connection.
    thermidor_lab::command::until(std::time::Duration::from_secs(120), "the end of all connections", || {
        let connections = nas.run("sh", &["-c", "sleep 0.5; ss -Htn state established sport 8000"])?;
        Ok(connections.trim().is_empty().then_some(()))
    })?;

    // A service that is left out on purpose stays so.
    let left_out = "  films: { image: localhost:1/none, volumes: [ 'films:/data' ] }\n";
    let volume = "  films: { size: 64m }\n";
    let text = std::fs::read_to_string(&file)?;
    let text = text.replace("\nservices:\n", &format!("\nservices:\n{left_out}"));
    home.apply(&text.replace("\nvolumes:\n", &format!("\nvolumes:\n{volume}")))?;
    accept_change("box", "the server shows another key", &key)?;
    let text = std::fs::read_to_string(&file)?;
    ensure!(text.contains(left_out), "{text}");
    home.apply(&text.replace(left_out, "").replace(volume, ""))?;
    stop_server(nas)?;

    let address = BackupServer::SelfSignedRest.start(nas, MOUNTED)?;
    expect(without_consent(&address)?, false, &fingerprint(nas)?)?;
    expect(add_backup(salon, &[&address, "--name", "far"], LOGIN_PASSWORD)?, true, "mail at far: done")?;
    stop_server(nas)?;
    BackupServer::SelfSignedRest.start(nas, MOUNTED)?;
    accept_change("far", "the server shows another certificate", &fingerprint(nas)?)?;

    let words = write_words(&home)?;
    let listen = home.listener("neuf")?;
    salon.power_off()?;

    let recover = |more: &[&str]| {
        let basic_args = [
            "recover",
            "--yes",
            "--kit",
            &words,
            "--from",
            &address,
            "--radiator",
            "salon",
            "--listen",
            &listen,
        ];
        let args = [&basic_args[..], &["--others-are-unplugged", "--accept-older"], more].concat();
        typed(home.lab.radiator("neuf")?, &args, LOGIN_PASSWORD)
    };

    let pin = fingerprint(nas)?;
    expect(recover(&[])?, false, &format!("add `--certificate {pin}`"))?;
    expect(recover(&["--certificate", &pin])?, true, "maison")
}

#[test]
fn mail_is_imported_from_a_self_signed_server() -> Result<()> {
    let home = home_with_mail("import-trust")?;
    let salon = home.lab.radiator("salon")?;
    let nas = home.lab.radiator("nas")?;
    certify_anew(nas)?;

    let script = nas.dir().join("front.py");
    std::fs::write(&script, IMAP_FRONT)?;
    let front = format!("/usr/bin/python3 {} {} >/run/front.log 2>&1 &", script.display(), salon.address());
    shell(nas, &format!("{front}\nuntil ss -Hltn sport 8993 | grep -q .; do sleep 0.1; done"))?;

    let from = format!("{}:8993", nas.address());
    let import = |more: &[&str]| {
        typed(salon, &[&["mail", "import", "marie", "--from", &from], more].concat(), PASSWORD)
    };

    let first = fingerprint(nas)?;
    expect(import(&[])?, false, &format!("add `--certificate {first}`"))?;
    expect(import(&["--certificate", &first])?, true, "12 of 12 messages")?;
    expect(import(&["--no-wait"])?, true, "The import has begun")?;

    // The next certificate is of version 1, and is given as a root.
    let root = home.lab.dir().join("root.pem").display().to_string();
    shell(
        nas,
        &format!(
            "cd /run; openssl req -new -key private_key -subj /CN=nas | openssl x509 -req -signkey private_key -out public_key
             cp public_key {root}"
        ),
    )?;

    expect(import(&[])?, false, "is self-signed")?;
    expect(import(&["--certificate", &first])?, false, "is not the pinned one")?;
    expect(import(&["--root", &root])?, true, "following")
}
