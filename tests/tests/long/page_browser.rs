//! The web page and the webmail of a real home, in Chromium. The steps are in tests/page/. Those scripts run in the
//! lab's client network, and ask this side for what only the lab can do.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::apps::write_project_file;
use thermidor_tests::lab;
use thermidor_tests::programs::pinned_program;

const ROOMS: [(&str, f64); 3] = [("salon", 19.3), ("bureau", 18.1), ("cave", 16.4)];

const TALKER: &str = r#"
  talker:
    image: thermidor/record:1
    command: [sh, -c, "while :; do date +'tick %s <script>alert(1)</script>'; echo tock; sleep 1; done"]
    stop_grace_period: 1s
"#;

const MAIL: &str = r#"
  mail:
    recipe: mail
    settings: { domain: example.org, accounts: { marie: { password: "secret:mail/marie" } } }
    volumes: ["mail:/srv/mail"]
volumes:
  mail: { size: 256m, replicas: 3 }
"#;

const WEBMAIL: &str = r#"
  mail:
    recipe: mail
    settings:
      domain: maison.lan
      webmail: true
      message_max: 4m
      send_limit: 1
      accounts:
        marie: { password: "secret:mail/marie", aliases: [contact] }
        paul: { password: "secret:mail/paul" }
    volumes: ["mail:/srv/mail"]
volumes:
  mail: { size: 256m, replicas: 3 }
"#;

fn heated_home(test: &str, more_services: &str) -> Result<Home> {
    let home = Home::new(lab(test, &ROOMS.map(|(name, _)| name), &home_images())?, "salon");
    home.form()?;
    home.set_secret("mail/marie", "a password of marie")?;
    home.set_secret("mail/paul", "a password of paul")?;

    let radiators = ROOMS.map(|(name, celsius)| {
        format!(
            "  {name}:\n    heats: room\n    power: 50\n    sensor: {{ command: [echo, \"{celsius}\"] }}\n    \
             element: {{ power: 500, timer: true, command: {{ on: [\"true\"], off: [\"true\", off] }} }}\n    \
             comfort: {{ target: 20 }}\n"
        )
    });
    let address = home.lab.floating();
    let radiators = radiators.concat();
    home.apply(&format!(
        "home: maison\naddress: {address}/24\nstores: apps/store\nradiators:\n{radiators}services:{TALKER}{more_services}"
    ))?;

    home.wait(120, "a service and the floating address", |status| {
        status.runs_on("talker").is_some() && status.address_holder().is_some() && status.voters() == 3
    })?;
    Ok(home)
}

/// Puts an app into the home's store.
fn offer_notes(home: &Home) -> Result<()> {
    let compose = json!({ "x-runtipi": {}, "services": { "main": {
        "image": "thermidor/record:1", "command": "perl /app/echo.pl", "init": true,
        "ports": ["8081:8000"], "volumes": ["${APP_DATA_DIR}/data/app:/app"],
        "x-runtipi": { "is_main": true, "internal_port": 8000 },
    } } });
    write_project_file(home, "store/apps/notes/config.json", r#"{ "name": "Notes" }"#)?;
    write_project_file(home, "store/apps/notes/docker-compose.yml", &compose.to_string())?;
    write_project_file(home, "store/apps/notes/data/app/echo.pl", include_str!("../../page/echo.pl"))
}

fn cut_power_of(home: &Home, service: &str) -> Result<()> {
    let status = home.wait(120, "replicas in sync", |status| {
        status.runs_on(service).is_some() && ROOMS.iter().all(|(name, _)| status.in_sync(name))
    })?;
    Ok(home.lab.radiator(status.runs_on(service).context("it runs nowhere")?)?.power_off()?)
}

/// Handles a script's request, which is a verb and its arguments.
fn handle(home: &Home, request: &str) -> Result<String> {
    let words: Vec<String> = serde_json::from_str(request)?;
    match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["thermidor", radiator, ref arguments @ ..] => {
            Ok(output(&mut home.lab.radiator(radiator)?.thermidor_command(arguments, 60)?)?)
        }
        ["address", "floating"] => Ok(home.lab.floating().to_string()),
        ["address", "client"] => Ok(thermidor_lab::switch::address(thermidor_lab::CLIENT).to_string()),
        ["address", radiator] => Ok(home.lab.radiator(radiator)?.address().to_string()),
        ["power-off", radiator] => Ok(home.lab.radiator(radiator)?.power_off().map(|()| String::new())?),
        ["power-on", radiator] => Ok(home.lab.radiator(radiator)?.power_on().map(|()| String::new())?),
        ["curl", radiator, ref arguments @ ..] => Ok(home.lab.radiator(radiator)?.run("curl", arguments)?),
        ["set-secret", name, value] => home.set_secret(name, value).map(|()| String::new()),
        ["fail-over", service] => cut_power_of(home, service).map(|()| String::new()),
        _ => bail!("the lab can't do {request}"),
    }
}

pub(super) fn run_script(home: &Home, name: &str) {
    let mut node = home.lab.client("node");
    node.arg(format!("{}/page/{name}.js", env!("CARGO_MANIFEST_DIR")));
    node.env("NODE_PATH", pinned_program("node_modules").unwrap());
    node.env("PICTURES", concat!(env!("CARGO_TARGET_TMPDIR"), "/page"));
    let mut node =
        node.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn().unwrap();

    let mut responses = node.stdin.take().unwrap();
    for request in BufReader::new(node.stdout.take().unwrap()).lines() {
        let response: Value = match handle(home, &request.unwrap()) {
            Ok(text) => json!({ "text": text }),
            Err(error) => json!({ "error": format!("{error:#}") }),
        };
        writeln!(responses, "{response}").unwrap();
    }

    assert!(node.wait().unwrap().success(), "tests/page/{name}.js has failed: see above");
    home.lab.ensure_no_panic().unwrap();
}

#[test]
fn a_family_and_its_admin_use_the_page_and_it_outlives_radiators() {
    let home = heated_home("page-use", "").unwrap();
    run_script(&home, "daily");
    offer_notes(&home).unwrap();
    run_script(&home, "household");
    run_script(&home, "faults");
}

#[test]
fn every_form_acts_once_overwrites_nothing_and_is_refused_beside_its_field() {
    let home = heated_home("page-forms", MAIL).unwrap();
    offer_notes(&home).unwrap();
    home.wait(240, "mail", |status| status.runs_on("mail").is_some()).unwrap();
    run_script(&home, "forms");
}

#[test]
fn a_family_uses_webmail_and_goes_on_after_a_failover() {
    let home = heated_home("webmail", WEBMAIL).unwrap();
    home.wait(240, "mail and the web server", |status| {
        status.runs_on("mail").is_some() && status.runs_on("web").is_some()
    })
    .unwrap();
    run_script(&home, "webmail");
}

#[test]
fn every_screen_is_accessible() {
    let home = heated_home("page-access", MAIL).unwrap();
    let config = json!({ "name": "Films", "form_fields": [{ "type": "text", "label": "Title", "env_variable": "TITLE" }] });
    let compose = "services: { main: { image: films, ports: [ '${APP_PORT}:80' ], \
        volumes: [ '${ROOT_FOLDER_HOST}/media:/media' ] } }";
    write_project_file(&home, "store/apps/films/config.json", &config.to_string()).unwrap();
    write_project_file(&home, "store/apps/films/docker-compose.yml", compose).unwrap();

    run_script(&home, "accessible");
}
