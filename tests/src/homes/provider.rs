//! A home that is its household's mail provider, behind a router, with the internet of `tests/mail/` on the client's
//! machine.

use super::apps::{move_app, radiator_of, wait_until_whole};
use super::three_radiators::RADIATORS;
use anyhow::{Context, Result, ensure};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options, Radiator, home_images, switch};

pub const MAIL: &str = "mail";
pub const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/mail");
/// The key in `knot.conf`.
pub const DNS_KEY: &str = "b25seSB0aGUgbGFiIGtub3dzIHRoaXMga2V5LCBvay4=";
const PASSWORD_AGAIN: &str = "The same password again: ";
/// How long a command, or a step of the client, may take.
const COMMAND_TIMEOUT_S: u64 = 240;

pub struct ProviderHome {
    pub home: Home,
}

impl ProviderHome {
    /// Forms a home of three without services. The router forwards to its floating address; that of a friend forwards
    /// to the machine that is added next.
    pub fn form(test: &str, disk_mib: Option<u64>) -> Result<Self> {
        Self::form_on(test, Options { disk_mib, ..crate::options(&home_images())? }, &[])
    }

    /// Like [`Self::form`], with long leases, for steps without retries: a stall of a second would restart mail.
    pub fn form_patient(test: &str) -> Result<Self> {
        Self::form_on(test, crate::options(&home_images())?, &["--slow", "4"])
    }

    /// Like [`Self::form_patient`], with clocks that [`Self::set_clocks`] can set.
    pub fn form_with_clocks(test: &str) -> Result<Self> {
        Self::form_on(test, Options { own_clocks: true, ..crate::options(&home_images())? }, &["--slow", "4"])
    }

    fn form_on(test: &str, options: Options, init: &[&str]) -> Result<Self> {
        let options = Options { routed: true, ..options };
        let lab = Lab::new(&format!("{test}-{}", std::process::id()), &RADIATORS, options)?;
        let friend = switch::address(lab.radiator(RADIATORS[2])?.port() + 1);
        let forwarded = [lab.floating(), friend].map(|address| address.to_string());
        output(lab.client(&format!("{FILES}/internet.sh")).args(forwarded).args(lab.clock_library()))?;

        let provider = Self { home: Home::new(lab, RADIATORS[0]) };
        provider.home.form_with(init)?;

        let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
        let address = provider.home.lab.floating();
        provider.begin_file(&format!("home: maison\naddress: {address}/24\nradiators:\n{radiators}"), "")?;
        Ok(provider)
    }

    /// Sets the clocks of the radiators that have power, and of the name server, so far ahead.
    pub fn set_clocks(&self, ahead_s: i64) -> Result<()> {
        output(self.home.lab.client("sh").args(["-c", &format!("echo {ahead_s} > /run/clock")]))?;
        for radiator in self.home.lab.radiators().iter().filter(|radiator| radiator.has_power()) {
            radiator.set_clock(ahead_s)?;
        }
        Ok(())
    }

    /// A file beside the home.yaml of the radiator on which commands are run.
    pub fn file(&self, name: &str) -> Result<PathBuf> {
        Ok(self.home.lab.radiator(self.home.current_radiator())?.dir().join(name))
    }

    /// Writes a home.yaml for `mail setup` to go on with. Its web server asks the lab's ACME server.
    pub fn begin_file(&self, head: &str, more_volumes: &str) -> Result<()> {
        std::fs::write(
            self.file("root.crt")?,
            output(self.home.lab.client("cat").arg("/run/internet/root.crt"))?,
        )?;
        let text = format!(
            "{head}services:\n  web:\n    recipe: web\n    \
             settings: {{ acme: \"https://acme.example.com/acme/local/directory\", acme_root: root.crt }}\n\
             volumes:\n  mail: {{ size: 512m }}\n{more_volumes}"
        );
        Ok(std::fs::write(self.file("home.yaml")?, text)?)
    }

    /// Runs `thermidor mail setup` for marie, with records at the lab's name server.
    pub fn set_up(&self, domain: &str, more: &[&str]) -> Result<String> {
        self.home.set_secret("mail/marie", &password_of("marie"))?;
        self.home.set_secret("mail/dns", DNS_KEY)?;
        let file = self.file("home.yaml")?.display().to_string();
        let what = ["mail", "setup", domain, "--account", "marie", "--file", &file, "--yes"];
        let dns = ["--dns", "rfc2136", "--dns-set", "server=ns.example.com", "--dns-set", "key_name=home"];
        self.run(&[&what[..], &dns[..], more].concat(), "")
    }

