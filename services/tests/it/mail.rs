//! The mail image on a real Docker: mail is delivered, only logged-in users can relay, and changes of accounts apply
//! without a restart.

use crate::engine::AsService as _;
use crate::engine::mail_fixture::{
    Sender, account, certs, config_folder, header, household, inbox, inbox_at, log, messages_on_disk, probe,
    responses, serve, start, wait_for_message,
};
use crate::engine::{TIMEOUT, TestEngine, name, script};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_model::spec::PROBE_ACCOUNT;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::ContainerSpec;
use thermidor_services::probe::{Probe, mailboxes};
use thermidor_services::recipe::mail::{MailConfig, write_config};

#[tokio::test]
async fn mail_sent_by_smtp_arrives_by_imap_also_with_alias_and_detail() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    for (to, user, password) in [
        ("marie@example.org", "marie", "sesame"),
        ("contact@example.org", "marie", "sesame"),
        ("postmaster@example.org", "marie", "sesame"),
        ("paul+bills@example.org", "paul@example.org", "open it"),
    ] {
        let id = format!("<{}@test>", to.replace('@', ".at."));
        let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
        let accepted = sender.deliver(to, &id).await;
        assert!(accepted.starts_with("250 2.0.0 Ok: queued as"), "{accepted}");
        let mut imap = inbox(ip, &certs, user, password).await.unwrap();
        wait_for_message(&mut imap, &id).await;
    }

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    let nobody = sender.recipient("nobody@example.org").await;
    assert!(nobody.starts_with("550 5.1.1"), "refused during the SMTP session, not bounced later: {nobody}");
}

#[tokio::test]
async fn imap_and_maildir_message_counts_agree_for_all_folder_names() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.deliver("marie@example.org", "<counted@test>").await.starts_with("250"));
    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    let number = wait_for_message(&mut imap, "<counted@test>").await;

    // The parent of the last one is a folder that cannot be opened.
    for folder in ["\"Aunt M &- co\"", "\"a (b) \\\"c\\\"\"", "Sent", "Parent.Child"] {
        match imap.run_command(&format!("CREATE {folder}")).await {
            Err(reason) if reason.to_string().contains("ALREADYEXISTS") => {}
            made => drop(made.unwrap()),
        }
        imap.run_command(&format!("UID COPY {number} {folder}")).await.unwrap();
    }

    assert_eq!(mailboxes::count(&mut imap).await, Ok(5));
    let maildir = fixture.folder("volume").join("boxes/marie/Maildir");
    assert_eq!(mailboxes::count_in_maildir(&maildir).unwrap(), 5);
    let mut empty = inbox(ip, &certs, "paul", "open it").await.unwrap();
    assert_eq!(mailboxes::count(&mut empty).await, Ok(0));
}

