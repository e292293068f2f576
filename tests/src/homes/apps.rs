//! Homes that run the projects of `examples/apps/`, and what a person does with them.

use crate::programs::pinned_program;
use anyhow::{Context, Result, bail, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options, Radiator};

pub const GUESTBOOK: &str = "guestbook";
/// The port that the guestbook publishes.
pub const GUESTBOOK_PORT: u16 = 8080;

/// How long any step may take.
pub const APP_TIMEOUT_S: u64 = 120;
/// This timeout is short, because a radiator without power does not refuse a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Options for a lab whose engines have the stand-ins.
pub fn options_with_stand_ins() -> Result<Options> {
    Ok(Options::beside(&crate::program("thermidor")?).with_stand_ins(&|text| eprintln!("{text}"))?)
}

/// Forms a home whose first radiator has the examples in `apps/`, beside its home.yaml.
pub fn form_with_examples(test: &str, radiators: &[&str]) -> Result<Home> {
    form_with(test, radiators, &[], options_with_stand_ins()?)
}

/// Like [`form_with_examples`], with long leases, for a test whose many containers stall the lab's processors.
pub fn form_patient_with_examples(test: &str, radiators: &[&str]) -> Result<Home> {
    form_with(test, radiators, &["--slow=3"], options_with_stand_ins()?)
}

/// Like [`form_with_examples`], with control groups of version 2 whatever this computer uses.
pub fn form_with_cgroup_2(test: &str, radiators: &[&str]) -> Result<Home> {
    form_with(test, radiators, &[], Options { only_cgroup_2: true, ..options_with_stand_ins()? })
}

fn form_with(test: &str, radiators: &[&str], init: &[&str], options: Options) -> Result<Home> {
    let name = format!("{test}-{}", std::process::id());
    let home = Home::new(Lab::new(&name, radiators, options)?, radiators[0]);
    home.form_with(init)?;

    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/apps");
    output(Command::new("cp").args(["-r", examples]).arg(in_projects(&home, "")?))?;
    write_project_file(&home, "guestbook/.env", "DB_PASSWORD=warm\n")?;
    Ok(home)
}

/// A path below `apps/`.
pub fn in_projects(home: &Home, path: &str) -> Result<PathBuf> {
    Ok(home.lab.radiators().first().context("the lab is empty")?.dir().join("apps").join(path))
}

/// Writes a file below `apps/`, and makes its folder.
pub fn write_project_file(home: &Home, path: &str, text: &str) -> Result<()> {
    let path = in_projects(home, path)?;
    std::fs::create_dir_all(path.parent().context("it has no folder")?)?;
    std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))
}

/// Applies a home.yaml with all members and these entries of `apps:`.
pub fn declare_apps(home: &Home, apps: &[&str]) -> Result<()> {
    let members = home.wait(APP_TIMEOUT_S, "the status", |status| status.quorum)?.radiators;
    let radiators: Vec<_> =
        members.iter().map(|member| format!("{}: {{ heats: room, power: 250 }}", member.name)).collect();
    let address = home.lab.floating();
    let radiators = radiators.join("\n  ");
    let apps = apps.join("\n  ");
    home.apply(&format!("home: maison\naddress: {address}/24\nradiators:\n  {radiators}\napps:\n  {apps}\n"))
}

/// Calls `attempt` until it succeeds.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        let outcome = attempt();
        if outcome.is_ok() || began.elapsed().as_secs() >= APP_TIMEOUT_S {
            return outcome.with_context(|| format!("after {APP_TIMEOUT_S} s still waiting for {what}"));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until an app runs; returns where.
pub fn radiator_of<'h>(home: &'h Home, app: &str) -> Result<&'h Radiator> {
    let status = home.wait(APP_TIMEOUT_S, &format!("{app} to run"), |s| s.runs_on(app).is_some())?;
    Ok(home.lab.radiator(status.runs_on(app).context("it runs")?)?)
}

/// Waits until an app runs, and every member is on and has its volume in sync.
pub fn wait_until_whole(home: &Home, app: &str) -> Result<()> {
    let is_whole = |status: &Status| {
        let replicas = status.volumes.iter().filter(|v| v.name == app).flat_map(|v| &v.replicas);
        status.runs_on(app).is_some()
            && status.radiators.iter().all(|member| member.state == RadiatorState::On)
            && replicas.filter(|replica| replica.in_sync).count() == status.radiators.len()
    };
    home.wait(APP_TIMEOUT_S, &format!("{app} to run, in sync everywhere"), is_whole).map(drop)
}

