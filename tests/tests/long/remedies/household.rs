//! A home with one app, and a person who does only what the home says.

use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::time::{Duration, Instant};
use thermidor_api::verdict::{Level, Verdict};
use thermidor_api::{client, request};
use thermidor_lab::home::Home;
use thermidor_lab::radiator::ENGINE;
use thermidor_lab::{Lab, Radiator};
use thermidor_model::{Problem, ProblemCode};
use thermidor_tests::homes::apps::{eventually, options_with_stand_ins, request_page, write_project_file};
use thermidor_tests::homes::places::shell;

pub const COMPOSE: &str = "services:
  app:
    image: python:3.11-slim
    init: true
    restart: always
    command: python3 /notes.py
    environment: { GREETING: hello }
    ports: [ 8080:8000 ]
    volumes: [ ./notes.py:/notes.py:ro, data:/data ]
volumes: { data: {} }
";

pub const YAML: &str = "home: maison

radiators:
  salon: { heats: room, power: 30 }

apps:
  notes: { compose: ./apps/notes, size: 64m }
";

const TIMEOUT: Duration = Duration::from_secs(300);

/// The app's files are on salon, and nothing is applied yet.
pub fn new_home(test: &str, radiators: &[&str], disk_mib: Option<u64>) -> Result<Home> {
    let mut options = options_with_stand_ins()?;
    options.disk_mib = disk_mib;
    let home = Home::new(Lab::new(&format!("{test}-{}", std::process::id()), radiators, options)?, "salon");
    home.form_with(&["--slow=3"])?;
    write_project_file(&home, "notes/compose.yaml", COMPOSE)?;
    write_project_file(&home, "notes/notes.py", include_str!("notes.py"))?;
    Ok(home)
}

/// Types a line on a terminal, in the machine's folder, and then the answers. Its editor saves `edited.yaml`.
pub fn terminal(machine: &Radiator, line: &str, answers: &str) -> Result<String> {
    let typed = machine.dir().join("typed");
    let program = thermidor_tests::program("thermidor")?;
    fs::write(&typed, answers)?;
    let script = format!(
        "cd {}; PATH={}:$PATH; {line}",
        machine.dir().display(),
        program.with_file_name("").display()
    );

    let pty = "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)";
    let mut command = machine.command("timeout")?;
    command.args(["300", "python3", "-c", pty, "sh", "-ec", &script]).stdin(File::open(typed)?);
    let ended = command.env("VISUAL", format!("cp {}/edited.yaml", machine.dir().display())).output()?;

    let printed = String::from_utf8_lossy(&ended.stdout).replace('\r', "");
    println!("  {}# {line}\n{printed}", machine.name());
    ensure!(ended.status.success(), "`{line}` has failed: {printed}");
    Ok(printed)
}

/// Changes the home's home.yaml with this command.
pub fn edit_with(machine: &Radiator, line: &str, old: &str, new: &str) -> Result<String> {
    let text = String::from_utf8(machine.thermidor(&["home-yaml"], 60)?.stdout)?;
    ensure!(text.contains(old), "{text}");
    fs::write(machine.dir().join("edited.yaml"), text.replacen(old, new, 1))?;
    terminal(machine, line, "y\nn\n")
}

pub fn edit(home: &Home, old: &str, new: &str) -> Result<String> {
    edit_with(home.lab.radiator("salon")?, "thermidor edit --no-wait", old, new)
}

