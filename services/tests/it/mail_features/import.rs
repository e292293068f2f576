//! Imports from a second mail server, from a server that behaves like Gmail, and from files.

use crate::engine::TestEngine;
use crate::engine::mail_fixture::{HOST, TestCertificate, certs, household, inbox, responses, serve};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use thermidor_imap::{ImapSession, client_config};
use thermidor_mail_import::files::{copy_files, survey};
use thermidor_mail_import::{ImapCopy, ImportError, MailboxAccess, OwnMailbox};
use thermidor_model::mail::imports::{ImportCounts, ImportProgress};
use thermidor_services::probe::mailboxes::count;
use thermidor_services::recipe::mail::hash_password;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpListener;

fn access(ip: IpAddr, certs: &TestCertificate, account: &str) -> MailboxAccess {
    MailboxAccess {
        address: SocketAddr::new(ip, 993),
        server_name: HOST.into(),
        authority_pem: certs.authority_pem.clone(),
        account: account.into(),
        user: format!("{account}*thermidor-import"),
        password: "master".into(),
        probe_password: "only the home knows".into(),
    }
}

async fn import_round(
    from: SocketAddr,
    to: &MailboxAccess,
    job: u32,
    progress: &mut ImportProgress,
) -> Result<(), ImportError> {
    let tls = client_config(&to.authority_pem).unwrap();
    let mut source = ImapSession::connect(&from.ip().to_string(), from.port(), HOST, tls).await?;
    source.log_in("marie", "sesame").await?;

    if let Some(mut copy) = ImapCopy::begin(source, to, job, progress).await? {
        while copy.step(progress).await? {}
        copy.finish().await;
    }
    Ok(())
}

async fn from_files(path: &Path, to: &MailboxAccess) -> Result<ImportCounts, ImportError> {
    let mut own = OwnMailbox::open(to).await?;
    let mut counts = ImportCounts::default();
    copy_files(&survey(path).unwrap(), &mut own, &mut counts, |_| {}).await?;
    Ok(counts)
}

async fn run_commands(imap: &mut ImapSession, commands: &[&str]) -> String {
    let mut lines = Vec::new();
    for command in commands {
        lines = responses(imap, command).await;
    }
    lines.join("\n")
}

async fn put(imap: &mut ImapSession, folder_and_flags: &str, text: &str) {
    let message = format!("Message-ID: <same@example.net>\r\n\r\n{text}\r\n");
    imap.run_command(&format!("APPEND {folder_and_flags} {{{}+}}\r\n{message}", message.len()))
        .await
        .unwrap();
}

#[tokio::test]
async fn old_mail_comes_along_once() {
    let old = TestEngine::set_up().await;
    let new = TestEngine::set_up().await;
    let certs = certs();
    let mut config = household(&certs);
    let old_ip = serve(&old, &config).await;

    config.files.insert("masters".into(), format!("thermidor-import:{}\n", hash_password("master").unwrap()));
    config.files.insert("importers".into(), "host\n".into());
    config.files.insert("quotas".into(), "paul 102400\n".into());
    let ip = serve(&new, &config).await;

    from_a_server(old_ip, ip, &certs).await;
    from_gmail(ip, &certs).await;
    from_a_server_that_holds_back(ip, &certs).await;
    from_an_mbox_into_a_small_mailbox(&new.folder("export"), ip, &certs).await;
    in_groups(&new.folder("export"), old_ip, ip, &certs).await;

    // A mailbox that is lost or put back gets its mail again.
    let file = new.folder("export").join("again");
    let boxes = new.folder("volume").join("boxes");
    std::fs::write(&file, "From a@b Mon Mar  1 10:00:00 2021\nSubject: again\n\n").unwrap();
    let to = access(ip, &certs, "paul");
    assert_eq!(from_files(&file, &to).await.unwrap().copied, 1);
    std::fs::rename(boxes.join("paul"), boxes.join("paul.lost")).unwrap();
    assert_eq!(from_files(&file, &to).await.unwrap().copied, 1);
    after_an_earlier_release(&new.folder("export").join("earlier"), ip, &certs).await;
}

