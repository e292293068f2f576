//! A friend's requests to a new vault. Each part of an input is a connection.

#![no_main]

use serde_json::json;
use thermidor_backup::vault::{
    BlobKind, BlobName, Caller, Challenge, Head, Signer, Statement, StatementBody, Terms, VERSION, Vault,
    VaultSettings,
};
use thermidor_fuzz::{RUNTIME, parts, seed};
use thermidor_model::mail::holding::{HoldOffer, HoldOrder, HoldRequest};
use thermidor_model::name::HomeName;

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| serve(input));

fn home(name: &str) -> HomeName {
    HomeName::new(name).unwrap()
}

fn serve(input: &[u8]) {
    let folder = tempfile::tempdir().unwrap();
    let signer = Signer::from_seed(&[1; 32]).unwrap();
    let vault = Vault::open(folder.path(), VaultSettings::new(home("alice"))).unwrap();
    let terms = Terms {
        key: Some(signer.public()),
        hold_offer: Some(HoldOffer::default()),
        keep: std::time::Duration::ZERO,
        share_percent: 100,
        ..Terms::new(1 << 20)
    };
    vault.lend(&home("bob"), terms).unwrap();
    for part in parts(input) {
        let (caller, request) = match part {
            [b'?', rest @ ..] => (Caller::Proved(home("carol")), rest),
            [b'<', rest @ ..] => (Caller::ProvedToRead(home("bob")), rest),
            _ => (Caller::Proved(home("bob")), part),
        };
        let request = completed(request, &signer).unwrap_or_else(|| request.to_vec());
        RUNTIME
            .block_on(vault.serve(tokio::io::join(std::io::Cursor::new(request), tokio::io::sink()), caller));
    }
    for (_, outcome) in vault.run_due_deletions() {
        outcome.unwrap();
    }
}

/// The request for `PATH BODY`. A friend can sign any statement, which mutations alone would never achieve.
fn completed(short: &[u8], signer: &Signer) -> Option<Vec<u8>> {
    let (path, body) = str::from_utf8(short).ok()?.strip_prefix('/')?.split_once(' ')?;
    let body = match serde_json::from_str(body).map(|statement| signer.sign(&statement).unwrap()) {
        Ok(signed) if path.ends_with("kit") => json!({ "old": signed, "new": signed }).to_string(),
        Ok(signed) => json!(signed).to_string(),
        Err(_) => body.to_owned(),
    };
    Some(format!("POST /{path} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into())
}

fn statement(endpoint: &str, number: u64, says: StatementBody) -> String {
    let (home, vault, folder) = (home("bob"), home("alice"), String::new());
    let statement =
        Statement { version: VERSION, home, vault, generation: 0, number, folder, says, scope: None };
    format!("/bob/-/{endpoint} {}", json!(statement))
}

fn seeds() {
    let kind = BlobKind::Data;
    let name = BlobName::of(b"pack");
    let ask = |line: &str, header: &str| format!("{line} HTTP/1.1\r\n{header}\r\n\r\n");
    let get = |path: &str| ask(&format!("GET /bob/{path}"), "Accept: application/vnd.x.restic.rest.v2");
    let upload = format!("/bob/data/{name} pack");
    let delete = statement("deletions", 1, StatementBody::Delete(vec![(kind, name)]));
    let head = Head { blobs: [(kind, [name].into())].into(), ..Head::default() };
    let mut question = Challenge::generate(kind, b"pack", &mut rand::rng()).question;
    question.nonce = [0; 32];
    let order = HoldOrder {
        hostname: "mail.example.org".into(),
        mailbox: "0".repeat(32),
        chunk_bytes: 1 << 20,
        domains: ["example.org".into()].into(),
        recipients: [name.to_string()].into(),
    };
    let hold = HoldRequest { order, key: format!("age1{}", "q".repeat(58)) };
    for requests in [
        vec!["/bob/config c".into(), ask("GET /bob/config", "Range: bytes=-1")],
        vec![upload.clone(), ask(&format!("<GET /bob/data/{name}"), "Range: bytes=1-2"), get("data/")],
        vec![ask("?HEAD /bob/config", "Host: a"), get("-/room")],
        vec![ask("POST /bob/config", "Transfer-Encoding: chunked") + "1\r\nc\r\n0\r\n\r\n"],
        vec![format!("/bob/locks/{name} pack"), ask(&format!("DELETE /bob/locks/{name}"), "Host: a")],
        vec!["/bob/a.spread/?create=true ".into(), format!("/bob/a.spread/data/{name} {name}")],
        vec![upload.clone(), delete.clone(), get("-/deletions"), get("-/as-of/2030-01-01T00:00:00Z/data/")],
        vec![upload.clone(), delete, upload.clone(), statement("deletions", 2, StatementBody::Cancel(1))],
        vec![statement("head", 1, StatementBody::Head(head)), get("-/head"), get("-/as-of/1/config")],
        ["generation", "kit"].map(|to| statement(to, 1, StatementBody::Mine { since: 1 })).into(),
        vec![upload.clone(), format!("/bob/-/challenge {}", json!(question))],
        vec![upload, format!("/bob/-/verify {}", json!({ "kind": kind, "name": name }))],
        vec![format!("/bob/-/mail {}", json!(hold))],
    ] {
        seed(&[vec!["/bob/?create=true ".to_owned()], requests].concat());
    }
}