/// The floating address follows the first app by name a few seconds after its start, and that ends all connections. So a test
/// waits for this before a long request.
pub fn wait_for_address_at(home: &Home, first_app: &str) -> Result<()> {
    let is_there = |s: &Status| s.address_holder().is_some_and(|at| s.runs_on(first_app) == Some(at));
    home.wait(APP_TIMEOUT_S, "the address to follow its app", is_there).map(drop)
}

/// Moves an app unless it is there already, and waits until it runs there. On a busy machine a stall can end the new lease
/// during the start; the app then fails over, and is moved once more.
pub fn move_app(home: &Home, app: &str, to: &str) -> Result<()> {
    let epoch = |status: &Status| status.service(app).map_or(0, |service| service.epoch);
    for _ in 0..2 {
        wait_until_whole(home, app)?;
        let before = home.wait(APP_TIMEOUT_S, &format!("{app} to run"), |s| s.runs_on(app).is_some())?;
        if before.runs_on(app) == Some(to) {
            return Ok(());
        }

        home.run_here(&["move", app, to])?;
        let is_over = |s: &Status| s.runs_on(app).is_some_and(|on| on == to || epoch(s) > epoch(&before) + 1);
        if home.wait(APP_TIMEOUT_S, &format!("{app} to run on {to}"), is_over)?.runs_on(app) == Some(to) {
            return Ok(());
        }
        home.run_here(&["events"])?;
    }
    bail!("{app} has failed over twice while it was moving to {to}")
}

pub fn container_of(app: &str, part: &str) -> String {
    format!("thermidor.maison.{app}.{part}")
}

/// Runs a shell script in a part's container.
pub fn in_part(home: &Home, app: &str, part: &str, script: &str) -> Result<String> {
    let exec = ["exec", &container_of(app, part), "sh", "-ec", script];
    Ok(radiator_of(home, app)?.run("docker", &exec)?.trim().to_owned())
}

/// Runs Docker Compose on a machine, for the project in a folder.
pub fn docker_compose(machine: &Radiator, folder: &Path, args: &[&str]) -> Result<String> {
    let program = pinned_program("docker-compose")?;
    let mut command = machine.command("env")?;
    Ok(output(command.arg("--chdir").arg(folder).arg(program).args(args))?)
}

/// Returns the body of the response to a GET, or to a POST of `posted`. Any status but 200 is an error.
pub fn request_page(to: SocketAddr, path: &str, posted: Option<&str>) -> Result<String> {
    // A POST can't be repeated, so it gets more time: the floating address may be moving.
    let post_timeout = Duration::from_secs(APP_TIMEOUT_S);
    let (method, connect_timeout, read_timeout) = if posted.is_some() {
        ("POST", post_timeout, post_timeout)
    } else {
        ("GET", CONNECT_TIMEOUT, RESPONSE_TIMEOUT)
    };

    let mut stream =
        TcpStream::connect_timeout(&to, connect_timeout).with_context(|| format!("reach {to}"))?;
    let body = posted.unwrap_or_default();
    stream.set_read_timeout(Some(read_timeout))?;
    let request = format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) =
        response.split_once("\r\n\r\n").with_context(|| format!("{to} answers {response:?}"))?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{to} answers {response}");
    Ok(body.to_owned())
}

/// Waits until the client gets this page at the floating address.
pub fn wait_for_page(home: &Home, port: u16, path: &str, wanted: &str) -> Result<()> {
    let to = SocketAddr::from((home.lab.floating(), port));
    eventually(&format!("the page {wanted:?} at {to}"), || {
        let page = home.lab.as_client(|| request_page(to, path, None))??;
        ensure!(page == wanted, "it is {page:?}");
        Ok(())
    })
}

/// Waits until a guestbook has just these entries in PostgreSQL, and their number in Redis.
pub fn wait_for_entries(home: &Home, port: u16, entries: &[&str]) -> Result<()> {
    let lines: String = entries.iter().flat_map(|entry| [*entry, "\n"]).collect();
    wait_for_page(home, port, "/", &format!("signed: {}\n{lines}", entries.len()))
}

/// Adds an entry to a guestbook.
pub fn sign(home: &Home, port: u16, entry: &str) -> Result<()> {
    let to = SocketAddr::from((home.lab.floating(), port));
    let page = home.lab.as_client(|| request_page(to, "/", Some(entry)))??;
    ensure!(page.lines().last() == Some(entry), "{page}");
    Ok(())
}
