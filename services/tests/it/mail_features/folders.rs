//! Folders while `dots_in_folders` is turned on and off. `tests/mail/folders.py` is the client, and has the cases.

use crate::engine::TestEngine;
use crate::engine::mail_fixture::{HOST, certs, config_folder, household, log, serve};
use std::net::SocketAddr;
use thermidor_mail_import::files::{copy_files, survey};
use thermidor_mail_import::{MailboxAccess, OwnMailbox};
use thermidor_model::mail::imports::ImportCounts;
use thermidor_services::recipe::mail::write_config;

#[tokio::test]
async fn folders_rules_and_imports_survive_a_change_of_the_separator() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mut config = household(&certs);
    config.files.insert("managesieve".into(), String::new());
    let ip = serve(&fixture, &config).await;

    let client = fixture.folder("client").join("folders.py");
    let export = fixture.folder("export");
    std::fs::write(&client, include_str!("../../../../tests/mail/folders.py")).unwrap();
    std::fs::create_dir(export.join("Shops.sbd")).unwrap();

    let access = MailboxAccess {
        address: SocketAddr::new(ip, 993),
        server_name: HOST.into(),
        authority_pem: certs.authority_pem.clone(),
        account: "paul".into(),
        user: "paul".into(),
        password: "open it".into(),
        probe_password: "only the home knows".into(),
    };

    for (step, has_dots) in [("before", false), ("on", true), ("off", false), ("again", true)] {
        config.files.remove("dots-in-folders");
        if has_dots {
            config.files.insert("dots-in-folders".to_owned(), String::new());
        }
        write_config(&config_folder(&fixture), &config).unwrap();

        let output = std::process::Command::new("/usr/bin/python3")
            .arg(&client)
            .arg(ip.to_string())
            .args(["marie", "sesame", step])
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{step}: {stderr}\n{}", log(&fixture).await);

        let mbox = format!("From -\nSubject: {step}\n\n");
        std::fs::write(export.join(format!("Shops.sbd/{step}.de")), mbox).unwrap();
        let mut own = OwnMailbox::open(&access).await.unwrap();
        let mut counts = ImportCounts::default();
        copy_files(&survey(&export).unwrap(), &mut own, &mut counts, |_| {}).await.unwrap();

        assert_eq!(counts.copied, 1, "{step}");
        let stored = format!("boxes/paul/Maildir/.Shops.{step}{}de", if has_dots { "^2e" } else { "_" });
        assert!(fixture.folder("volume").join(&stored).is_dir(), "{stored}");
    }
}
