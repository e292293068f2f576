//! Two radiators and a witness. Passwords in URLs work, and are on no witness's disk, also if the home had them in
//! clear. A login that was handed out as a cookie is worth something only to a device.

use super::verdict::server;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_model::page::{PageChange, PageLink, PageRole, secret_hash};
use thermidor_model::{Command, Outcome, State};
use thermidor_raft::HomeClient;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::friends::files;
use thermidor_tests::homes::page::PageClient;

const WITNESS: &str = "grenier";
const TIMEOUT: Duration = Duration::from_secs(300);

fn home_yaml(server: SocketAddr, password: &str) -> String {
    format!(
        r#"home: maison
notify: {{ ntfy: "http://{server}/topic-{password}" }}
outdoor: {{ http: "http://{server}/weather/{password}", unit: C }}
radiators:
  bureau: {{ heats: room, power: 50 }}
  salon:
    heats: room
    power: 50
    comfort: {{ target: 20 }}
    sensor: {{ command: [ sh, -c, "echo 12", {password} ], unit: C }}
    element:
      power: 1000
      http: {{ on: "http://{server}/on/{password}?timer=120", off: "http://{server}/off/{password}" }}
"#
    )
}

/// Writes to the log what no command of this version would.
fn propose(home: &Home, command: Command) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let data = salon.paths()?.data;
    let outcome = salon.on_network(|| -> Result<Outcome> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
            Ok(HomeClient::open(&data)?.propose(command, deadline).await?)
        })
    })??;
    ensure!(outcome == Outcome::Done, "{outcome:?}");
    Ok(())
}

fn ensure_unknown_to_witness(home: &Home, password: &str, revision: u64) -> Result<()> {
    let events = home.run_on(WITNESS, &["events"])?;
    ensure!(events.contains(&format!("version {revision} of home.yaml was applied")), "{events}");

    let witness = home.lab.radiator(WITNESS)?;
    let state: State = client::call(&witness.paths()?, request::State)?;
    let exposed = serde_json::to_string(&state)? + &home.run_on(WITNESS, &["status", "-o", "json"])?;
    ensure!(!exposed.contains(password), "{exposed}");

    let mut has_declaration = false;
    for (path, _) in files(&witness.dir().join("data"))? {
        let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
        ensure!(!text.contains(password), "{} has the password", path.display());
        has_declaration |= text.contains("power: 1000");
    }
    ensure!(has_declaration, "the state was not found, or is not plain text");
    Ok(())
}

fn declare_in_clear(home: &Home, text: String) -> Result<()> {
    let Ok((spec, _)) = thermidor_yaml::parse(&text, "home.yaml", &[].into(), &thermidor_yaml::no_files)
    else {
        bail!("this is no home.yaml: {text}");
    };
    let declare = Command::Declare {
        revision_was: 1,
        text,
        spec: Box::new(spec),
        keep_overrides: false,
        not_grown: [].into(),
        sealed: [].into(),
    };
    propose(home, declare)
}

fn an_exposed_cookie_is_exchanged_once_and_only_by_a_device(home: &Home) -> Result<()> {
    const COOKIE: &str = "Cookie: thermidor=exposed";
    let link = PageLink { person: "marie".into(), role: PageRole::Family, expires_ms: u64::MAX };
    let used = PageChange::UseLink {
        link_hash: "link".into(),
        hash: secret_hash("exposed"),
        device: "Safari on iPhone".into(),
        over_tls: false,
    };
    for change in [PageChange::AddLink { hash: "link".into(), link }, used] {
        propose(home, Command::Page { change })?;
    }

    let visitor = PageClient::plain(home, home.lab.radiator("salon")?.address());
    eventually("the page, and the login", || {
        ensure!(home.run_here(&["page", "ls"])?.contains("iPhone"));
        visitor.get("/")
    })?;

    let phone = visitor.with_header(COOKIE);
    for client in [&phone, &visitor.with_token("exposed")] {
        ensure!(client.get("/api/v1/status")?.status == 401);
    }
    let origin = format!("Origin: {}", visitor.origin);
    let url = format!("{}/login", visitor.origin);
    let arguments = ["-si", "--noproxy", "*", "-d", "", "-H", &origin, "-H", COOKIE, &url];
    let of_app = home.lab.radiator("bureau")?.run("curl", &arguments)?;
    ensure!(of_app.starts_with("HTTP/1.1 401"), "{of_app}");

    let response = phone.form("/login", &[])?;
    let token = response.header("x-login").with_context(|| format!("{response:?}"))?;
    ensure!(response.header("set-cookie").is_some_and(|it| it.starts_with("thermidor=; Path=/; Max-Age=0")));
    ensure!(visitor.with_token(token).get("/me")?.body.contains("marie"));
    ensure!(phone.form("/login", &[])?.header("x-login").is_none(), "it was exchanged twice");
    Ok(())
}

#[test]
fn a_witness_stores_no_password_of_a_url_and_still_reports_that_it_is_alone() -> Result<()> {
    let mut home = Home::new(thermidor_tests::lab("secrets-at-rest", &["salon", "bureau"], &[])?, "salon");
    home.form()?;
    home.lab.add_witness(WITNESS)?;
    home.join(WITNESS, &["--witness"])?;
    home.start_units(WITNESS, false)?;
    home.wait(TIMEOUT.as_secs(), "three voters", |status| status.voters() == 3)?;

    let (address, requests) = server(&home);
    let wait_for_request = |start: &str, expected: &str| {
        until(TIMEOUT, start, || {
            std::thread::sleep(Duration::from_millis(200));
            let is_received =
                requests.lock().iter().any(|(to, body)| to.starts_with(start) && body.contains(expected));
            Ok(is_received.then_some(()))
        })
    };

    home.apply(&home_yaml(address, "hunter2"))?;
    wait_for_request("/on/hunter2", "")?;
    wait_for_request("/weather/hunter2", "")?;
    eventually("an applied home.yaml", || ensure_unknown_to_witness(&home, "hunter2", 1))?;

    // After an upgrade, a home has its declaration in clear like this.
    let text = home_yaml(address, "hunter3");
    declare_in_clear(&home, text.clone())?;
    eventually("a home.yaml in clear", || ensure_unknown_to_witness(&home, "hunter3", 2))?;
    wait_for_request("/on/hunter3", "")?;
    ensure!(home.run_here(&["home-yaml"])?.trim_end() == text.trim_end());

    an_exposed_cookie_is_exchanged_once_and_only_by_a_device(&home)?;

    eventually("the lent topic", || home.run_on(WITNESS, &["notify", "test"]))?;
    home.lab.radiator("salon")?.power_off()?;
    wait_for_request("/off/hunter3", "")?;
    home.lab.radiator("bureau")?.power_off()?;
    wait_for_request("/topic-hunter3", "grenier reports")?;

    for (path, _) in files(&home.lab.radiator(WITNESS)?.dir().join("data"))? {
        ensure!(!String::from_utf8_lossy(&fs::read(&path)?).contains("hunter"), "{}", path.display());
    }
    Ok(())
}