/// Earlier releases named a folder after its file, and missed some separators.
async fn after_an_earlier_release(folder: &Path, ip: IpAddr, certs: &TestCertificate) {
    let glued = "first\r\nFrom - \r\nSubject: second\r\n\r\nhidden";
    let mut new_server = inbox(ip, certs, "paul", "open it").await.unwrap();
    run_commands(&mut new_server, &["CREATE B&-APw-ro", "CREATE Glued"]).await;
    std::fs::create_dir_all(folder).unwrap();

    for (file, former, text) in
        [("Inbox", "INBOX", "twice"), ("B&APw-ro", "B&-APw-ro", "twice"), ("Glued", "Glued", glued)]
    {
        put(&mut new_server, former, text).await;
        let mbox = format!("From - \r\nMessage-ID: <same@example.net>\r\n\r\n{text}\r\n");
        std::fs::write(folder.join(file), mbox).unwrap();
    }

    let counts = from_files(folder, &access(ip, certs, "paul")).await.unwrap();
    assert_eq!(counts.totals().to_string(), "1 copied, 3 here before, 0 left behind");
}

async fn from_a_server(old_ip: IpAddr, ip: IpAddr, certs: &TestCertificate) {
    let from = SocketAddr::new(old_ip, 993);
    let to = access(ip, certs, "marie");
    let mut old_server = inbox(old_ip, certs, "marie", "sesame").await.unwrap();
    let mut new_server = inbox(ip, certs, "marie", "sesame").await.unwrap();

    run_commands(
        &mut old_server,
        &["CREATE \"Sent Items\"", "CREATE &AMk-t&AOk-.2020", "CREATE Empty", "CREATE Work"],
    )
    .await;
    put(&mut old_server, "INBOX (\\Flagged $Work) \"07-Feb-1994 21:52:25 -0800\"", "one").await;
    put(&mut old_server, "INBOX", "two").await;
    put(&mut old_server, "&AMk-t&AOk-.2020", "two").await;
    put(&mut old_server, "\"Sent Items\" (\\Seen)", "three").await;
    put(&mut old_server, "Work", "four").await;
    // This message looks as if it was stored just before a crash, and has been moved since.
    put(&mut new_server, "Junk", "four").await;

    let mut progress = ImportProgress::default();
    import_round(from, &to, 1, &mut progress).await.unwrap();
    assert_eq!(progress.counts.totals().to_string(), "4 copied, 1 here before, 0 left behind");
    assert_eq!((progress.total, progress.rounds), (5, 1));

    let first = run_commands(&mut new_server, &["SELECT INBOX", "FETCH 1 (FLAGS INTERNALDATE)"]).await;
    for part in ["\\Flagged", "$Work", "08-Feb-1994 05:52:25 +0000"] {
        assert!(first.contains(part), "{first}");
    }
    for (folder, messages) in [("INBOX", 2), ("Sent", 1), ("&AMk-t&AOk-.2020", 1), ("Empty", 0), ("Work", 0)]
    {
        let opened = responses(&mut new_server, &format!("EXAMINE {folder}")).await;
        assert!(opened.contains(&format!("* {messages} EXISTS")), "{folder}: {opened:?}");
    }
    assert_eq!(run_commands(&mut old_server, &["EXAMINE INBOX", "SEARCH SEEN"]).await, "* SEARCH");

    let unchanged = progress.clone();
    import_round(from, &to, 1, &mut progress).await.unwrap();
    assert_eq!(progress, unchanged);

    // The new server deletes one message and moves one. On the old server one is moved, one is new, and a folder
    // gets another UIDVALIDITY.
    let tidy = ["SELECT INBOX", "STORE 1 +FLAGS (\\Deleted)", "EXPUNGE", "MOVE 1 Trash", "DELETE Empty"];
    run_commands(&mut new_server, &tidy).await;
    run_commands(
        &mut old_server,
        &["SELECT INBOX", "MOVE 1 Drafts", "DELETE \"Sent Items\"", "CREATE \"Sent Items\""],
    )
    .await;
    put(&mut old_server, "\"Sent Items\"", "five").await;
    put(&mut old_server, "\"Sent Items\"", "three").await;

    import_round(from, &to, 1, &mut progress).await.unwrap();
    assert_eq!(progress.counts.totals().to_string(), "5 copied, 3 here before, 0 left behind");

    let mut again = ImportProgress::default();
    import_round(from, &to, 2, &mut again).await.unwrap();
    assert_eq!(again.counts.totals().to_string(), "0 copied, 6 here before, 0 left behind");
    assert_eq!(count(&mut new_server).await.unwrap(), 5);
    assert_eq!(run_commands(&mut new_server, &["LIST \"\" Empty"]).await, "");

    to.forget().await.unwrap();
    import_round(from, &to, 3, &mut ImportProgress::default()).await.unwrap();
    let drafts = run_commands(&mut new_server, &["EXAMINE Drafts", "SEARCH BODY one"]).await;
    assert_eq!(drafts, "* SEARCH 1");

    // For the first import this is like a restore of the volume, which has no record of its last step.
    put(&mut old_server, "INBOX", "six").await;
    let restored = import_round(from, &to, 1, &mut progress).await.unwrap_err();
    assert!(restored.to_string().contains("begins again"), "{restored}");
    import_round(from, &to, 1, &mut progress).await.unwrap();
    assert_eq!(progress.counts.totals().to_string(), "1 copied, 6 here before, 0 left behind");
}