#[tokio::test]
async fn relaying_needs_a_password_from_every_address() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let abroad = "victim@elsewhere.example";
    let ours = [127, 0, 0, 1];
    let IpAddr::V4(own) = ip else { panic!("{ip}") };
    // The first origin is the radiator itself. The others come through the ingress: a machine of the LAN, and then
    // forged addresses of loopback and of the container itself.
    let origins: [(u16, Option<Vec<u8>>); 5] = [
        (25, None),
        (10025, Some(header([192, 168, 1, 77]))),
        (10025, Some(header(ours))),
        (10025, Some(header(own.octets()))),
        (10025, Some(b"PROXY TCP4 127.0.0.1 127.0.0.1 4711 25\r\n".to_vec())),
    ];
    for (port, header) in origins {
        let mut sender = Sender::connect(SocketAddr::new(ip, port), header.as_deref()).await.unwrap();
        let refused = sender.recipient(abroad).await;
        assert!(refused.contains("Relay access denied"), "port {port} {header:?}: {refused}");
    }

    // Submission accepts nothing before a login, and no login without TLS.
    for (port, header) in [(587, None), (10587, Some(header(ours)))] {
        let mut sender = Sender::connect(SocketAddr::new(ip, port), header.as_deref()).await.unwrap();
        let refused = sender.send("EHLO client.example").await.unwrap();
        assert!(refused.starts_with("250"), "{refused}");
        let refused = sender.send("MAIL FROM:<marie@example.org>").await.unwrap();
        assert!(refused.contains("Must issue a STARTTLS command first"), "{refused}");
        let refused = sender.send("AUTH PLAIN AG1hcmllAHNlc2FtZQ==").await.unwrap();
        assert!(refused.starts_with('5'), "{refused}");
    }

    // Another container on the same bridge is refused as a client, and its PROXY header is not even read.
    let text = format!(
        "say() {{ exec 3<>/dev/tcp/{ip}/$1; printf \"$2\" >&3; shift 2; \
           for line in \"$@\"; do read -t 20 -r answer <&3 || {{ echo \"$1 deaf\"; return; }}; \
           echo \"answer: $answer\"; printf '%s\\r\\n' \"$line\" >&3; done; \
           read -t 20 -r answer <&3; echo \"last: $answer\"; }}\n\
         say 25 '' 'HELO x' 'MAIL FROM:<a@b.example>' 'RCPT TO:<{abroad}>'\n\
         say 10025 'PROXY TCP4 127.0.0.1 127.0.0.1 4711 25\\r\\n' 'HELO x'\n\
         say 10587 'PROXY TCP4 127.0.0.1 127.0.0.1 4711 25\\r\\n' 'HELO x'\n\
         timeout 20 bash -c 'exec 3<>/dev/tcp/{ip}/10993; printf \"PROXY TCP4 127.0.0.1 127.0.0.1 4711 25\\r\\n\" >&3; \
           read -r answer <&3; echo \"imaps: $?\"'\n"
    );

    fixture.engine.prepare_service(&script("stranger", &text)).await;
    fixture.engine.start_service(&name("stranger"), 1).await.unwrap();
    fixture.until(&name("stranger"), "ended", |found| !found.running).await;

    use futures::StreamExt;
    let lines = fixture.engine.logs(&name("stranger"), false, None).await.unwrap();
    let output = lines.map(|l| l.unwrap().text).collect::<Vec<_>>().await.join("\n");
    assert!(output.contains("Relay access denied"), "{output}");
    assert_eq!(output.matches("deaf").count(), 2, "the gate closes both ports: {output}");
    assert!(output.contains("imaps: 1"), "Dovecot hangs up: {output}");
    assert_eq!(output.matches("220 ").count(), 1, "{output}\n{}", log(&fixture).await);
}

#[tokio::test]
async fn smtp_smuggling_is_refused() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut sender =
        Sender::connect(SocketAddr::new(ip, 10025), Some(&header([192, 0, 2, 66]))).await.unwrap();
    let to = "marie@example.org";
    assert!(sender.recipient(to).await.starts_with("250"));
    assert!(sender.send("DATA").await.unwrap().starts_with("354"));

    // A bare LF would end the first message if it counted as the end of a line.
    let text = format!(
        "Message-ID: <honest@test>\r\n\r\nhello\n.\r\nMAIL FROM:<admin@bank.example>\r\nRCPT TO:<{to}>\r\nDATA\r\n\
         Message-ID: <smuggled@test>\r\n\r\nyour password, please\r\n."
    );
    assert!(sender.send(&text).await.unwrap().starts_with("250"));

    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    wait_for_message(&mut imap, "<honest@test>").await;
    let mut later = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(later.deliver(to, "<later@test>").await.starts_with("250"));
    wait_for_message(&mut imap, "<later@test>").await;
    assert_eq!(imap.search("Message-ID", "<smuggled@test>").await.unwrap(), Vec::<u32>::new());
}

