//! Test restores: a friend's backup of mail is restored into a separate folder and started there without network, and
//! IMAP shows all messages, while mail itself keeps running. A backup with which mail can't start is reported, and a
//! daemon that is killed during a test restore leaves nothing behind.

mod page;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;
use thermidor_lab::client::imap::Imap;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_lab::{ClientProcess, Lab};
use thermidor_tests::homes::friends::without_backups;
use thermidor_tests::{options, program};

const SALON: &str = "salon";
const CHALET: &str = "chalet";
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long one command may take.
const COMMAND_TIMEOUT_S: u64 = 240;
const ACCOUNTS: [(&str, &str); 2] = [("marie", "lavande-et-thym-7"), ("paul", "romarin-et-sauge-8")];

fn run(home: &Home, script: &str) -> Result<String> {
    Ok(home.lab.radiator(SALON)?.run("sh", &["-ec", script])?.trim().to_owned())
}

fn in_mail(home: &Home, script: &str) -> Result<String> {
    let radiator = home.lab.radiator(SALON)?;
    Ok(radiator.run("docker", &["exec", "thermidor.maison.mail", "sh", "-ec", script])?.trim().to_owned())
}

/// Ids of all containers with this label, including stopped ones.
fn containers(home: &Home, label: &str) -> Result<Vec<String>> {
    let listed = run(home, &format!("docker ps --all --no-trunc --quiet --filter label={label}"))?;
    Ok(listed.lines().map(str::to_owned).collect())
}

fn instance(home: &Home, service: &str) -> Result<String> {
    let mut all = containers(home, &format!("thermidor.service={service}"))?;
    ensure!(all.len() == 1, "{service} has {all:?}");
    all.pop().context("an instance")
}

/// What is left of a test restore: containers, and the contents of its folder.
fn leftovers(home: &Home) -> Result<(Vec<String>, String)> {
    let folder = run(home, "ls -A \"$THERMIDOR_DATA/backup/drill\" 2>/dev/null || :")?;
    Ok((containers(home, "thermidor.trial")?, folder))
}