/// Message 1 is in the inbox, 2 has a label, 4 is only archived, and at the text of 3 the server hangs up. The first
/// session is throttled, and a search gives two messages at most.
fn respond_like_gmail(command: &str, open: &mut Vec<u32>, is_throttled: bool) -> Option<String> {
    let uids = if command.contains("INBOX") {
        vec![1]
    } else if command.contains("Bills") {
        vec![1, 2]
    } else {
        vec![1, 2, 3, 4]
    };

    let fields_of_command: Vec<&str> = command.split(' ').collect();
    Some(match fields_of_command[..] {
        ["CAPABILITY"] => "* CAPABILITY IMAP4rev1 X-GM-EXT-1\r\n".into(),
        ["LIST", ..] => "* LIST (\\All) \"/\" \"[Gmail]/Alle\"\r\n* LIST (\\Noselect) \"/\" \"[Gmail]\"\r\n\
                         * LIST () \"/\" {5}\r\nBills\r\n* LIST () \"/\" INBOX\r\n"
            .into(),
        ["STATUS", name, ..] => {
            format!("* STATUS {name} (MESSAGES {} UIDNEXT 5 UIDVALIDITY 1)\r\n", uids.len())
        }
        ["EXAMINE", ..] => {
            *open = uids;
            format!("* {} EXISTS\r\n* OK [UIDVALIDITY 1] fine\r\n", open.len())
        }
        ["FETCH", ..] => {
            Vec::from_iter(open.iter().map(|uid| format!("* {uid} FETCH (UID {uid})\r\n"))).concat()
        }
        ["UID", "SEARCH", ..] => {
            format!("* SEARCH {}\r\n", Vec::from_iter(open.iter().take(2).map(u32::to_string)).join(" "))
        }
        ["UID", "FETCH", ..] if is_throttled => {
            "* BYE [OVERQUOTA] Account exceeded bandwidth limits\r\n".into()
        }
        ["UID", "FETCH", uid_set, ..] => {
            let mut response = String::new();
            for uid in uid_set.split(',') {
                let fields = match (command.contains("BODY.PEEK"), uid) {
                    (true, "3") => return None,
                    (true, _) => format!("BODY[] {{14}}\r\nSubject: {uid}\r\n\r\n"),
                    _ => {
                        format!("X-GM-MSGID 7{uid} X-GM-LABELS (\"\\\\Draft\" Bills) FLAGS () RFC822.SIZE 14")
                    }
                };
                response.push_str(&format!("* {uid} FETCH ({fields} UID {uid})\r\n"));
            }
            response
        }
        _ => String::new(),
    })
}

/// The habits of several providers: no `All Mail`, a folder that is cut, an inbox that is not listed and has no UIDs
/// until it is opened, a notice in place of message 2, and a lasting error at message 3.
fn respond_sparingly(command: &str, open: &mut Vec<u32>, _: bool) -> Option<String> {
    let notice = "From: Microsoft Exchange Server\r\n\
                  Subject: Retrieval using the IMAP4 protocol failed for the following message: 2\r\n\r\n";
    let body =
        |uid: u32, text: &str| format!("* {uid} FETCH (UID {uid} BODY[] {{{}}}\r\n{text})\r\n", text.len());

    let fields_of_command: Vec<&str> = command.split(' ').collect();
    Some(match fields_of_command[..] {
        ["CAPABILITY"] => "* CAPABILITY IMAP4rev1 X-GM-EXT-1\r\n".into(),
        ["LIST", ..] => "* LIST () \"/\" Big\r\n".into(),
        ["STATUS", "\"Big\"", ..] => "* STATUS Big (MESSAGES 10000 UIDNEXT 20000 UIDVALIDITY 1)\r\n".into(),
        ["STATUS", ..] => format!("* STATUS INBOX (MESSAGES 3 UIDNEXT {} UIDVALIDITY 1)\r\n", open.len() + 1),
        ["EXAMINE", "\"Big\""] => {
            open.clear();
            "* 10000 EXISTS\r\n* OK [UIDVALIDITY 1] fine\r\n".into()
        }
        ["EXAMINE", ..] => {
            *open = vec![1, 2, 3];
            "* 3 EXISTS\r\n* OK [UIDVALIDITY 1] fine\r\n".into()
        }
        ["UID", "SEARCH", ..] if !open.is_empty() => "* SEARCH 1 2 3\r\n".into(),
        ["UID", "FETCH", "1", _, "BODY.PEEK[])"] => body(1, "Subject: spared\r\n\r\n"),
        ["UID", "FETCH", "2", _, "BODY.PEEK[])"] => body(2, notice),
        ["UID", "FETCH", ..] => "NO [UNAVAILABLE] UID FETCH Server error".into(),
        _ => String::new(),
    })
}

