//! What a search finds. `tests/mail/search_index.py` runs in the container, and has the cases.

use crate::engine::mail_fixture::{certs, config_folder, household, log, serve};
use crate::engine::{TestEngine, name};
use std::time::Duration;
use thermidor_services::recipe::mail::CONFIG;

const SCRIPTS: [(&str, &str); 3] = [
    ("corpus.py", include_str!("../../../../tests/mail/corpus.py")),
    ("search.py", include_str!("../../../../tests/mail/search.py")),
    ("search_index.py", include_str!("../../../../tests/mail/search_index.py")),
];

#[tokio::test]
async fn a_search_finds_exactly_the_messages_that_contain_its_text() {
    let fixture = TestEngine::set_up().await;
    serve(&fixture, &household(&certs())).await;
    for (file, text) in SCRIPTS {
        std::fs::write(config_folder(&fixture).join(file), text).unwrap();
    }

    let script = format!("{CONFIG}/search_index.py");
    let command = ["python3", script.as_str(), "marie", "sesame"].map(String::from).to_vec();
    if let Err(reason) = fixture.engine.run_tool(&name("mail"), command, Duration::from_secs(600)).await {
        panic!("{reason}\n{}", log(&fixture).await);
    }
}
