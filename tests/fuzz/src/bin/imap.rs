//! An IMAP server's response, and the names, flags and dates made of its values.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

#[path = "../../../../services/mail_import/src/folder_name.rs"]
mod folder_name;
#[path = "../../../../services/imap/src"]
mod imap {
    pub mod response;
    mod session;
    pub use session::CommandOutput;

    pub async fn read(mut input: &[u8]) -> std::io::Result<response::ImapResponse> {
        session::read_response(&mut input, std::time::Duration::MAX, &mut 10_000).await
    }
}
#[path = "../../../../services/mail_import/src/message.rs"]
mod message;

use imap::CommandOutput;
use imap::response::ImapValue;
use message::OldMessage;
use std::hint::black_box;
use thermidor_fuzz::{RUNTIME, literals, seed};
use thermidor_imap::ListedFolder;

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    for kind in ["LIST", "FETCH"] {
        let Ok(response) = RUNTIME.block_on(imap::read(input)) else { return };
        black_box((response.exists(), response.code("UIDVALIDITY")));
        if let Ok(found) = (CommandOutput { responses: vec![response], done: String::new() }).all(kind) {
            found.iter().flatten().for_each(pass_on);
        }
    }
});

/// Whatever the value is taken for, it must not end a command to the home's own server.
fn pass_on(value: &ImapValue) {
    let text = value.text();
    let folder = ListedFolder { name: text.clone(), separator: Some('.'), attributes: Vec::new() };
    let received = message::imap_date(&text);
    let bytes = text.clone().into_bytes();
    black_box((value.number("UID"), message::fingerprint(&bytes), message::left_behind("", &bytes, "")));
    let message = OldMessage { flags: vec![text], received, bytes, ..OldMessage::default() };
    for sent in [folder_name::from_listed(&folder, "INBOX."), message.arguments()] {
        assert!(sent.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{sent:?}");
    }
    value.items().iter().for_each(pass_on);
}

fn seeds() {
    for source in
        ["imap/src/response", "imap/src/folders", "mail_import/src/folder_name", "mail_import/src/message"]
    {
        for text in literals(&format!("services/{source}.rs")) {
            seed(&[format!("{text}\r\n")]);
            seed(&[format!("* 1 FETCH (UID 1 BODY[] {{{}}}\r\n{text})\r\n", text.len())]);
        }
    }
}
