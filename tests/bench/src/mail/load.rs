//! What one round asks of a mail server.

use anyhow::{Context, Result, anyhow, ensure};
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use thermidor_lab::client::imap::Imap;
use thermidor_lab::client::smtp::Smtp;
use thermidor_tests::homes::mail_clients::{PASSWORD, USER};

const CLIENTS: usize = 4;
/// Messages that each client sends in a round.
const MESSAGES: usize = 75;
/// How often each client fetches its messages. It asks for them as one range, as mail programs do.
const READINGS: usize = 25;
/// Messages of a round that are sent alone, and timed.
const SINGLE_MESSAGES: usize = 50;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

const LINE: &str = "The boiler is warm again, and so is the room in which this mail is kept.";
/// The lines of a message, which make about 8 kB.
const LINES: usize = 110;
/// How many messages of the inbox are copied at a time into the folder that is searched.
const COPY_BATCH: usize = 250;

pub struct MailRound {
    pub delivered_per_s: f64,
    pub fetched_per_s: f64,
    /// For each single message, from connecting until IMAP counts it.
    pub deliveries_s: Vec<f64>,
}

fn to_error(error: impl Debug) -> anyhow::Error {
    anyhow!("{error:?}")
}

fn log_in(server: Ipv4Addr) -> Result<Imap> {
    Imap::open((server, 993).into(), USER, PASSWORD).map_err(to_error)
}

/// Sends a message on a connection of its own, as most mail arrives.
fn send(server: Ipv4Addr) -> Result<()> {
    let to = [USER.to_owned()];
    let mut smtp = Smtp::open((server, 25).into(), "paul@elsewhere.example", &to).map_err(to_error)?;
    let name = format!("{:x}", rand::random::<u64>());
    smtp.send(&name, &[LINE; LINES].join("\r\n")).map_err(to_error)
}

fn count(imap: &mut Imap) -> Result<usize> {
    let response = imap.request("STATUS INBOX (MESSAGES)").map_err(to_error)?;
    let number = response.iter().find_map(|line| line.split_once("(MESSAGES ")?.1.strip_suffix(')'));
    Ok(number.with_context(|| format!("no count in {response:?}"))?.parse()?)
}

fn wait_for_count(imap: &mut Imap, wanted: usize, interval_ms: u64) -> Result<()> {
    let began = Instant::now();
    while count(imap)? < wanted {
        ensure!(began.elapsed() < DELIVERY_TIMEOUT, "an accepted message was not delivered");
        std::thread::sleep(Duration::from_millis(interval_ms));
    }
    Ok(())
}

/// Calls `act` for each of the clients, all at once.
fn side_by_side<T: Send>(clients: Vec<T>, act: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    let act = &act;
    std::thread::scope(|scope| {
        let threads: Vec<_> = clients.into_iter().map(|client| scope.spawn(move || act(client))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

pub fn warm_up(server: Ipv4Addr) -> Result<()> {
    deliver_one(server, &mut log_in(server)?).map(drop)
}

fn deliver_one(server: Ipv4Addr, imap: &mut Imap) -> Result<f64> {
    let before = count(imap)?;
    let began = Instant::now();
    send(server)?;
    wait_for_count(imap, before + 1, 2)?;
    Ok(began.elapsed().as_secs_f64())
}

pub fn round(server: Ipv4Addr) -> Result<MailRound> {
    let mut imap = log_in(server)?;
    let before = count(&mut imap)?;
    let began = Instant::now();
    side_by_side(vec![server; CLIENTS], |server| (0..MESSAGES).try_for_each(|_| send(server)))?;
    wait_for_count(&mut imap, before + CLIENTS * MESSAGES, 20)?;
    let delivered_per_s = (CLIENTS * MESSAGES) as f64 / began.elapsed().as_secs_f64();

    let mut readers = Vec::new();
    for client in 0..CLIENTS {
        let mut reader = log_in(server)?;
        reader.select("INBOX").map_err(to_error)?;
        readers.push((reader, before + 1 + client * MESSAGES));
    }
    let began = Instant::now();
    side_by_side(readers, |(mut reader, first)| {
        let range = format!("{first}:{}", first + MESSAGES - 1);
        for _ in 0..READINGS {
            let response = reader.request(&format!("FETCH {range} BODY.PEEK[]")).map_err(to_error)?;
            let lines = response.iter().filter(|line| line.as_str() == LINE).count();
            ensure!(lines == MESSAGES * LINES, "the messages {range} have {lines} lines of text");
        }
        Ok(())
    })?;
    let fetched_per_s = (CLIENTS * READINGS * MESSAGES) as f64 / began.elapsed().as_secs_f64();

    let deliveries_s = (0..SINGLE_MESSAGES).map(|_| deliver_one(server, &mut imap)).collect::<Result<_>>()?;
    Ok(MailRound { delivered_per_s, fetched_per_s, deliveries_s })
}

/// Fills the folder for [`search`] with copies of what a round has delivered.
pub fn fill_for_search(server: Ipv4Addr, messages: usize) -> Result<()> {
    let mut imap = log_in(server)?;
    imap.request("CREATE Many").map_err(to_error)?;
    imap.select("INBOX").map_err(to_error)?;
    for done in (0..messages).step_by(COPY_BATCH) {
        imap.request(&format!("COPY 1:{} Many", COPY_BATCH.min(messages - done))).map_err(to_error)?;
    }
    Ok(())
}

/// Returns the seconds that it takes to find the `wanted` number of messages with this word.
pub fn search(server: Ipv4Addr, word: &str, wanted: usize) -> Result<f64> {
    let mut imap = log_in(server)?;
    imap.select("Many").map_err(to_error)?;
    let began = Instant::now();
    let response = imap.request(&format!("SEARCH RETURN (COUNT) BODY {word}")).map_err(to_error)?;
    let took_s = began.elapsed().as_secs_f64();
    let ending = format!(" COUNT {wanted}");
    ensure!(response.iter().any(|line| line.ends_with(&ending)), "not {wanted} with {word}: {response:?}");
    Ok(took_s)
}