    /// Like [`Self::set_up`], at a terminal, with answers in place of the flags and secrets.
    pub fn set_up_at_terminal(&self, domain: &str) -> Result<()> {
        let file = self.file("home.yaml")?.display().to_string();
        let password = password_of("marie");
        let provider = "or `manual` to write them yourself: ";
        let dialogue = [
            ("Name of the first account: ", "marie"),
            (provider, "rfc2163"),
            (provider, "rfc2136"),
            ("such as ns.example.org: ", "ns.example.com"),
            ("such as thermidor: ", "home"),
            ("(Enter for the usual one): ", ""),
            ("The key at rfc2136: ", DNS_KEY),
            ("(Enter for a random one): ", password.as_str()),
            (PASSWORD_AGAIN, password.as_str()),
            ("Apply? [y/N] ", "y"),
        ];

        let setup = ["mail", "setup", domain, "--file", &file, "--no-relay"];
        self.run_at_terminal(&setup, &dialogue, &[DNS_KEY, &password])
    }

    /// Adds paul, who also gets the mail for `contact`.
    pub fn add_paul(&self) -> Result<()> {
        let password = password_of("paul");
        let dialogue = ["password of paul: ", PASSWORD_AGAIN].map(|question| (question, password.as_str()));
        self.run_at_terminal(
            &["mail", "account", "add", "paul", "--alias", "contact"],
            &dialogue,
            &[&password],
        )
    }

    /// Runs a command that must ask these questions, in this order, and show none of the `secrets`.
    pub fn run_at_terminal(&self, args: &[&str], dialogue: &[(&str, &str)], secrets: &[&str]) -> Result<()> {
        let radiator = self.home.lab.radiator(self.home.current_radiator())?;
        println!("  {}# thermidor {}", radiator.name(), args.join(" "));
        let command = radiator.thermidor_command(args, COMMAND_TIMEOUT_S)?;

        let mut terminal = Command::new("/usr/bin/python3");
        terminal.arg(format!("{FILES}/terminal.py")).arg(command.get_program()).args(command.get_args());
        terminal.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));

        let lines: Vec<String> =
            dialogue.iter().map(|(question, answer)| format!("{question}\t{answer}")).collect();
        let shown = finish(&mut terminal, &lines.join("\n"))?;
        ensure!(!secrets.iter().any(|secret| shown.contains(*secret)), "the terminal has shown a secret");
        Ok(())
    }

    /// Imports marie's mailbox at the old provider, and waits until that has been through all folders.
    pub fn import_from(&self, host: &str) -> Result<String> {
        let root = self.file("root.crt")?.display().to_string();
        self.run(
            &["mail", "import", "marie", "--from", host, "--user", "marie", "--root", &root],
            "the-old-password",
        )
    }

    /// Replaces the only occurrence of a text in home.yaml, and applies the file.
    pub fn edit(&self, old: &str, new: &str) -> Result<()> {
        let text = std::fs::read_to_string(self.file("home.yaml")?)?;
        ensure!(text.matches(old).count() == 1, "{old:?} is not once in:\n{text}");
        self.home.apply(&text.replace(old, new))
    }

    /// Adds a line to mail's settings.
    pub fn add_setting(&self, line: &str) -> Result<()> {
        self.edit("\n      domain: ", &format!("\n      {line}\n      domain: "))
    }

    /// Runs a command with a line on its standard input. Prints and returns all of its output.
    pub fn run(&self, args: &[&str], line: &str) -> Result<String> {
        let radiator = self.home.lab.radiator(self.home.current_radiator())?;
        println!("  {}# thermidor {}", radiator.name(), args.join(" "));
        finish(&mut radiator.thermidor_command(args, COMMAND_TIMEOUT_S)?, line)
    }

    /// A program of `tests/mail/` on the client's machine.
    pub fn client_command(&self, program: &str, args: &[&str], limit_s: u64) -> Command {
        let mut command = self.home.lab.client("timeout");
        // Debian's own Python has its packages.
        command
            .arg(limit_s.to_string())
            .args(["/usr/bin/python3", "-B"])
            .arg(format!("{FILES}/{program}"))
            .args(args);
        command
    }

    /// Runs a program of `tests/mail/` on the client's machine, and prints its output.
    pub fn client(&self, program: &str, args: &[&str]) -> Result<()> {
        finish(&mut self.client_command(program, args, COMMAND_TIMEOUT_S), "").map(drop)
    }

    /// A radiator that does not run mail, and on which no commands are run.
    fn spare(&self) -> Result<&'static str> {
        let active = radiator_of(&self.home, MAIL)?.name();
        RADIATORS[1..].iter().copied().find(|name| *name != active).context("there is no other radiator")
    }

    pub fn move_mail(&self) -> Result<()> {
        move_app(&self.home, MAIL, self.spare()?)?;
        self.wait_for_address()
    }

    /// Waits for the floating address, which may follow mail some seconds later and then cuts the open sessions.
    fn wait_for_address(&self) -> Result<()> {
        let is_with_mail = |s: &Status| s.runs_on(MAIL).is_some_and(|on| s.address_holder() == Some(on));
        self.home.wait(120, "the address to be where mail runs", is_with_mail).map(drop)
    }

    /// Cuts the power of mail's radiator until mail runs elsewhere.
    pub fn pull_plug(&self) -> Result<()> {
        let active = self.active_to_unplug()?;
        active.power_off()?;
        self.power_on_after_failover(active)
    }

    /// Mail's radiator, once that is not the one on which commands are run, and the others have all mail.
    pub fn active_to_unplug(&self) -> Result<&Radiator> {
        if radiator_of(&self.home, MAIL)?.name() == RADIATORS[0] {
            self.move_mail()?;
        }
        wait_until_whole(&self.home, MAIL)?;
        let active = radiator_of(&self.home, MAIL)?;
        println!("  {} loses its power", active.name());
        Ok(active)
    }

    pub fn power_on_after_failover(&self, active: &Radiator) -> Result<()> {
        let elsewhere =
            self.home.wait(120, "a failover", |s| s.runs_on(MAIL).is_some_and(|on| on != active.name()));
        active.power_on()?;
        elsewhere?;
        self.wait_for_address()
    }

    /// Prints the ends of the logs, which end with the lab.
    pub fn print_logs(&self) {
        let show = |title: &str, command: Option<Command>, script: &str| {
            let shown =
                command.map(|mut sh| output(sh.args(["-c", &format!("({script}) 2>&1 | cut -c1-300")])));
            println!("---- {title}\n{}", shown.and_then(Result::ok).unwrap_or_else(|| "no log".into()));
        };

        show("the internet", Some(self.home.lab.client("sh")), "tail -n 30 /run/internet/*.log");
        for radiator in self.home.lab.radiators() {
            let script = format!(
                "tail -n 60 {}/logs/run.log; for c in $(docker ps -q); do docker logs --tail 150 $c; done",
                radiator.dir().display()
            );
            show(radiator.name(), radiator.command("sh").ok(), &script);
        }
    }
}

