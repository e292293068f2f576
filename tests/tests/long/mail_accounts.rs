//! The home of `add mail --yes`. Each command about an account is in force when it returns, also if it is given on a
//! standby, and no name is given again by mistake.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_api::{client, request};
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, home_images};
use thermidor_tests::homes::provider::finish;

const RADIATORS: [&str; 2] = ["salon", "bureau"];
const PASSWORD: &str = "lavande-et-thym-7";
const OTHER_PASSWORD: &str = "romarin-et-sauge-8";

/// `HOST NAME [PASSWORD]`: prints the code for that recipient, or whether IMAP takes the password. It tries only once.
const CLIENT: &str = r#"
import imaplib, smtplib, sys
host, name, *password = sys.argv[1:]
if password:
    try:
        print(imaplib.IMAP4_SSL(host, timeout=60).login(name, password[0])[0])
    except imaplib.IMAP4.error:
        print("NO")
else:
    smtp = smtplib.SMTP(host, local_hostname="other.example", timeout=60)
    smtp.ehlo()
    smtp.mail("a@other.example")
    print(smtp.rcpt(f"{name}@example.org")[0])
"#;

struct MailHome {
    home: Home,
    active: String,
}

impl MailHome {
    fn form() -> Result<Self> {
        let name = format!("accounts-{}", std::process::id());
        let lab = Lab::new(&name, &RADIATORS, thermidor_tests::options(&home_images())?)?;
        let home = Home::new(lab, RADIATORS[0]);
        home.form()?;

        let salon = home.lab.radiator(RADIATORS[0])?;
        let file = salon.dir().join("home.yaml").display().to_string();
        let address = home.lab.floating().to_string();
        let add = ["add", "mail", "--domain", "example.org", "--account", "marie", "--yes", "--file", &file];
        finish(salon.thermidor_command(&add, 300)?.args(["--floating-address", &address]), "")?;

        let status = home.wait(120, "mail to run", |status| status.runs_on("mail").is_some())?;
        let active = status.runs_on("mail").context("it runs nowhere")?.to_owned();
        Ok(Self { home, active })
    }

    /// Runs a command on the standby.
    fn run(&self, command: &str, input: &str) -> Result<String> {
        let standby = RADIATORS.into_iter().find(|name| *name != self.active).context("no standby")?;
        let args = Vec::from_iter(command.split(' '));
        finish(&mut self.home.lab.radiator(standby)?.thermidor_command(&args, 120)?, input)
    }

    fn expect_refusal(&self, command: &str, input: &str, reason: &str) -> Result<()> {
        let outcome = self.run(command, input);
        ensure!(outcome.as_ref().is_err_and(|e| e.to_string().contains(reason)), "{command}: {outcome:?}");
        Ok(())
    }

    fn expect_response(&self, args: &[&str], wanted: &str) -> Result<()> {
        let address = self.home.lab.floating().to_string();
        let printed = output(self.home.lab.client("python3").args(["-c", CLIENT, &address]).args(args))?;
        ensure!(printed.trim() == wanted, "{args:?}: {printed}");
        Ok(())
    }

    fn edit(&self, old: &str, new: &str) -> Result<()> {
        let text = self.home.run_here(&["home-yaml"])?;
        ensure!(text.contains(old), "{text}");
        let salon = self.home.lab.radiator(RADIATORS[0])?;
        let file = salon.dir().join("home.yaml");
        std::fs::write(&file, format!("{}\n", text.trim_end().replace(old, new)))?;
        finish(&mut salon.thermidor_command(&["apply", "--yes", &file.to_string_lossy()], 120)?, "").map(drop)
    }
}

fn the_only_account_is_locked_without_its_secret(mail: &MailHome) -> Result<()> {
    mail.run("secret set mail/marie", OTHER_PASSWORD)?;
    mail.expect_response(&["marie", OTHER_PASSWORD], "OK")?;
    mail.expect_refusal("secret rm mail/marie", "", "can't log in")?;
    mail.run("secret rm mail/marie --yes", "")?;
    mail.expect_response(&["marie"], "250")?;
    mail.expect_response(&["marie", OTHER_PASSWORD], "NO")
}

fn commands_are_in_force(mail: &MailHome) -> Result<()> {
    mail.run("mail account add lea", PASSWORD)?;
    mail.expect_response(&["lea"], "250")?;
    mail.expect_response(&["lea", PASSWORD], "OK")?;
    mail.run("mail alias add office lea", "")?;
    mail.expect_response(&["office"], "250")?;
    mail.run("mail account password lea", OTHER_PASSWORD)?;
    mail.expect_response(&["lea", OTHER_PASSWORD], "OK")?;
    mail.run("secret set mail/marie", PASSWORD)?;
    mail.expect_response(&["marie", PASSWORD], "OK")?;
    mail.edit("secret:mail/marie }", "secret:mail/marie, aliases: [ contact ] }")?;
    mail.expect_response(&["contact"], "250")?;

    mail.expect_refusal("mail account add lea", PASSWORD, "exists already")?;
    mail.run("mail account rm lea", "")?;
    mail.expect_response(&["lea"], "550")?;
    mail.expect_response(&["lea", OTHER_PASSWORD], "NO")
}

fn mailboxes_stay_closed(mail: &MailHome) -> Result<()> {
    mail.expect_refusal("mail account add lea", PASSWORD, "account add lea --reopen")?;
    mail.run("mail account add lea --reopen", PASSWORD)?;
    mail.expect_response(&["lea"], "250")?;
    mail.expect_response(&["office"], "550")?;

    // As if an earlier release had removed Luc.
    let leave = ["exec", "thermidor.maison.mail", "mkdir", "/srv/mail/boxes/luc"];
    mail.home.lab.radiator(&mail.active)?.run("docker", &leave)?;
    mail.home.run_here(&["service", "restart", "mail"])?;

    let paths = mail.home.lab.radiator(RADIATORS[0])?.paths()?;
    let service = "mail".parse()?;
    until(Duration::from_secs(120), "the home to know that mailbox", || {
        let state = client::call(&paths, request::State);
        Ok(state.is_ok_and(|state| state.is_removed_mail_account(&service, "luc")).then_some(()))
    })?;
    mail.expect_refusal("mail account add luc", PASSWORD, "still has its mailbox")
}

fn energy_needs_the_watts(mail: &MailHome) -> Result<()> {
    let report = mail.run("energy", "")?;
    ensure!(report.contains("no energy was counted") && report.contains("`power:`"), "{report}");
    mail.edit("radiators:", &format!("radiators:\n  {}: {{ power: 25 }}", RADIATORS[0]))?;
    until(Duration::from_secs(120), "energy to be counted", || {
        let printed = mail.home.lab.radiator(RADIATORS[0])?.thermidor(&["energy"], 30)?;
        Ok(String::from_utf8_lossy(&printed.stdout).contains("kWh").then_some(()))
    })?;
    Ok(())
}

#[test]
fn account_commands_are_in_force_at_once_and_give_no_mailbox_away() -> Result<()> {
    let mail = MailHome::form()?;
    the_only_account_is_locked_without_its_secret(&mail)?;
    commands_are_in_force(&mail)?;
    mailboxes_stay_closed(&mail)?;
    energy_needs_the_watts(&mail)
}