#[tokio::test]
async fn only_deliverable_mail_is_accepted_and_without_delivery_receipts() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.send("EHLO sender.example").await.unwrap().starts_with("250"));
    // Dovecot would refuse it, and it would be returned.
    let refused = sender.send("MAIL FROM:<anna@sender.example> SMTPUTF8").await.unwrap();
    assert!(refused.starts_with('5'), "{refused}");

    assert!(sender.send("MAIL FROM:<anna@sender.example>").await.unwrap().starts_with("250"));
    let refused = sender.send("RCPT TO:<marie@example.org> NOTIFY=SUCCESS").await.unwrap();
    assert!(refused.starts_with('5'), "{refused}");
    assert!(sender.send("RCPT TO:<marie@example.org>").await.unwrap().starts_with("250"));
    assert!(sender.send("DATA").await.unwrap().starts_with("354"));
    let text = "Message-ID: <gruss@test>\r\nSubject: Grüße\r\n\r\nGrüße\r\n.";
    assert!(sender.send(text).await.unwrap().starts_with("250"));

    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    wait_for_message(&mut imap, "<gruss@test>").await;
}

#[tokio::test]
async fn users_can_send_only_from_their_own_addresses() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    const MARIE: &str = "AG1hcmllAHNlc2FtZQ==";
    const PAUL: &str = "AHBhdWwAb3BlbiBpdA==";
    let own = ["<marie@example.org>", "<Marie+bills@example.org>", "<contact@example.org>", "<>"];
    // Printers and cameras send no angle brackets and invalid domains. And notices come from another home.
    let devices = ["scanner@home", "<scanner@home>", "<thermidor@mail.example.org>"];
    let others = ["<marie@example.org>", "<contact+x@example.org>", "<marie>", "<admin@bank.example>"];

    for (port, header) in [(465, None), (10465, Some(header([192, 0, 2, 7])))] {
        let to = SocketAddr::new(ip, port);
        for (login, senders, accepted) in
            [(MARIE, &own[..], true), (PAUL, &devices[..], true), (PAUL, &others[..], false)]
        {
            let mut sender = Sender::submit(to, header.as_deref(), &certs, login).await.unwrap();
            for from in senders {
                let mail_response = sender.send(&format!("MAIL FROM:{from}")).await.unwrap();
                assert!(mail_response.starts_with("250"), "{port} {from}: {mail_response}");
                let response = sender.send("RCPT TO:<friend@elsewhere.example>").await.unwrap();
                let expected = if accepted { "250" } else { "553 5.7.1" };
                assert!(response.starts_with(expected), "{port} {from}: {response}");
                sender.send("RSET").await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn one_address_can_have_thirty_imap_sessions() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut held = vec![];
    for number in 1..=30 {
        let session = inbox(ip, &certs, "marie", "sesame").await;
        held.push(session.unwrap_or_else(|reason| panic!("session {number}: {reason}")));
    }
}

#[tokio::test]
async fn one_host_can_use_only_half_of_the_connections() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let smtp_address = SocketAddr::new(ip, 10025);
    let greedy = header([192, 0, 2, 9]);
    let mut held = vec![];
    for _ in 0..100 {
        held.extend(Sender::connect(smtp_address, Some(&greedy)).await);
    }
    assert!(held.len() >= 20, "a mail server that has much to deliver: {}", held.len());

    let mut others = vec![];
    for host in 10..20 {
        others
            .push(Sender::connect(smtp_address, Some(&header([192, 0, 2, host]))).await.expect("a greeting"));
    }
}

#[tokio::test]
async fn the_mail_server_reads_the_clients_address_from_the_ingress() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;
    let proxied = SocketAddr::new(ip, 10025);

    // A client that comes before Postfix listens waits for it.
    let socket = fixture.folder("volume").join("queue/private/proxy-10025");
    let hidden = socket.with_extension("hidden");
    std::fs::rename(&socket, &hidden).unwrap();
    let client = header([192, 0, 2, 55]);
    let (sender, ()) = tokio::join!(Sender::connect(proxied, Some(&client)), async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        std::fs::rename(&hidden, &socket).unwrap();
    });

    let mut sender = sender.unwrap();
    assert!(sender.deliver("marie@example.org", "<proxied@test>").await.starts_with("250"));

    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    let number = wait_for_message(&mut imap, "<proxied@test>").await;
    let text = responses(&mut imap, &format!("UID FETCH {number} BODY[HEADER]")).await.join("\n");
    assert!(text.contains("[192.0.2.55]"), "{text}");
}