pub fn verdict(home: &Home, what: &str, condition: impl Fn(&Verdict) -> bool) -> Result<Verdict> {
    let began = Instant::now();
    loop {
        match client::call(&home.lab.radiator("salon")?.paths()?, request::Status).map(|it| it.verdict) {
            Ok(Some(verdict)) if condition(&verdict) => return Ok(verdict),
            last => ensure!(began.elapsed() < TIMEOUT, "waiting for {what}: {}", serde_json::json!(last)),
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

pub fn greets(home: &Home, at: std::net::Ipv4Addr, port: u16, greeting: &str) -> Result<()> {
    eventually("the app's answer", || {
        let page = home.lab.as_client(|| request_page((at, port).into(), "/", None))??;
        ensure!(page == greeting, "it says {page}");
        Ok(())
    })
}

pub fn is_well(home: &Home) -> Result<()> {
    verdict(home, "all to be well", |it| it.level == Level::Good)?;
    let mut on = home.lab.radiators().iter().filter(|it| it.has_power() && it.has_engine());
    on.try_for_each(|radiator| greets(home, radiator.address(), 8080, "hello"))
}

/// What `status` says about one problem.
pub struct Advice<'h> {
    home: &'h Home,
    pub problem: Problem,
}

/// Waits until the home shows this, and nothing else needs a person: one cause must give one problem.
pub fn shown(home: &Home, code: ProblemCode) -> Result<Advice<'_>> {
    shown_with(home, code, "")
}

/// Like `shown`, but also waits until the remedy contains `text`.
pub fn shown_with<'h>(home: &'h Home, code: ProblemCode, text: &str) -> Result<Advice<'h>> {
    let only = |verdict: &Verdict| {
        let mut all = Vec::from_iter(verdict.causes().into_iter().chain(&verdict.to_do));
        all.retain(|it| it.code == code || it.needs_a_person());
        all.pop()
            .filter(|it| {
                it.code == code && all.is_empty() && it.hint.as_ref().is_some_and(|it| it.contains(text))
            })
            .cloned()
    };

    let problem =
        only(&verdict(home, &format!("only {code}"), |it| only(it).is_some())?).context("it was there")?;
    println!(
        "\n== {code}\n{}",
        String::from_utf8(home.lab.radiator("salon")?.thermidor(&["status"], 60)?.stdout)?
    );
    ensure!(problem.title.is_some() && problem.meaning.is_some(), "{problem:?}");
    Ok(Advice { home, problem })
}

impl Advice<'_> {
    /// Checks that the remedy contains `text`, for a step that is done by hand.
    pub fn says(&self, text: &str) -> Result<()> {
        ensure!(
            self.problem.hint.as_ref().is_some_and(|it| it.contains(text)),
            "no `{text}` in {:?}",
            self.problem
        );
        Ok(())
    }

    /// Returns the code in the remedy that begins with `start`.
    pub fn code(&self, start: &str) -> Result<&str> {
        let mut all = self.problem.hint.iter().flat_map(|it| it.split('`').skip(1).step_by(2));
        all.find(|it| it.starts_with(start)).with_context(|| format!("no `{start}` in {:?}", self.problem))
    }

    pub fn run(&self, start: &str, answers: &str) -> Result<String> {
        terminal(self.home.lab.radiator("salon")?, self.code(start)?, answers)
    }

    /// Runs its first command on the radiator in the title. The lab's units stand in for systemd's.
    pub fn run_there(&self) -> Result<()> {
        let name = self.problem.subject.name().filter(|it| self.problem.heading().contains(it));
        let radiator = self.home.lab.radiator(name.context("the title names no radiator")?)?;
        let unit = match self.code("")? {
            "systemctl restart docker" => ENGINE,
            "systemctl restart thermidor-guard" => "guard",
            "systemctl restart thermidor-ingress" => "ingress",
            line => return shell(radiator, line).map(drop),
        };
        Ok(radiator.unit(unit, |unit| unit.down().map(|()| unit.up()))??)
    }

    /// Changes a key that the remedy names.
    pub fn edit(&self, key: &str, old: &str, new: &str) -> Result<()> {
        self.code(key)?;
        edit_with(self.home.lab.radiator("salon")?, self.code("thermidor edit")?, old, new).map(drop)
    }

    pub fn has_ended(&self) -> Result<()> {
        let code = &self.problem.code;
        let is_gone = |it: &Verdict| {
            it.level != Level::Down
                && it.problems.iter().chain(&it.to_do).all(|it| it.code != *code || it.is_moot())
        };
        verdict(self.home, &format!("the end of {code}"), is_gone).map(drop)
    }

    pub fn is_cured(&self) -> Result<()> {
        self.has_ended()?;
        is_well(self.home)
    }
}
