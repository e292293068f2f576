//! A home that runs mail and backs it up at a friend's, and a person who uses it.

use super::friends::without_backups;
use super::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, PASSWORD, USER, set_password};
use super::recovery::{MACHINES, pair_homes};
use crate::options;
use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_lab::client::imap::Imap;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, home_images};

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

pub fn yaml(radiators: &[&str]) -> String {
    let radiators: String =
        radiators.iter().map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).collect();
    format!(
        "home: maison\nradiators:\n{radiators}services:\n{MAIL_SERVICE}    \
         backup: {{ every: 6h, to: [alpes], drill: never, retry: 5s }}\nvolumes:\n{MAIL_VOLUME}"
    )
}

/// The home.yaml of the friend, whose vault runs on chalet.
pub fn alpes_yaml(home: &Home) -> Result<String> {
    let chalet = home.lab.radiator("chalet")?.address();
    Ok(format!(
        "home: alpes\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{chalet}\"], lend: 128m }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 256m }} }}\n"
    ))
}

/// Forms the home and its friend. The radiators are salon, and perhaps neuf.
pub fn form(test: &str, radiators: &[&str]) -> Result<Home> {
    let lab = Lab::new(&format!("{test}-{}", std::process::id()), &MACHINES, options(&home_images())?)?;
    lab.engines_ready()?;
    let mut home = Home::new(lab, "salon");
    let alpes = alpes_yaml(&home)?;

    home.init("maison", "salon", &[])?;
    set_password(&home)?;
    for name in &radiators[1..] {
        home.join(name, &[])?;
        home.start_units(name, true)?;
    }
    home.apply(&without_backups(&yaml(radiators)))?;

    home.create_and_apply("alpes", "chalet", &alpes, "vault")?;
    pair_homes(&mut home)?;
    home.apply(&yaml(radiators))?;
    Ok(home)
}

/// Runs a command that must succeed, and returns its standard error.
pub fn output_of(home: &Home, args: &[&str]) -> Result<String> {
    let output = home.lab.radiator(home.current_radiator())?.thermidor(args, WAIT_TIMEOUT.as_secs())?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    println!("  thermidor {}\n{stderr}", args.join(" "));
    ensure!(output.status.success(), "{stderr}");
    Ok(stderr)
}

pub fn server(home: &Home) -> Result<SocketAddr> {
    Ok((home.lab.radiator(home.current_radiator())?.address(), 993).into())
}

/// Returns the responses to these commands, once the account can log in.
pub fn imap(home: &Home, commands: &[&str]) -> Result<String> {
    let server = server(home)?;
    let mut session = until(WAIT_TIMEOUT, "a login", || {
        std::thread::sleep(Duration::from_millis(300));
        Ok(home.lab.as_client(|| Imap::open(server, USER, PASSWORD))?.ok())
    })?;

    let ask = |command: &&str| session.request(command).map_err(|e| anyhow::anyhow!("{command}: {e:?}"));
    Ok(commands.iter().map(ask).collect::<Result<Vec<_>>>()?.concat().join("\n"))
}

pub fn deliver(home: &Home, subject: &str, flags: &str) -> Result<()> {
    let text = format!("Message-ID: <{subject}@test>\r\nSubject: {subject}\r\n\r\nHello\r\n");
    imap(home, &[&format!("APPEND INBOX ({flags}) {{{}+}}\r\n{text}", text.len())]).map(drop)
}
