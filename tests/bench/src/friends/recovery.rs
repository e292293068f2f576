//! The time to recover a home with mail: the home is backed up to a friend, lost, and recovered from its words on an
//! empty machine, until IMAP shows the whole inbox.

use super::mail;
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, anyhow, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_lab::client::imap::{Imap, ImapError};
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, home_images};
use thermidor_tests::homes::friends::without_backups;
use thermidor_tests::options;

/// Messages in the inbox.
pub const MESSAGES: u64 = 5000;
/// The radiators of the home and its friend.
const SALON: &str = "salon";
const CHALET: &str = "chalet";
const USER: &str = "marie@maison.example";
const PASSWORD: &str = "lavande-et-thym-7";

/// The owner of the mail's files.
const VMAIL: u32 = 5000;

/// How long any step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

fn maison_yaml(address: &str) -> String {
    format!(
        "home: maison\naddress: {address}/24\nradiators: {{ {SALON}: {{ heats: room, power: 250 }} }}\nservices:\n  mail:\n    \
         recipe: mail\n    settings:\n      domain: maison.example\n      \
         accounts: {{ marie: {{ password: secret:mail/marie }} }}\n    volumes: [ \"mail:/srv/mail\" ]\n    \
         backup: {{ every: 12h, to: [alpes], drill: never }}\nvolumes: {{ mail: {{ size: 1g }} }}\n"
    )
}

fn alpes_yaml(address: &str) -> String {
    format!(
        "home: alpes\nradiators: {{ {CHALET}: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{address}\"], lend: 1g }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 2g }} }}\n"
    )
}

/// Recovers a lost home `runs` times, each time on another empty machine, whose engine is running and has the images.
/// Returns the seconds from `recover` to the first login that shows every message.
pub fn measure(environment: &BenchEnvironment, runs: usize) -> Result<Vec<f64>> {
    let name = format!("bench-recovery-{}", std::process::id());
    let mut home = Home::new(Lab::new(&name, &[SALON], options(&home_images())?)?, SALON);
    let words = found_and_back_up(environment, &mut home)?;
    home.lab.radiator(SALON)?.power_off()?;

    let mut times_s = Vec::new();
    for run in 1..=runs {
        let bare = format!("neuf-{run}");
        home.lab.add(&bare)?.engine_ready()?;
        let seconds = recover(&mut home, &bare, &words)?;
        environment
            .log(format!("recovery {run} of {runs}: {seconds:.1} s until {MESSAGES} messages are seen"));
        times_s.push(seconds);
        home.lab.radiator(&bare)?.power_off()?;
    }
    Ok(times_s)
}

/// Founds a home with mail and backs it up to a friend; returns the words of its recovery kit.
fn found_and_back_up(environment: &BenchEnvironment, home: &mut Home) -> Result<String> {
    home.form()?;
    home.set_secret("mail/marie", PASSWORD)?;
    let yaml = maison_yaml(&home.lab.floating().to_string());
    home.apply(&without_backups(&yaml))?;
    home.wait(STEP_TIMEOUT.as_secs(), "mail to run", |s| s.runs_on("mail").is_some())?;

    let bytes = fill(&home.lab.radiator(SALON)?.paths()?.volume("mail").join("mnt"))?;
    environment.log(format!("{MESSAGES} messages, {} MB", bytes >> 20));
    wait_for_whole_inbox(home)?;

    // A second home becomes the friend that keeps the backup.
    home.lab.add(CHALET)?.engine_ready()?;
    let alpes = alpes_yaml(&home.lab.radiator(CHALET)?.address().to_string());
    home.create_and_apply("alpes", CHALET, &alpes, "vault")?;
    home.switch_to(SALON);
    home.befriend(CHALET, SALON, "maison")?;
    home.wait_for_only_friend(60, SALON)?;
    home.apply(&yaml)?;

    let run_command = |args: &[&str]| -> Result<String> {
        let output = home.lab.radiator(SALON)?.thermidor(args, STEP_TIMEOUT.as_secs())?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`thermidor {}`: {stderr}", args.join(" "));
        Ok(String::from_utf8(output.stdout)?)
    };
    let words = run_command(&["kit", "print", "-o", "words"])?;
    run_command(&["backup", "run"])?;
    Ok(words)
}

/// Writes messages into marie's inbox as Dovecot stores them; returns their total size.
fn fill(volume: &Path) -> Result<u64> {
    let mut rng = StdRng::seed_from_u64(1789);
    let mut dir = volume.join("boxes/marie");
    let mut folders = vec![dir.clone()];
    for below in ["Maildir", "cur"] {
        dir.push(below);
        folders.push(dir.clone());
    }
    for beside in ["new", "tmp"] {
        folders.push(volume.join("boxes/marie/Maildir").join(beside));
    }
    for folder in &folders {
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        chown(folder, Some(VMAIL), Some(VMAIL))?;
    }

    let mut bytes = 0;
    for number in 0..MESSAGES {
        let text = mail::message(number, &mut rng);
        bytes += text.len() as u64;
        let path = dir.join(format!("1790000000.M{number}P1.bench:2,S"));
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        chown(&path, Some(VMAIL), Some(VMAIL))?;
    }
    rustix::fs::syncfs(std::fs::File::open(volume)?).context("make the messages durable")?;
    Ok(bytes)
}

/// Waits until a login shows the whole inbox.
fn wait_for_whole_inbox(home: &Home) -> Result<()> {
    let at = SocketAddr::from((home.lab.floating(), 993));
    let began = Instant::now();
    let all = format!("* {MESSAGES} EXISTS");
    loop {
        let is_whole = || -> Result<bool, ImapError> {
            let mut session = Imap::open(at, USER, PASSWORD)?;
            Ok(session.request("SELECT INBOX")?.iter().any(|line| line.eq_ignore_ascii_case(&all)))
        };
        let last = match home.lab.as_client(is_whole)? {
            Ok(true) => return Ok(()),
            Ok(false) => "some are missing".to_owned(),
            Err(error) => format!("{error:?}"),
        };
        if began.elapsed() > STEP_TIMEOUT {
            return Err(anyhow!("the inbox was never seen whole: {last}"));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn recover(home: &mut Home, bare: &str, words: &str) -> Result<f64> {
    let page = home.lab.radiator(bare)?.dir().join("page");
    std::fs::write(&page, words).context("the page")?;
    let page = page.display().to_string();
    let listen = home.listener(bare)?;
    let friend = home.lab.radiator(CHALET)?.address().to_string();

    let began = Instant::now();
    let args =
        ["recover", "--yes", "--kit", &page, "--friend", &friend, "--radiator", SALON, "--listen", &listen];
    home.run_on(bare, &[&args[..], &["--others-are-unplugged"]].concat())?;
    home.start_units(bare, true)?;
    home.switch_to(bare);
    wait_for_whole_inbox(home)?;
    Ok(began.elapsed().as_secs_f64())
}