#[tokio::test]
async fn an_ipv6_client_sends_and_reads_mail_through_the_ingress() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;
    let client = header("2001:db8::55".parse::<IpAddr>().unwrap());
    let at = |port: u16| SocketAddr::new(ip, port);

    let mut sender = Sender::connect(at(10025), Some(&client)).await.unwrap();
    assert!(sender.deliver("marie@example.org", "<ipv6@test>").await.starts_with("250"));
    let refused = sender.recipient("friend@elsewhere.example").await;
    assert!(refused.contains("Relay access denied"), "{refused}");
    Sender::submit(at(10465), Some(&client), &certs, "AG1hcmllAHNlc2FtZQ==").await.unwrap();

    let mut imap = inbox_at(at(10993), Some(&client), &certs, "marie", "sesame").await.unwrap();
    let number = wait_for_message(&mut imap, "<ipv6@test>").await;
    let text = responses(&mut imap, &format!("UID FETCH {number} BODY[HEADER]")).await.join("\n");
    assert!(text.contains("[IPv6:2001:db8::55]"), "{text}");

    let begun = Instant::now();
    while !log(&fixture).await.contains("rip=2001:db8::55") {
        assert!(begun.elapsed() < TIMEOUT, "Dovecot never names the client: {}", log(&fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn the_mail_probe_sends_reads_and_deletes_a_message() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mail = name("mail");
    let good = Probe::Mail(Box::new(probe(ip, &certs, "marie", "sesame")));
    let result = good.run(&mail, ip, &fixture.engine).await;
    assert_eq!(result.healthy, Some(true), "{result}\n{}", log(&fixture).await);
    let legs: Vec<_> = result.legs.iter().map(|leg| leg.name).collect();
    assert_eq!(legs, ["greet", "submit", "login", "deliver", "delete"]);
    assert_eq!(messages_on_disk(&fixture.folder("volume"), "marie"), 0);

    // The home's own mailbox cannot be reached from outside, and leftovers of a broken probe are deleted too.
    let reserved = probe(ip, &certs, PROBE_ACCOUNT, "only the home knows");
    for to in [reserved.address.clone(), reserved.address.replace('@', "+x@")] {
        let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
        let refused = sender.recipient(&to).await;
        assert!(refused.starts_with("554"), "{to}: {refused}");
    }
    let new_folder = fixture.folder("volume").join("boxes").join(PROBE_ACCOUNT).join("Maildir/new");
    let own = Probe::Mail(Box::new(reserved));
    assert_eq!(own.run(&mail, ip, &fixture.engine).await.healthy, Some(true), "{}", log(&fixture).await);
    std::fs::write(new_folder.join("1.left.mail"), "Subject: left behind\n\n").unwrap();
    std::os::unix::fs::chown(new_folder.join("1.left.mail"), Some(5000), Some(5000)).unwrap();
    assert_eq!(own.run(&mail, ip, &fixture.engine).await.healthy, Some(true), "{}", log(&fixture).await);
    assert_eq!(messages_on_disk(&fixture.folder("volume"), PROBE_ACCOUNT), 0);

    let wrong = Probe::Mail(Box::new(probe(ip, &certs, "marie", "wrong")));
    let result = wrong.run(&mail, ip, &fixture.engine).await;
    assert_eq!(result.healthy, Some(false));
    assert!(result.problem.starts_with("submission: ") && !result.problem.contains("wrong"), "{result}");

    let stranger = Probe::Mail(Box::new(probe(ip, &crate::engine::mail_fixture::certs(), "marie", "sesame")));
    let result = stranger.run(&mail, ip, &fixture.engine).await;
    assert!(result.problem.contains("certificate"), "another authority: {result}");

    let greeting = Probe::Greeting { port: 25, prefix: "220 ".into(), timeout: TIMEOUT };
    assert_eq!(greeting.run(&mail, ip, &fixture.engine).await.healthy, Some(true));
}

/// Whether this many configurations were loaded since the start.
async fn has_loaded_configs(fixture: &TestEngine, times: usize) -> bool {
    log(fixture).await.matches("took configuration").count() >= times
}

#[tokio::test]
async fn locks_of_a_killed_instance_do_not_block_the_next() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.deliver("marie@example.org", "<before@locks>").await.starts_with("250"));
    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    wait_for_message(&mut imap, "<before@locks>").await;
    fixture.engine.kill(&name("mail")).await.unwrap();

    // The locks look as Dovecot writes them. They name process 1 of this host, which exists again after the restart.
    let maildir = fixture.folder("volume").join("boxes/marie/Maildir");
    let locks = ["dovecot-uidlist.lock", "dovecot.index.log.lock", "dovecot.list.index.log.newlock"];
    let held = locks.map(|lock| maildir.join(lock));
    for lock in &held {
        std::fs::write(lock, "1:mail").unwrap();
        std::os::unix::fs::chown(lock, Some(5000), Some(5000)).unwrap();
    }
    let message = maildir.join("cur/of-somebody.lock");
    std::fs::write(&message, "Subject: no lock\n\nhello\n").unwrap();

    let ip = start(&fixture, 2).await;
    assert!(
        held.iter().all(|lock| !lock.exists()),
        "taken away before anybody waits: {}",
        log(&fixture).await
    );

    let begun = Instant::now();
    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.deliver("marie@example.org", "<after@locks>").await.starts_with("250"));
    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    wait_for_message(&mut imap, "<after@locks>").await;
    println!("mail was there {} ms after the start", begun.elapsed().as_millis());
    assert!(message.exists(), "a message is kept, whatever its name");
    assert!(!log(&fixture).await.contains("dotlock"), "nobody waited: {}", log(&fixture).await);
}

