//! Real Postfix, from the image of the mail recipe, with its queue and mailboxes on one side: how many messages per
//! second it accepts.

use super::load::wait_until;
use anyhow::{Context, Result, ensure};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use thermidor_lab::client::load::Load;
use thermidor_lab::client::smtp::Smtp;
use thermidor_lab::client::{Stop, load};
use thermidor_services::recipe::mail::mail_image;

const SENDERS: u64 = 8;
/// How long messages are sent.
const TIME_S: u64 = 4;
/// How long Postfix may take to greet.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const CONTAINER: &str = "bench-postfix";
const TO: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 25);

/// The recipe's Postfix without a home: eight mailboxes, to which Postfix delivers directly.
const SCRIPT: &str = r#"set -e
mkdir -p /run/thermidor/current
install -d -m 0700 -o postfix -g root /run/postfix
users=
for n in 0 1 2 3 4 5 6 7; do users="$users { u$n@bench.example = u$n/ }"; done
# Each parameter stands once: every process warns of a second one, postlogd too, and waits for room in the socket
# that it alone reads.
mkdir /run/edited
cp /usr/share/thermidor/main.cf /run/edited/
postconf -c /run/edited -e \
  'myhostname = mail.bench.example' \
  'mydomain = bench.example' \
  'inet_interfaces = 127.0.0.1' \
  'virtual_mailbox_domains = bench.example' \
  "virtual_mailbox_maps = inline:{$users }" \
  'virtual_mailbox_base = /srv/mail/boxes' \
  'virtual_uid_maps = static:5000' \
  'virtual_gid_maps = static:5000' \
  'virtual_alias_maps =' \
  'virtual_transport = virtual' \
  'smtpd_recipient_restrictions =' \
  'smtpd_tls_security_level = none' \
  'smtpd_tls_chain_files ='
cp /run/edited/main.cf /run/thermidor/current/
{
  echo 'smtp inet n - n - - smtpd'
  grep '^[a-z]' /usr/share/thermidor/master.cf | grep -Ev ' (inet|pass) '
  echo 'virtual unix - n n - - virtual'
} >/etc/postfix/master.cf
# The recipe's queue manager waits for Dovecot.
install -D /dev/null /run/dovecot/master.pid
# Postfix waits until a file is a second old.
touch -d '10 seconds ago' /etc/postfix/main.cf /etc/postfix/master.cf
install -d -m 0755 /srv/mail/queue /srv/mail/queue/pid
install -d -m 0700 -o vmail -g vmail /srv/mail/boxes
cd /srv/mail/queue
install -d -m 0700 -o postfix -g root active bounce corrupt defer deferred flush hold incoming private saved trace
install -d -m 2710 -o postfix -g postdrop public
install -d -m 1730 -o postfix -g postdrop maildrop
cd /
trap 'kill $child; wait $child; exit 0' TERM
/usr/lib/postfix/sbin/master -s -c /etc/postfix &
child=$!
wait $child
"#;

fn docker(args: &[&str]) -> Result<String> {
    let output = Command::new("docker").args(args).output().context("start docker")?;
    let error = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    ensure!(output.status.success(), "`docker {}`: {error}", args[0]);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The container; removed when this is dropped.
struct Container;

impl Drop for Container {
    fn drop(&mut self) {
        if let Err(e) = docker(&["rm", "--force", CONTAINER]) {
            eprintln!("left to the lab's end: {e:#}");
        }
    }
}

/// The last lines of the container's log.
fn log_tail() -> Result<String> {
    let logs =
        Command::new("docker").args(["logs", "--tail", "20", CONTAINER]).output().context("start docker")?;
    Ok([logs.stdout, logs.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat())
}

/// Returns how many messages Postfix accepts per second, with its files in `dir`. No accepted message may be missing
/// afterwards.
pub fn accepted_per_second(dir: &Path) -> Result<f64> {
    let dir = dir.join("postfix");
    std::fs::create_dir(&dir).with_context(|| format!("make {}", dir.display()))?;
    let mount = format!("{}:/srv/mail", dir.display());
    let image = mail_image().reference();
    let container = Container;
    docker(&[
        "run",
        "--detach",
        "--name",
        CONTAINER,
        "--network=host",
        "--volume",
        &mount,
        "--entrypoint",
        "bash",
        &image,
        "-c",
        SCRIPT,
    ])?;

    let boxes: Vec<String> = (0..SENDERS).map(|n| format!("u{n}@bench.example")).collect();
    // The port opens long before Postfix can greet, since its first processes wait for earlier writes.
    let greets =
        wait_until(START_TIMEOUT, || Smtp::open(TO, "sender@elsewhere.example", &boxes[..1]).is_ok());
    ensure!(greets, "Postfix does not greet: {}", log_tail()?);

    let next = std::sync::atomic::AtomicUsize::new(0);
    let load = Load { count: None, prefix: "bench".into(), parallel: SENDERS, pause_ms: 0, limit_s: TIME_S };
    let delivered = load::run(&load, &Stop::default(), || {
        let to = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed) % boxes.len();
        Smtp::open(TO, "sender@elsewhere.example", &boxes[to..=to])
    });
    ensure!(delivered.refused.is_empty(), "Postfix refused: {:?}", delivered.refused.first_key_value());
    ensure!(
        !delivered.acknowledged.is_empty(),
        "nothing was accepted: {:?}; {}",
        delivered.not_opened,
        log_tail()?
    );

    docker(&["stop", "--time", "10", CONTAINER])?;
    drop(container);
    let accepted = delivered.acknowledged.len();
    let stored = messages(&dir)?;
    ensure!(stored >= accepted, "{accepted} messages were accepted, {stored} are there");
    // Without deliveries Postfix slows each sender down to a message a second, on any disk.
    ensure!(std::fs::read_dir(dir.join("boxes"))?.next().is_some(), "nothing was delivered");
    std::fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    Ok(accepted as f64 / (delivered.took_ms as f64 / 1000.0))
}

/// Number of messages in mailboxes and queues.
fn messages(dir: &Path) -> Result<usize> {
    let mut folders: Vec<_> =
        ["maildrop", "incoming", "active", "deferred"].map(|queue| dir.join("queue").join(queue)).into();
    for mailbox in std::fs::read_dir(dir.join("boxes"))? {
        folders.push(mailbox?.path().join("new"));
    }

    let mut count = 0;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() { folders.push(entry.path()) } else { count += 1 }
        }
    }
    Ok(count)
}
