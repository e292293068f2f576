//! One pulled plug sends one message, which begins with the cause, and one all-clear.

use super::verdict::server;
use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_api::verdict::Level;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::apps::{radiator_of, write_project_file};

const APPS: [&str; 3] = ["blog", "photos", "wiki"];
const TIMEOUT: Duration = Duration::from_secs(300);

fn wait_until(what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
    let check = || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(condition().is_ok_and(|condition| condition).then_some(()))
    };
    Ok(until(TIMEOUT, what, check)?)
}

#[test]
fn one_pulled_plug_sends_one_message_that_begins_with_its_cause() -> Result<()> {
    let mut home =
        Home::new(thermidor_tests::lab("pulled-plug", &["salon", "cave"], &home_images())?, "salon");
    home.form()?;
    home.lab.add_witness("router")?;
    home.join("router", &["--witness"])?;
    home.start_units("router", false)?;
    home.wait(TIMEOUT.as_secs(), "three voters", |status| status.voters() == 3)?;

    let (address, requests) = server(&home);
    let compose = "services:\n  web:\n    image: thermidor/record:1\n    stop_grace_period: 1s\n    \
                   command: [ sleep, infinity ]\n    volumes: [ data:/data ]\nvolumes:\n  data:\n";
    let mut declaration = format!("home: maison\nnotify: {{ ntfy: \"http://{address}/topic\" }}\napps:\n");
    for app in APPS {
        write_project_file(&home, &format!("{app}/compose.yaml"), compose)?;
        declaration += &format!("  {app}: ./apps/{app}/compose.yaml\n");
    }
    home.apply(&declaration)?;

    let paths = home.lab.radiator("salon")?.paths()?;
    let is_settled = || {
        let state = client::call(&paths, request::State)?;
        let is_good =
            client::call(&paths, request::Status)?.verdict.is_some_and(|it| it.level == Level::Good);
        let has_copies = state.volumes.values().all(|volume| volume.in_sync.len() == 2);
        Ok(is_good && has_copies && state.problems.is_empty() && state.outbox.is_empty())
    };
    wait_until("all apps to have two copies", is_settled)?;

    for app in APPS {
        if radiator_of(&home, app)?.name() != "cave" {
            home.run_here(&["move", app, "cave"])?;
        }
        home.wait(TIMEOUT.as_secs(), "the move", |status| status.runs_on(app) == Some("cave"))?;
    }
    wait_until("the home to settle", is_settled)?;
    requests.lock().clear();

    home.lab.radiator("cave")?.power_off()?;
    wait_until("a message", || Ok(!requests.lock().is_empty()))?;
    // Each consequence would be due by itself within this time.
    std::thread::sleep(Duration::from_secs(130));
    home.lab.radiator("cave")?.power_on()?;
    wait_until("every problem to end", is_settled)?;

    let messages: Vec<String> = requests.lock().iter().map(|(_, body)| body.clone()).collect();
    let [warning, all_clear] = &messages[..] else { anyhow::bail!("{messages:#?}") };
    ensure!(warning.starts_with("cave does not answer. ") && warning.lines().count() == 1, "{warning}");
    ensure!(
        warning.contains("salon has taken over") && warning.matches("too few copies").count() == 1,
        "{warning}"
    );
    ensure!(
        all_clear.starts_with("solved after") && all_clear.ends_with(": cave does not answer"),
        "{all_clear}"
    );
    Ok(home.lab.ensure_no_panic()?)
}