fn nothing_is_left(home: &Home) -> Result<()> {
    let leftovers = leftovers(home)?;
    ensure!(
        leftovers.0.is_empty() && leftovers.1.is_empty(),
        "a restore that was tried has left {leftovers:?}"
    );
    Ok(())
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs a backup command; returns whether it succeeded, and its output.
fn run_command(home: &Home, args: &[&str]) -> Result<(bool, String)> {
    let output = home.lab.radiator(SALON)?.thermidor(args, COMMAND_TIMEOUT_S)?;
    println!("  {SALON}# thermidor {}\n{}", args.join(" "), text(&output));
    Ok((output.status.success(), text(&output)))
}

fn back_up(home: &Home, service: &str) -> Result<()> {
    let (done, output) = run_command(home, &["backup", "run", service, "--to", "alpes"])?;
    ensure!(done, "{output}");
    Ok(())
}

fn run_test_restore(home: &Home, service: &str) -> Result<(bool, String)> {
    run_command(home, &["backup", "check", service, "--from", "alpes", "--drill"])
}

/// The entry of a service in `backup ls`.
fn listed(home: &Home, service: &str) -> Result<Value> {
    let output = home.lab.radiator(SALON)?.thermidor(&["backup", "ls", "-o", "json"], 60)?;
    let list: Value = serde_json::from_slice(&output.stdout).with_context(|| text(&output))?;
    let lines = list["items"].as_array().cloned().unwrap_or_default();
    lines.into_iter().find(|line| line["subject"] == service).context("a line of `backup ls`")
}

/// The texts of all events, the oldest first.
fn events(home: &Home) -> Result<Vec<String>> {
    let output = home.lab.radiator(SALON)?.thermidor(&["events", "-o", "json"], 60)?;
    let all = String::from_utf8(output.stdout)?;
    let of = |line: &str| -> Result<String> {
        let event: Value = serde_json::from_str(line)?;
        Ok(event["text"].as_str().unwrap_or_default().to_owned())
    };
    all.lines().map(of).collect()
}

fn warns(home: &Home, expected: &str) -> Result<bool> {
    let status = home.status()?.context("a status")?;
    Ok(status.warnings.iter().any(|warning| warning.contains(expected)))
}

#[test]
fn a_restore_is_tried_with_the_service_on_it_and_leaves_nothing_whatever_happens() {
    let name = format!("drill-{}", std::process::id());
    let lab = Lab::new(&name, &[SALON, CHALET], options(&home_images()).unwrap()).unwrap();
    lab.engines_ready().unwrap();
    let mut home = Home::new(lab, SALON);
    form(&mut home).unwrap();

    let messages = deliver(&home).unwrap();
    goes_well(&home, messages).unwrap();
    cannot_start(&home).unwrap();
    shows_less(&home).unwrap();
    is_killed(&home).unwrap();
    page::backs_up_restores_and_undoes(&home).unwrap();
    page::changes_passwords(&home, ACCOUNTS[1]).unwrap();
}

fn form(home: &mut Home) -> Result<()> {
    let chalet = home.lab.radiator(CHALET)?.address();
    let maison = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\nservices:\n  mail:\n    \
                  recipe: mail\n    settings: { domain: maison.example, probe_every: 1h }\n    \
                  volumes: [ \"mail:/srv/mail\" ]\n    backup: { every: 6h, to: [alpes], drill: never }\n  notes:\n    \
                  image: debian:trixie-slim\n    command: [ sh, -c, \"echo it > /data/it; exec sleep infinity\" ]\n    \
                  volumes: [ \"notes:/data\" ]\n    stop_grace_period: 1s\n    \
                  backup: { every: 6h, to: [alpes], drill: never }\n\
                  volumes: { mail: { size: 256m }, notes: { size: 64m } }\n";
    let alpes = format!(
        "home: alpes\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{chalet}\"], lend: 128m }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 256m }} }}\n"
    );

    home.create_and_apply("maison", SALON, &without_backups(maison), "mail")?;
    home.wait(60, "the notes to run", |s| s.runs_on("notes").is_some())?;
    home.create_and_apply("alpes", CHALET, &alpes, "vault")?;
    home.befriend(CHALET, SALON, "maison")?;
    home.switch_to(SALON);
    home.wait_for_only_friend(TIMEOUT.as_secs(), SALON)?;
    home.apply(maison)
}

/// Creates two accounts and sends mail by SMTP, and by IMAP into a folder; returns the number of messages.
fn deliver(home: &Home) -> Result<u64> {
    let thermidor = program("thermidor")?.display().to_string();
    for (account, password) in ACCOUNTS {
        run(home, &format!("echo '{password}' | '{thermidor}' mail account add {account}"))?;
    }

    let salon = home.lab.radiator(SALON)?.address();
    let at_port = |port: u16| SocketAddr::from((salon, port));
    let send = |prefix: &str, count: u64, to: &[&str]| -> Result<DeliveryReport, _> {
        let smtp_address = at_port(25).to_string();
        let count = count.to_string();
        let addresses: Vec<String> = to.iter().map(|account| format!("{account}@maison.example")).collect();
        let mut args = vec!["smtp", "--to", &smtp_address, "--prefix", prefix, "--count", &count];
        args.extend(addresses.iter().flat_map(|address| ["--rcpt", address]));
        ClientProcess::start(&home.lab, &args, &[])?.report()
    };

    // Postfix knows new accounts only after a second or two, and refuses their mail until then.
    let mut tries = 0;
    until(Duration::from_secs(60), "the accounts to be known to Postfix", || {
        std::thread::sleep(Duration::from_secs(2));
        tries += 1;
        let first = send(&format!("first-{tries}"), 1, &["marie", "paul"])?;
        Ok((first.acknowledged.len() == 1).then_some(()))
    })?;

    // Dovecot creates a mailbox with its first message.
    until(Duration::from_secs(60), "the first message to be delivered", || {
        Ok(in_mail(home, "find /srv/mail/boxes/marie -path '*/new/*' | grep .").ok())
    })?;

    let more = send("more", 20, &["marie"])?;
    ensure!(more.acknowledged.len() == 20, "{more:?}");

    let (account, password) = ACCOUNTS[0];
    let kept = home.lab.as_client(|| -> Result<(), String> {
        let describe = |e| format!("{e:?}");
        let user = format!("{account}@maison.example");
        let mut imap = Imap::open(at_port(993), &user, password).map_err(describe)?;
        imap.request("CREATE \"Vieux papiers\"").map_err(describe)?;
        for n in 0..3 {
            imap.append("\"Vieux papiers\"", &BTreeSet::new(), &format!("kept-{n}")).map_err(describe)?;
        }
        Ok(())
    })?;
    kept.map_err(anyhow::Error::msg)?;

    let expected = 2 + 20 + 3;
    wait_until_delivered(home, expected)?;
    Ok(expected)
}

/// Waits until the mailboxes hold the expected number of messages and the queue is empty, and flushes the volume.
fn wait_until_delivered(home: &Home, expected: u64) -> Result<()> {
    // Postfix accepts a message before it delivers it.
    let count =
        "cd /srv/mail/boxes; find marie paul \\( -path '*/cur/*' -o -path '*/new/*' \\) -type f | wc -l";
    until(Duration::from_secs(60), "every message to lie in its mailbox", || {
        std::thread::sleep(Duration::from_millis(300));
        Ok(in_mail(home, count).is_ok_and(|n| n == expected.to_string()).then_some(()))
    })
    .with_context(|| format!("there are {:?}", in_mail(home, count)))?;

    // A delivered message may still be in the queue; a restore would then deliver it again.
    let queued =
        "find /srv/mail/queue/incoming /srv/mail/queue/active /srv/mail/queue/deferred -type f | wc -l";
    until(Duration::from_secs(60), "the queue to be empty", || {
        std::thread::sleep(Duration::from_millis(300));
        Ok(in_mail(home, queued).is_ok_and(|n| n == "0").then_some(()))
    })?;
    in_mail(home, "sync -f /srv/mail")?;
    Ok(())
}

/// IMAP shows all messages in the restored mail, while mail itself keeps running.
fn goes_well(home: &Home, messages: u64) -> Result<()> {
    let mail = instance(home, "mail")?;
    let before = epoch(home)?;
    back_up(home, "mail")?;

    let (done, output) = run_test_restore(home, "mail")?;
    ensure!(done, "{output}");
    let expected = format!("{messages} messages by IMAP, the service started in ");
    ensure!(output.contains(&expected), "{output}");
    nothing_is_left(home)?;
    ensure!(instance(home, "mail")? == mail && epoch(home)? == before, "mail itself was touched");

    let line = listed(home, "mail")?;
    let tried = &line["drill"];
    ensure!(tried["by_imap"] == messages && tried["message_files"] == messages, "{line}");
    ensure!(tried["failure"].is_null() && line["drilled_ms"].is_u64() && line["state"] == "proved", "{line}");
    ensure!(tried["started_ms"].as_u64().is_some_and(|ms| ms < 120_000), "{line}");
    ensure!(tried["text"].as_str().is_some_and(|text| text.contains(&expected)), "{line}");

    let event_texts = events(home)?;
    let is_it = |text: &&String| text.starts_with("test restore of mail from alpes passed: ");
    ensure!(event_texts.iter().find(is_it).is_some_and(|text| text.contains(&expected)), "{event_texts:?}");
    let status = home.run_here(&["status", "--wide"])?;
    ensure!(status.contains("a restore from alpes was last tried less than a minute ago"), "{status}");
    Ok(())
}

fn epoch(home: &Home) -> Result<u64> {
    Ok(home.status()?.context("a status")?.service("mail").context("mail is declared")?.epoch)
}

/// The backup contains a file where mail's queue should be. Mail itself gets its queue back before it needs it.
fn cannot_start(home: &Home) -> Result<()> {
    let mail = instance(home, "mail")?;
    in_mail(home, "cd /srv/mail; mv queue queue.away; : > queue; sync -f /srv/mail")?;
    let backed_up = back_up(home, "mail");
    in_mail(home, "cd /srv/mail; rm queue; mv queue.away queue; sync -f /srv/mail")?;
    backed_up?;

    let (done, output) = test_restore_before_other_tasks(home)?;
    ensure!(!done && output.contains("the restored mail exited with code 1"), "{output}");
    ensure!(output.contains("its last output: "), "{output}");
    nothing_is_left(home)?;
    ensure!(instance(home, "mail")? == mail, "mail itself goes on");

    let line = listed(home, "mail")?;
    let reason = line["drill"]["failure"].as_str().unwrap_or_default();
    ensure!(reason.contains("exited with code 1") && line["drill"]["failures"] == 1, "{line}");
    ensure!(line["state"] == "proved", "the backup is as good as it was: {line}");

    let event_texts = events(home)?;
    let failed = "test restore of mail from alpes failed: the restored mail exited";
    ensure!(event_texts.iter().any(|text| text.starts_with(failed)), "{event_texts:?}");
    ensure!(warns(home, "the last restore tried from alpes failed")?, "{:?}", home.status()?);
    check_next_restore_passes(home)
}

/// A backup and a check are requested while the test restore runs. Each command must report its own task.
fn test_restore_before_other_tasks(home: &Home) -> Result<(bool, String)> {
    let made_before = listed(home, "mail")?["made_ms"].clone();
    std::thread::scope(|scope| {
        let tested = scope.spawn(|| run_test_restore(home, "mail"));
        until(TIMEOUT, "the test restore to begin", || {
            Ok((tested.is_finished() || leftovers(home).is_ok_and(|(_, folder)| !folder.is_empty()))
                .then_some(()))
        })?;
        let checked = scope.spawn(|| run_command(home, &["backup", "check", "mail"]));
        back_up(home, "mail")?;
        ensure!(listed(home, "mail")?["made_ms"] != made_before, "no backup was made");
        let (done, output) = checked.join().unwrap()?;
        ensure!(done, "{output}");
        tested.join().unwrap()
    })
}

/// After a complete backup and a successful test restore there is no warning left.
fn check_next_restore_passes(home: &Home) -> Result<()> {
    back_up(home, "mail")?;
    let (done, output) = run_test_restore(home, "mail")?;
    ensure!(done, "{output}");
    ensure!(listed(home, "mail")?["drill"]["failure"].is_null(), "{output}");
    ensure!(!warns(home, "the last restore tried")?, "{:?}", home.status()?);
    Ok(())
}

/// A message is in a mailbox without an account, so IMAP shows fewer messages than there are files.
fn shows_less(home: &Home) -> Result<()> {
    let stray = "mkdir -p /srv/mail/boxes/Marie/Maildir/cur; echo lost > /srv/mail/boxes/Marie/Maildir/cur/1; sync -f /srv/mail";
    in_mail(home, stray)?;
    let backed_up = back_up(home, "mail");
    in_mail(home, "rm -r /srv/mail/boxes/Marie; sync -f /srv/mail")?;
    backed_up?;

    let (done, output) = run_test_restore(home, "mail")?;
    ensure!(!done && output.contains("Marie: 1 messages in a mailbox that no account can open"), "{output}");
    let line = listed(home, "mail")?;
    let shown = line["drill"]["by_imap"].as_u64();
    let in_files = line["drill"]["message_files"].as_u64();
    ensure!(shown.is_some() && shown < in_files, "{line}");
    nothing_is_left(home)?;
    check_next_restore_passes(home)
}

/// The daemon is killed while the restored notes run, and stays stopped during the check.
fn is_killed(home: &Home) -> Result<()> {
    let notes = instance(home, "notes")?;
    back_up(home, "notes")?;

    std::thread::scope(|scope| -> Result<()> {
        let ordered = scope.spawn(|| run_test_restore(home, "notes"));
        // A service without a health check must run for ten seconds, so there is time to find it.
        let trial = until(TIMEOUT, "the restored notes to run", || {
            std::thread::sleep(Duration::from_millis(50));
            Ok(run(home, "docker ps --no-trunc --quiet --filter label=thermidor.trial").ok())
                .map(|id| id.filter(|id| !id.is_empty()))
        })?;

        home.lab.radiator(SALON)?.unit("run", |unit| unit.down9())?;
        let about = "{{.HostConfig.NetworkMode}} {{index .Config.Labels \"thermidor.service\"}}";
        let seen = run(home, &format!("docker inspect --format '{about}' {trial}"))?;
        ensure!(seen == "none" || seen == "none <no value>", "{seen}");
        let (containers, folder) = leftovers(home)?;
        ensure!(containers == [trial] && folder == "notes-alpes", "{containers:?}, {folder:?}");
        ensure!(instance(home, "notes")? == notes, "the notes themselves go on");

        // Long enough for the waiting command to notice that the daemon does not answer.
        std::thread::sleep(Duration::from_secs(2));
        home.lab.radiator(SALON)?.unit("run", |unit| unit.up())?;
        let (done, output) = ordered.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
        ensure!(!done, "the daemon was stopped, but the command succeeded: {output}");
        Ok(())
    })?;

    until(TIMEOUT, "what was left to be removed", || {
        std::thread::sleep(Duration::from_millis(300));
        Ok(nothing_is_left(home).ok())
    })?;
    home.wait(60, "the notes to run as before", |s| s.runs_on("notes") == Some(SALON))?;
    ensure!(instance(home, "notes")? == notes, "the notes themselves were touched");

    let (done, output) = run_test_restore(home, "notes")?;
    ensure!(done && output.contains("the service started in "), "{output}");
    ensure!(listed(home, "notes")?["drill"]["message_files"].is_null(), "notes are no mail");
    nothing_is_left(home)
}
