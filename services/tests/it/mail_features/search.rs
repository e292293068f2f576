//! What a search finds. `tests/mail/search.py` is the client, and has the cases.

use crate::engine::TestEngine;
use crate::engine::mail_fixture::{household, log, paper, serve};

#[tokio::test]
async fn a_search_finds_exactly_the_messages_that_contain_its_text() {
    let Some(stage) = TestEngine::set("a_search_finds_exactly").await else { return };
    let ip = serve(&stage, &household(&paper())).await;
    let folder = stage.folder("client");
    std::fs::write(folder.join("corpus.py"), include_str!("../../../../tests/mail/corpus.py")).unwrap();
    std::fs::write(folder.join("search.py"), include_str!("../../../../tests/mail/search.py")).unwrap();
    let output = std::process::Command::new("/usr/bin/python3")
        .arg(folder.join("search.py"))
        .arg(ip.to_string())
        .args(["marie", "sesame"])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{}", log(&stage).await);
}
