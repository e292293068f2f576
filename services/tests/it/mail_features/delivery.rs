//! Each mailbox gets a message once, also if the server is killed while it delivers.

use super::people::{shell, until};
use crate::engine::mail_fixture::{Sender, account, household, log, messages_on_disk, paper, serve, start};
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
    let stage = TestEngine::set().await;
    let mut config = household(&paper());
    config.accounts.insert("zoe".into(), account("forwards", &[]));
    let ip = serve(&stage, &config).await;
    let has = |account: &str| messages_on_disk(&stage.folder("volume"), account);
    shell(&stage, ZOE_FORWARDS).await;
    shell(&stage, include_str!("freeze-delivery")).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.recipient("contact@example.org").await.starts_with("250"));
    let text = format!("Subject: once\r\n\r\n..{}\r\nthe end\r\n.", "é".repeat(5000));
    for line in ["RCPT TO:<marie@example.org>", "RCPT TO:<paul@example.org>", "DATA", text.as_str()] {
        let answer = sender.send(line).await.unwrap();
        assert!(answer.starts_with(['2', '3']), "{answer}");
    }
    until(&stage, "Marie has it", async || has("marie") > 0).await;
    shell(&stage, LOOKALIKE).await;
    send_to_zoe(ip).await;
    until(&stage, "Zoe has forwarded", async || {
        let queue = shell(&stage, "postqueue -j").await;
        queue.lines().any(|line| line.contains(r#""sender": "zoe@"#) && line.contains("delay_reason"))
    })
    .await;
    stage.engine.kill(&name("mail")).await.unwrap();
    stage.engine.remove(&name("mail")).await.unwrap();

    let ip = serve(&stage, &config).await;
    until(&stage, "the queue is empty", async || {
        shell(&stage, "postqueue -f; postqueue -j").await.is_empty()
    })
    .await;
    let said = log(&stage).await;
    assert_eq!((has("marie"), has("paul"), has("zoe")), (1, 3, 0), "{said}");
    assert!(!said.contains("lmtp]: No such file"), "Postfix did not wait for Dovecot: {said}");
    assert!(said.contains("is in the mailbox of marie already"), "{said}");

    shell(&stage, NEXT_SECOND).await;
    send_to_zoe(ip).await;
    until(&stage, "a known Message-ID is forwarded too", async || has("paul") == 4).await;
}

#[tokio::test]
async fn a_forwarded_copy_does_not_prove_that_the_inbox_has_the_message() {
    let stage = TestEngine::set().await;
    let mut config = household(&paper());
    config.accounts.insert("zoe".into(), account("forwards", &[]));
    let ip = serve(&stage, &config).await;
    let has = |account: &str| messages_on_disk(&stage.folder("volume"), account);
    shell(&stage, &ZOE_FORWARDS.replace("redirect", r#"require "copy"; redirect :copy"#)).await;
    shell(&stage, include_str!("freeze-delivery")).await;
    send_to_zoe(ip).await;
    until(&stage, "Zoe has forwarded and kept it", async || {
        has("zoe") == 1 && shell(&stage, "postqueue -j").await.contains(r#""sender": "zoe@"#)
    })
    .await;
    // As if the power had failed just before the inbox got it.
    shell(&stage, "rm /srv/mail/boxes/zoe/Maildir/new/*").await;
    stage.engine.kill(&name("mail")).await.unwrap();
    stage.engine.remove(&name("mail")).await.unwrap();

    serve(&stage, &config).await;
    until(&stage, "Zoe has it", async || has("zoe") == 1).await;
}

#[tokio::test]
async fn uids_and_keywords_are_kept_after_dovecot_was_interrupted() {
    let stage = TestEngine::set().await;
    let client = stage.folder("client").join("interrupted.py");
    let volume = stage.folder("volume");
    std::fs::write(&client, include_str!("../../../../tests/mail/interrupted.py")).unwrap();
    let run = |ip: IpAddr, step: &str| {
        let mut python = std::process::Command::new("/usr/bin/python3");
        python.arg(&client).arg(ip.to_string()).arg(volume.join("boxes/marie/Maildir")).arg(step);
        let output = python.output().unwrap();
        assert!(output.status.success(), "{step}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let ip = serve(&stage, &household(&paper())).await;
    run(ip, "before");
    stage.engine.kill(&name("mail")).await.unwrap();
    run(ip, "damage");
    run(start(&stage, 2).await, "after");
    let said = log(&stage).await;
    assert!(!said.contains("Broken file") && !said.contains("Corrupted"), "{said}");
    assert_eq!(said.matches("unfinished write").count(), 4, "only what was damaged is cut: {said}");
}
