//! Each mailbox gets a message once, also if the server is killed while it delivers.

use super::people::{shell, until};
use crate::engine::mail_fixture::{Sender, account, certs, household, log, messages_on_disk, serve, start};
use crate::engine::{TestEngine, name};
use std::net::{IpAddr, SocketAddr};

/// Paul gets a message that begins like Marie's, queue id included. It proves nothing about his own.
const LOOKALIKE: &str = "cd /srv/mail/boxes && install -d -o vmail -g vmail paul paul/Maildir paul/Maildir/{new,cur,tmp} \
    && sed 's/marie@/paul@/; $d' marie/Maildir/new/* > paul/Maildir/new/$EPOCHSECONDS.M1P1.mail \
    && chown vmail paul/Maildir/new/*";

const ZOE_FORWARDS: &str = r#"echo 'redirect "paul@example.org";' | doveadm sieve put -u zoe -a forward"#;

/// Sieve remembers a Message-ID until the end of the second in which it has forwarded it.
const NEXT_SECOND: &str = "until ((EPOCHSECONDS > $(stat -c %Y /srv/mail/boxes/zoe/.dovecot.lda-dupes || echo 0))); do sleep 0.1; done";

async fn send_to_zoe(ip: IpAddr) {
    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.deliver("zoe@example.org", "<forwarded@test>").await.starts_with("250"));
}

#[tokio::test]
async fn after_a_kill_only_those_get_a_message_who_do_not_have_it() {
    let fixture = TestEngine::set_up().await;
    let mut config = household(&certs());
    config.accounts.insert("zoe".into(), account("forwards", &[]));
    let ip = serve(&fixture, &config).await;
    let message_count = |account: &str| messages_on_disk(&fixture.folder("volume"), account);
    shell(&fixture, ZOE_FORWARDS).await;
    shell(&fixture, include_str!("freeze-delivery")).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.recipient("contact@example.org").await.starts_with("250"));
    let text = format!("Subject: once\r\n\r\n..{}\r\nthe end\r\n.", "é".repeat(5000));
    for line in ["RCPT TO:<marie@example.org>", "RCPT TO:<paul@example.org>", "DATA", text.as_str()] {
        let response = sender.send(line).await.unwrap();
        assert!(response.starts_with(['2', '3']), "{response}");
    }
    until(&fixture, "Marie has it", async || message_count("marie") > 0).await;
    shell(&fixture, LOOKALIKE).await;

    send_to_zoe(ip).await;
    until(&fixture, "Zoe has forwarded", async || {
        let queue = shell(&fixture, "postqueue -j").await;
        queue.lines().any(|line| line.contains(r#""sender": "zoe@"#) && line.contains("delay_reason"))
    })
    .await;

    fixture.engine.kill(&name("mail")).await.unwrap();
    fixture.engine.remove(&name("mail")).await.unwrap();

    let ip = serve(&fixture, &config).await;
    until(&fixture, "the queue is empty", async || {
        shell(&fixture, "postqueue -f; postqueue -j").await.is_empty()
    })
    .await;

    let mail_log = log(&fixture).await;
    assert_eq!(
        (message_count("marie"), message_count("paul"), message_count("zoe")),
        (1, 3, 0),
        "{mail_log}"
    );
    assert!(!mail_log.contains("lmtp]: No such file"), "Postfix did not wait for Dovecot: {mail_log}");
    assert!(mail_log.contains("is in the mailbox of marie already"), "{mail_log}");

    shell(&fixture, NEXT_SECOND).await;
    send_to_zoe(ip).await;
    until(&fixture, "a known Message-ID is forwarded too", async || message_count("paul") == 4).await;
}

#[tokio::test]
async fn a_forwarded_copy_does_not_prove_that_the_inbox_has_the_message() {
    let fixture = TestEngine::set_up().await;
    let mut config = household(&certs());
    config.accounts.insert("zoe".into(), account("forwards", &[]));
    let ip = serve(&fixture, &config).await;
    let message_count = |account: &str| messages_on_disk(&fixture.folder("volume"), account);
    shell(&fixture, &ZOE_FORWARDS.replace("redirect", r#"require "copy"; redirect :copy"#)).await;
    shell(&fixture, include_str!("freeze-delivery")).await;

    send_to_zoe(ip).await;
    until(&fixture, "Zoe has forwarded and kept it", async || {
        message_count("zoe") == 1 && shell(&fixture, "postqueue -j").await.contains(r#""sender": "zoe@"#)
    })
    .await;

    // As if the power had failed just before the inbox got it.
    shell(&fixture, "rm /srv/mail/boxes/zoe/Maildir/new/*").await;
    fixture.engine.kill(&name("mail")).await.unwrap();
    fixture.engine.remove(&name("mail")).await.unwrap();

    serve(&fixture, &config).await;
    until(&fixture, "Zoe has it", async || message_count("zoe") == 1).await;
}

#[tokio::test]
async fn uids_and_keywords_are_kept_after_dovecot_was_interrupted() {
    let fixture = TestEngine::set_up().await;
    let client = fixture.folder("client").join("interrupted.py");
    let volume = fixture.folder("volume");
    std::fs::write(&client, include_str!("../../../../tests/mail/interrupted.py")).unwrap();

    let run = |ip: IpAddr, step: &str| {
        let mut python = std::process::Command::new("/usr/bin/python3");
        python.arg(&client).arg(ip.to_string()).arg(volume.join("boxes/marie/Maildir")).arg(step);
        let output = python.output().unwrap();
        assert!(output.status.success(), "{step}: {}", String::from_utf8_lossy(&output.stderr));
    };

    let ip = serve(&fixture, &household(&certs())).await;
    run(ip, "before");

    fixture.engine.kill(&name("mail")).await.unwrap();
    run(ip, "damage");
    run(start(&fixture, 2).await, "after");

    let mail_log = log(&fixture).await;
    assert!(!mail_log.contains("Broken file") && !mail_log.contains("Corrupted"), "{mail_log}");
    assert_eq!(mail_log.matches("unfinished write").count(), 4, "only what was damaged is cut: {mail_log}");
}
