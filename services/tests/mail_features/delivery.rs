//! Each mailbox gets a message once, also if the server is killed while it delivers.

use crate::engine::mail_fixture::{Sender, household, log, messages_on_disk, paper, serve};
use crate::engine::{TestEngine, name};
use crate::people::{shell, until};
use std::net::SocketAddr;

/// Paul gets a message that begins like Marie's, queue id included. It proves nothing about his own.
const LOOKALIKE: &str = "cd /srv/mail/boxes && install -d -o vmail -g vmail paul paul/Maildir paul/Maildir/{new,cur,tmp} \
    && sed 's/marie@/paul@/; $d' marie/Maildir/new/* > paul/Maildir/new/$EPOCHSECONDS.M1P1.mail \
    && chown vmail paul/Maildir/new/*";

#[tokio::test]
async fn after_a_kill_only_those_get_a_message_who_do_not_have_it() {
    let Some(stage) = TestEngine::set("after_a_kill_only_those_get_a_message").await else { return };
    let config = household(&paper());
    let ip = serve(&stage, &config).await;
    let has = |account: &str| messages_on_disk(&stage.folder("volume"), account);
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
    stage.engine.kill(&name("mail")).await.unwrap();
    stage.engine.remove(&name("mail")).await.unwrap();

    serve(&stage, &config).await;
    until(&stage, "the queue is empty", async || {
        shell(&stage, "postqueue -f; postqueue -j").await.is_empty()
    })
    .await;
    let said = log(&stage).await;
    assert_eq!((has("marie"), has("paul")), (1, 2), "{said}");
    assert!(said.contains("is in the mailbox of marie already"), "{said}");
}