/// A scripted server, which gets a command, the UIDs of the open folder, and whether this is the first session.
/// It returns `None` to hang up.
type Responder = fn(&str, &mut Vec<u32>, bool) -> Option<String>;

async fn provider(certs: &TestCertificate, responder: Responder) -> SocketAddr {
    let chain = vec![CertificateDer::from_pem_slice(certs.certificate_pem.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(certs.key_pem.as_bytes()).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    tokio::spawn(async move {
        let mut is_first = true;
        while let Ok((tcp, _)) = listener.accept().await {
            let mut stream = BufStream::new(tls.accept(tcp).await.unwrap());
            let mut response = "* OK ready\r\n".to_owned();
            let mut open = Vec::new();
            while stream.write_all(response.as_bytes()).await.is_ok() && stream.flush().await.is_ok() {
                let mut line = String::new();
                let _client_is_gone = stream.read_line(&mut line).await;
                let Some((tag, command)) = line.trim_end().split_once(' ') else { break };
                let Some(lines) = responder(command, &mut open, is_first) else { break };
                response = if lines.starts_with("NO ") {
                    format!("{tag} {lines}\r\n")
                } else {
                    format!("{lines}{tag} OK done\r\n")
                };
            }
            is_first = false;
        }
    });
    address
}

#[tokio::test]
async fn a_server_that_takes_only_oauth_is_sent_no_password() {
    fn response(command: &str, _: &mut Vec<u32>, _: bool) -> Option<String> {
        (command == "CAPABILITY").then(|| "* CAPABILITY IMAP4rev1 AUTH=XOAUTH2 LOGINDISABLED\r\n".into())
    }
    let certs = certs();
    let from = provider(&certs, response).await;

    let refusal =
        import_round(from, &access(from.ip(), &certs, "marie"), 1, &mut ImportProgress::default()).await;
    assert_eq!(refusal, Err(ImportError::Refused(format!("{HOST} offers no login with a password"))));
}

async fn from_gmail(ip: IpAddr, certs: &TestCertificate) {
    let from = provider(certs, respond_like_gmail).await;
    let to = access(ip, certs, "paul");
    let mut progress = ImportProgress::default();

    assert!(matches!(import_round(from, &to, 4, &mut progress).await, Err(ImportError::Later(_))));
    let mut failures = 0;
    while let Err(e) = import_round(from, &to, 4, &mut progress).await {
        failures += 1;
        assert!(matches!(e, ImportError::Broken(_)) && failures < 10, "{e}");
    }

    assert_eq!(progress.counts.totals().to_string(), "3 copied, 3 here before, 1 left behind");
    assert_eq!(
        progress.counts.named,
        ["[Gmail]/Alle, UID 3: the old server hangs up when it is asked for it"]
    );

    let mut new_server = inbox(ip, certs, "paul", "open it").await.unwrap();
    for folder in ["EXAMINE INBOX", "EXAMINE Bills", "EXAMINE Archive"] {
        assert_eq!(
            run_commands(&mut new_server, &[folder, "SEARCH KEYWORD Bills UNDRAFT"]).await,
            "* SEARCH 1"
        );
    }
}

async fn from_a_server_that_holds_back(ip: IpAddr, certs: &TestCertificate) {
    let from = provider(certs, respond_sparingly).await;
    let mut progress = ImportProgress::default();
    import_round(from, &access(ip, certs, "marie"), 5, &mut progress).await.unwrap();

    let counts = progress.counts;
    assert_eq!(counts.totals().to_string(), "1 copied, 0 here before, 4 left behind");
    let starts = [
        "the folder All Mail: Gmail hides it",
        "the folder Big: the old server shows exactly 10000",
        "INBOX, UID 2: the old server sends a notice",
        "INBOX, UID 3: ",
    ];
    assert!(counts.named.iter().zip(starts).all(|(what, start)| what.starts_with(start)), "{counts:?}");
}

async fn from_an_mbox_into_a_small_mailbox(folder: &Path, ip: IpAddr, certs: &TestCertificate) {
    let file = folder.join("Temporary.mbox");
    let to = access(ip, certs, "paul");
    let message = |subject: &str, lines: usize| {
        format!(
            "From a@b Mon Mar  1 10:00:00 2021\nSubject: {subject}\n\n{}\n",
            "123456789\0\n".repeat(lines)
        )
    };
    let mbox = [message("small", 1), message("huge", 20_000), message("large", 8000), message("more", 800)];

    std::fs::write(&file, mbox[..3].concat()).unwrap();
    let counts = from_files(&file, &to).await.unwrap();
    assert_eq!(counts.totals().to_string(), "2 copied, 0 here before, 1 left behind");
    assert!(
        counts.named[0].ends_with("line 6 (Subject: huge): it is larger than what is left of the quota"),
        "{counts:?}"
    );

    std::fs::write(&file, [0, 2, 3].map(|index| mbox[index].as_str()).concat()).unwrap();
    let full = from_files(&file, &to).await.unwrap_err();
    assert!(
        matches!(&full, ImportError::Later(reason) if reason.starts_with("the mailbox is full")),
        "{full}"
    );

    let mut new_server = inbox(ip, certs, "paul", "open it").await.unwrap();
    run_commands(&mut new_server, &["SELECT Temporary", "STORE 2 +FLAGS (\\Deleted)", "CLOSE"]).await;
    assert_eq!(
        from_files(&file, &to).await.unwrap().totals().to_string(),
        "1 copied, 2 here before, 0 left behind"
    );
}

/// Imports more messages than a group has, each text twice in a row, from a file and from a server.
async fn in_groups(folder: &Path, old_ip: IpAddr, ip: IpAddr, certs: &TestCertificate) {
    const MESSAGES: usize = 120;
    let file = folder.join("Many.mbox");
    let to = access(ip, certs, "marie");
    let text = |kind: &str, number: usize| format!("Subject: {kind} {}\r\n\r\nhello\r\n", number / 2);
    let separator = "From a@b Mon Mar  1 10:00:00 2021\r\n";
    let mut mbox = Vec::from_iter((0..MESSAGES).map(|n| format!("{separator}{}\r\n", text("filed", n))));
    mbox.insert(10, format!("{separator}\r\n"));
    std::fs::write(&file, mbox.concat()).unwrap();

    let mut new_server = inbox(ip, certs, "marie", "sesame").await.unwrap();
    // From now on Dovecot counts the folder's transactions.
    let transactions = "STATUS Many (HIGHESTMODSEQ)";
    run_commands(&mut new_server, &["CREATE Many", transactions]).await;

    let began = Instant::now();
    let counts = from_files(&file, &to).await.unwrap();
    println!("the import of {MESSAGES} messages from a file took {:.2?}", began.elapsed());
    assert_eq!(counts.totals().to_string(), "60 copied, 60 here before, 1 left behind");
    assert!(counts.named[0].ends_with("it is empty"), "{counts:?}");
    assert_eq!(
        from_files(&file, &to).await.unwrap().totals().to_string(),
        "0 copied, 120 here before, 1 left behind"
    );

    let mut old_server = inbox(old_ip, certs, "marie", "sesame").await.unwrap();
    let literal = |text: String| format!(" (\\Flagged) {{{}+}}\r\n{text}", text.len());
    let literals = Vec::from_iter((0..MESSAGES).map(|n| literal(text("served", n)))).concat();
    run_commands(&mut old_server, &["CREATE Many", &format!("APPEND Many{literals}")]).await;

    let began = Instant::now();
    let mut progress = ImportProgress::default();
    import_round(SocketAddr::new(old_ip, 993), &to, 6, &mut progress).await.unwrap();
    println!("the import of {} messages from a server took {:.2?}", progress.total, began.elapsed());
    assert_eq!((progress.counts.copied, progress.counts.dealt_with()), (60, progress.total));

    let status = run_commands(&mut new_server, &[transactions]).await;
    let counted: u32 = status.split_once("MODSEQ ").unwrap().1.split_once(')').unwrap().0.parse().unwrap();
    assert!(counted < 30, "the messages were stored one by one: {status}");
    let flagged = run_commands(&mut new_server, &["EXAMINE Many", "SEARCH RETURN (ALL) FLAGGED"]).await;
    assert!(flagged.ends_with(" ALL 61:120"), "{flagged}");
    assert_eq!(run_commands(&mut new_server, &["SEARCH SUBJECT \"served 59\""]).await, "* SEARCH 120");
}