/// Returns an account's password, the same as in `programs.py`.
fn password_of(account: &str) -> String {
    format!("lavande-et-thym-{account}")
}

/// Runs a command with a line on its standard input. Prints and returns all of its output.
pub fn finish(command: &mut Command, line: &str) -> Result<String> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // The input is closed at the end of this statement, even if nothing is written.
    if let Some(mut input) = child.stdin.take()
        && !line.is_empty()
    {
        writeln!(input, "{line}")?;
    }

    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    text.lines().for_each(|line| println!("    {line}"));
    ensure!(output.status.success(), "{}: {}", output.status, text.trim());
    Ok(text)
}

/// The steps of a test that goes on after one has failed.
pub struct TestSteps<'a> {
    home: &'a ProviderHome,
    failures: Vec<String>,
}

impl<'a> TestSteps<'a> {
    pub fn of(home: &'a ProviderHome) -> Self {
        Self { home, failures: Vec::new() }
    }

    /// Runs a step, and returns whether it succeeded.
    pub fn take<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> bool {
        println!("== {name}");
        let began = Instant::now();
        let Err(error) = step() else {
            println!("== {name}: {:.1} s", began.elapsed().as_secs_f64());
            return true;
        };

        // Later steps move mail, and push the cause out of its log.
        if self.failures.len() < 3 {
            self.home.print_logs();
        }
        self.failures.push(format!("== {name}: {error:#}"));
        false
    }

    pub fn end(self) -> Result<()> {
        ensure!(
            self.failures.is_empty(),
            "{} steps failed:\n{}",
            self.failures.len(),
            self.failures.join("\n")
        );
        Ok(())
    }
}
