//! What goes wrong with an app, in a home of one machine.

use super::household::*;
use anyhow::{Context, Result, ensure};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_model::ProblemCode::*;
use thermidor_tests::homes::apps::{container_of, eventually, in_part, write_project_file};
use thermidor_tests::homes::places::shell;

fn apply_compose(home: &Home, old: &str, new: &str) -> Result<()> {
    write_project_file(home, "notes/compose.yaml", &COMPOSE.replace(old, new))?;
    terminal(home.lab.radiator("salon")?, "thermidor apply --yes --no-wait", "").map(drop)
}

fn correct_compose(home: &Home) -> Result<()> {
    write_project_file(home, "notes/compose.yaml", COMPOSE)?;
    terminal(home.lab.radiator("salon")?, "thermidor apply", "y\n").map(drop)
}

#[test]
fn the_remedies_for_an_app_work() -> Result<()> {
    let home = &new_home("remedies-apps", &["salon"], None)?;
    let salon = home.lab.radiator("salon")?;

    // The image's name is wrong.
    write_project_file(home, "notes/compose.yaml", &COMPOSE.replace("python:3.11-slim", "localhost:1/none"))?;
    home.apply(YAML)?;
    shown(home, ServiceDown)?;
    home.run_here(&["stop", "notes"])?;
    verdict(home, "a stopped app to be no problem", |it| !it.needs_a_person())?;
    home.run_here(&["start", "notes"])?;
    let advice = shown(home, ServiceDown)?;
    advice.says("the image's name is wrong, correct it")?;
    write_project_file(home, "notes/compose.yaml", COMPOSE)?;
    advice.run("thermidor apply", "y\n")?;
    advice.is_cured()?;

    // A part crashes.
    apply_compose(home, "python3 /notes.py", "python3 /ntoes.py")?;
    let advice = shown(home, PartUnwell)?;
    ensure!(advice.run("thermidor logs", "")?.contains("can't open file '/ntoes.py'"));
    correct_compose(home)?;
    advice.is_cured()?;

    // The app hangs.
    let pid = salon
        .pids_where(|words| words.get(1).is_some_and(|it| it == "/notes.py"))
        .pop()
        .context("the app runs")?;
    shell(salon, &format!("kill -STOP {pid}"))?;
    let _waiting = home.lab.as_client(|| std::net::TcpStream::connect((salon.address(), 8080)))??;
    let advice = shown(home, ServiceSilent)?;
    advice.run("thermidor logs", "")?;
    advice.run("thermidor restart", "")?;
    advice.is_cured()?;

    // The volume is full.
    in_part(home, "notes", "app", "! dd if=/dev/zero of=/data/film bs=64k conv=fsync")?;
    let advice = shown(home, VolumeFull)?;
    // Growing the volume takes CAP_SYS_RESOURCE, which the lab may lack.
    advice.says("delete files")?;
    terminal(salon, "thermidor exec notes/app -- rm /data/film </dev/null", "")?;
    advice.is_cured()?;

    // Another program has the port.
    let other_program = salon.on_network(|| std::net::TcpListener::bind("0.0.0.0:8081"))??;
    apply_compose(home, "8080:8000", "8080:8000, 8081:8000")?;
    let advice = shown(home, PortBlocked)?;
    advice.says("stop the program")?;
    ensure!(advice.problem.text.contains(&format!("process {}", std::process::id())));
    drop(other_program);
    advice.is_cured()?;
    greets(home, salon.address(), 8081, "hello")?;

    // A new service lacks its secret, and then ends.
    let shop = "services:\n  shop: { image: 'python:3.11-slim', stop_grace_period: 1s, ports: [ '8082:8000' ], \
                environment: { WORD: 'secret:word' }, command: [ sh, -c, 'printf $$WORD >index.html; pyhton3 -m http.server' ] }\n";
    edit(home, "apps:", &format!("{shop}apps:"))?;
    terminal(
        salon,
        &format!("printf sesame | {}", shown(home, SecretMissing)?.code("thermidor secret set")?),
        "",
    )?;
    let advice = shown(home, ServiceEnded)?;
    ensure!(advice.run("thermidor logs", "")?.contains("pyhton3: not found"));
    edit(home, "pyhton3", "python3")?;
    advice.is_cured()?;
    greets(home, salon.address(), 8082, "sesame")?;

    // A mount goes away.
    let mount = "mkdir -p /run/media/nas; mount -t tmpfs nas /run/media/nas; echo reel >/run/media/nas/film";
    shell(salon, mount)?;
    write_project_file(
        home,
        "notes/compose.yaml",
        &COMPOSE.replace("data:/data", "data:/data, /run/media/nas:/films"),
    )?;
    edit_with(salon, "thermidor edit", "64m", "64m, host: [ /run/media/nas ]")?;
    is_well(home)?;
    shell(salon, "umount /run/media/nas")?;
    let advice = shown(home, DeviceMissing)?;
    advice.says("mount")?;
    shell(salon, &mount.replace("reel", "sequel"))?;
    advice.is_cured()?;
    eventually("the app to see the new mount", || in_part(home, "notes", "app", "grep sequel /films/film"))?;

    edit(home, "  notes:", "  # notes:")?;
    verdict(home, "a removed app to be no problem", |it| it.text == "shop is running.").map(drop)
}

#[test]
fn a_site_with_only_server_errors_is_a_problem_and_is_not_restarted() -> Result<()> {
    let home = &new_home("remedies-site", &["salon"], None)?;
    let salon = home.lab.radiator("salon")?;
    write_project_file(home, "notes/compose.yaml", &COMPOSE.replace("hello", "broken"))?;
    home.apply(&YAML.replace("64m", "64m, web: notes.lan"))?;
    home.wait(300, "both to run", |it| it.runs_on("notes").and(it.runs_on("web")).is_some())?;
    let started =
        || salon.run("docker", &["inspect", "-f", "{{.State.StartedAt}}", &container_of("notes", "app")]);
    let before = started()?;

    let advice = shown(home, SiteFailing)?;
    ensure!(home.run_here(&["status"])?.contains("notes is unhealthy") && started()? == before);
    ensure!(advice.run("thermidor logs", "")?.contains("GREETING is wrong"));
    correct_compose(home)?;
    advice.is_cured()?;

    let site = [
        "-sSk",
        "--noproxy",
        "*",
        "--resolve",
        &format!("notes.lan:443:{}", salon.address()),
        "https://notes.lan/",
    ];
    ensure!(output(home.lab.client("curl").args(site))? == "hello");
    Ok(())
}