#[tokio::test]
async fn changed_mail_accounts_apply_without_a_restart() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mut before = household(&certs);
    before.accounts.insert("anne".into(), account("the same", &[]));
    let ip = serve(&fixture, &before).await;

    let mut session = inbox(ip, &certs, "anne", "the same").await.unwrap();
    let mut stolen = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    let mut gone = inbox(ip, &certs, "paul", "open it").await.unwrap();
    let running = fixture.engine.find_service(&name("mail")).await.unwrap().unwrap();

    // Marie's password and alias change, Lea gets an account, and Paul loses his.
    let mut after = before.clone();
    after.accounts.insert("marie".into(), account("changed", &["info"]));
    after.accounts.insert("lea".into(), account("new", &[]));
    after.accounts.remove("paul");
    write_config(&config_folder(&fixture), &after).unwrap();

    let begun = Instant::now();
    // A thief logs in again and again, until he is refused.
    while let Ok(session) = inbox(ip, &certs, "marie", "sesame").await {
        assert!(begun.elapsed() < TIMEOUT, "the old password stays: {}", log(&fixture).await);
        stolen = session;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    while inbox(ip, &certs, "marie", "changed").await.is_err() {
        assert!(begun.elapsed() < TIMEOUT, "the new password is never taken: {}", log(&fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let refused = inbox(ip, &certs, "marie", "sesame").await.err().unwrap();
    assert!(refused.contains("IMAP says `NO "), "{refused}");
    assert!(inbox(ip, &certs, "paul", "open it").await.is_err());
    inbox(ip, &certs, "lea", "new").await.unwrap();

    // The sessions of the old password and of the removed account end.
    while gone.run_command("NOOP").await.is_ok() || stolen.run_command("NOOP").await.is_ok() {
        assert!(
            begun.elapsed() < TIMEOUT,
            "who has lost account or password stays logged in: {}",
            log(&fixture).await
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let to = async |address: &'static str| {
        let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
        sender.recipient(address).await
    };
    while !to("info@example.org").await.starts_with("250") {
        assert!(begun.elapsed() < TIMEOUT, "the new alias is never taken");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(to("paul@example.org").await.starts_with("550"));
    assert!(to("contact@example.org").await.starts_with("550"));

    let now = fixture.engine.find_service(&name("mail")).await.unwrap().unwrap();
    assert_eq!((now.pid, now.started_at), (running.pid, running.started_at), "no restart");
    session.run_command("NOOP").await.expect("an open session survives");

    // A change of another setting ends no session either.
    let other = MailConfig { message_max_bytes: 2_000_000, ..after.clone() };
    write_config(&config_folder(&fixture), &other).unwrap();
    while !has_loaded_configs(&fixture, 2).await {
        assert!(begun.elapsed() < TIMEOUT, "{}", log(&fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    session.run_command("NOOP").await.expect("also when Dovecot reads its settings again");

    // An incomplete set of files changes nothing.
    let folder = config_folder(&fixture);
    std::fs::create_dir(folder.join("v-broken")).unwrap();
    std::fs::write(folder.join("v-broken/version"), "broken\n").unwrap();
    std::fs::remove_file(folder.join("current")).unwrap();
    std::os::unix::fs::symlink("v-broken", folder.join("current")).unwrap();
    while !log(&fixture).await.contains("configuration broken can't be used yet") {
        assert!(begun.elapsed() < TIMEOUT, "{}", log(&fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    inbox(ip, &certs, "lea", "new").await.unwrap();
}

/// Whether a file below a folder contains this text.
fn any_file_contains(below: &Path, needle: &str) -> bool {
    let Ok(entries) = std::fs::read_dir(below) else { return false };
    entries.flatten().map(|entry| entry.path()).any(|path| {
        if path.is_dir() {
            any_file_contains(&path, needle)
        } else {
            // A message that is delivered meanwhile changes its file name.
            std::fs::read(&path).is_ok_and(|text| String::from_utf8_lossy(&text).contains(needle))
        }
    })
}

#[tokio::test]
async fn no_password_is_written_anywhere_when_the_volume_is_full() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    write_config(&config_folder(&fixture), &household(&certs)).unwrap();

    // Postfix believes that the volume is full.
    let text = "sed 's#cat /usr/share/thermidor/main.cf#&; echo queue_minfree = 4000000000000000000#' \
                /usr/local/bin/entrypoint >/run/entrypoint && exec bash /run/entrypoint";
    let entrypoint = Some(["bash", "-c", text].map(String::from).to_vec());
    let plan = ContainerSpec { entrypoint, ..crate::engine::mail_fixture::plan(&fixture) };
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    let ip = start(&fixture, 1).await;

    let login = "AHBhdWwAb3BlbiBpdA==";
    let mut paul = Sender::submit(SocketAddr::new(ip, 465), None, &certs, login).await.unwrap();
    let refused = paul.send("MAIL FROM:<paul@example.org>").await.unwrap();
    assert!(refused.starts_with("452"), "{refused}");
    paul.send("QUIT").await.unwrap();

    for _ in 0..30 {
        assert!(
            !any_file_contains(&fixture.folder("volume"), login),
            "the postmaster is told Paul's password"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn accepted_mail_survives_a_kill_and_a_new_container() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    for n in 0..20 {
        let accepted = sender.deliver("marie@example.org", &format!("<{n}@kill>")).await;
        assert!(accepted.starts_with("250"), "{accepted}");
    }

    // A new container finds all messages in the volume.
    fixture.engine.kill(&name("mail")).await.unwrap();
    fixture.engine.remove(&name("mail")).await.unwrap();
    let rsa_file = fixture.folder("volume").join("queue/pid/rsa.pem");
    let rsa = || std::fs::read_to_string(&rsa_file).unwrap();
    let first = rsa();
    let ip = serve(&fixture, &household(&certs)).await;
    assert!(rsa() == first, "port 25 has got another RSA certificate");

    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    for n in 0..20 {
        wait_for_message(&mut imap, &format!("<{n}@kill>")).await;
    }

    // A clean stop with an open session keeps its flags.
    responses(&mut imap, "STORE 1 +FLAGS (kept)").await;
    fixture.engine.stop(&name("mail"), Duration::from_secs(30)).await.unwrap();
    let stopped = fixture.engine.find_service(&name("mail")).await.unwrap().unwrap();
    assert_eq!(stopped.exit_code, Some(0), "{}", log(&fixture).await);

    std::fs::write(&rsa_file, "torn").unwrap();
    let ip = start(&fixture, 2).await;
    assert!(rsa().contains("END CERTIFICATE"), "a damaged certificate was not replaced");
    let mut imap = inbox(ip, &certs, "marie", "sesame").await.unwrap();
    wait_for_message(&mut imap, "<19@kill>").await;
    assert!(responses(&mut imap, "FETCH 1 FLAGS").await.concat().contains("kept"));
}

#[tokio::test]
async fn the_container_ends_when_one_of_its_daemons_does_and_without_a_configuration() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mail = name("mail");
    serve(&fixture, &household(&certs)).await;

    for (epoch, daemon) in [(1, "dovecot"), (2, "master"), (3, "proxy-gate")] {
        if epoch > 1 {
            start(&fixture, epoch).await;
        }

        let found = fixture.engine.find_service(&mail).await.unwrap().unwrap();
        let group = thermidor_services::docker::cgroup_of(found.pid.unwrap()).unwrap();
        let comm = |pid: &rustix::process::Pid| {
            std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero())).unwrap_or_default()
        };
        let pid = group.processes().unwrap().into_iter().find(|pid| comm(pid).trim() == daemon).unwrap();

        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
        let ended = fixture.until(&mail, "ended", |found| !found.running).await;
        assert_eq!(ended.exit_code, Some(1), "{daemon}: {}", log(&fixture).await);
    }

    std::fs::remove_file(config_folder(&fixture).join("current")).unwrap();
    fixture.engine.start_service(&mail, 4).await.unwrap();
    let ended = fixture.until(&mail, "ended", |found| !found.running).await;
    assert_eq!(ended.exit_code, Some(78), "{}", log(&fixture).await);
    assert!(log(&fixture).await.contains("no usable configuration"));
}

#[tokio::test]
async fn a_message_over_the_limit_is_refused_and_the_limit_follows_the_configuration() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &MailConfig { message_max_bytes: 5000, ..household(&certs) }).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.send("EHLO x").await.unwrap().starts_with("250"));
    let refused = sender.send("MAIL FROM:<a@b.example> SIZE=6000").await.unwrap();
    assert!(refused.starts_with("552"), "{refused}");
}

#[tokio::test]
async fn a_renewed_certificate_is_used_for_new_sessions_without_ending_others() {
    let fixture = TestEngine::set_up().await;
    let old = certs();
    let new = certs();
    let before = household(&old);
    let ip = serve(&fixture, &before).await;

    let mut session = inbox(ip, &old, "marie", "sesame").await.unwrap();
    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();

    let renewed = MailConfig {
        certificate_pem: new.certificate_pem.clone(),
        key_pem: new.key_pem.clone(),
        ..before.clone()
    };
    write_config(&config_folder(&fixture), &renewed).unwrap();

    let begun = Instant::now();
    let round = Probe::Mail(Box::new(probe(ip, &new, "marie", "sesame")));
    // Submission and IMAP both use it, because the probe trusts only the new authority.
    while round.run(&name("mail"), ip, &fixture.engine).await.healthy != Some(true) {
        assert!(begun.elapsed() < TIMEOUT, "the new certificate is never shown: {}", log(&fixture).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    session.run_command("NOOP").await.expect("a session of the old certificate goes on");
    assert!(sender.deliver("marie@example.org", "<across@renewal>").await.starts_with("250"));
    wait_for_message(&mut session, "<across@renewal>").await;
}
