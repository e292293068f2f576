//! Apps whose containers run while their clients get nothing.

use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_api::verdict::Condition;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::agreement::GreetedClient;
use thermidor_tests::homes::apps::{declare_apps, eventually, write_project_file};

/// A part that runs the record service, which listens on port 7000, or this shell command.
fn part(name: &str, ports: &str, command: &str) -> String {
    let command = if command.is_empty() { "exec perl /usr/local/bin/record" } else { command };
    format!(
        "  {name}:\n    image: thermidor/record:1\n    ports: [ {ports} ]\n    stop_grace_period: 1s\n    \
         command: [ sh, -c, 'mkdir -p /data; {command}' ]\n"
    )
}

/// Waits until an app is in this condition, and its detail or one of the problems contains `expected`.
fn shows(home: &Home, app: &str, condition: Condition, expected: &str) -> Result<()> {
    let paths = home.lab.radiator("salon")?.paths()?;
    let poll = || {
        std::thread::sleep(Duration::from_millis(400));
        let status = client::call(&paths, request::Status)?;
        let line = status.services.iter().find(|line| line.name == app);
        let problems = status.verdict.iter().flat_map(|verdict| &verdict.problems);
        let needed =
            problems.filter(|it| it.service() == Some(app) && it.needs_a_person()).map(|it| &it.text);
        let is_shown = needed.chain(line.map(|line| &line.detail)).any(|text| text.contains(expected));
        ensure!(is_shown && line.is_some_and(|line| Condition::of(&status, line) == condition), "{status:?}");
        Ok(())
    };
    eventually(expected, poll)
}

#[test]
fn an_app_is_not_simply_running_while_one_of_its_ports_leads_nowhere() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("verdict-apps", &["salon"], &home_images())?, "salon");
    home.form()?;

    let idle = part("db", "", "exec sleep infinity");
    let apps = [
        ("half", part("good", "'7001:7000'", "") + &part("web", "'7002:80'", "")),
        ("once", part("web", "'7003:7000'", "true") + &idle),
        ("wrong", part("web", "'7004:80'", "")),
        ("zcrash", part("web", "'7005:7000'", "sleep 1; exit 1")),
    ];
    for (name, parts) in &apps {
        write_project_file(&home, &format!("{name}/compose.yaml"), &format!("services:\n{parts}"))?;
    }
    let entries = apps.each_ref().map(|(name, _)| format!("{name}: ./apps/{name}/compose.yaml"));
    declare_apps(&home, &entries.each_ref().map(String::as_str))?;

    shows(&home, "wrong", Condition::Starting, "nothing listens on port 80 of web, which listens on 7000")?;
    shows(&home, "once", Condition::Unhealthy, "web has exited with code 0")?;
    shows(&home, "zcrash", Condition::Crashing, "zcrash/web")?;

    // A port may take two minutes to open.
    std::thread::sleep(Duration::from_secs(100));
    shows(
        &home,
        "half",
        Condition::Running,
        "half: nothing listens on port 80 of web, which listens on 7000",
    )?;
    ensure!(!home.run_here(&["events"])?.contains("solved after"));
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn a_silent_app_is_not_restarted_while_its_quota_holds_it_back() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("verdict-quota", &["salon"], &home_images())?, "salon");
    home.form()?;

    let busy = "(while :; do :; done) & exec perl /usr/local/bin/record";
    let apps = [("held", 7001, busy), ("idle", 7002, "")];
    for (name, port, command) in apps {
        let web = part("web", &format!("'{port}:7000'"), command);
        write_project_file(
            &home,
            &format!("{name}/compose.yaml"),
            &format!("services:\n{web}    cpus: 0.1\n"),
        )?;
    }
    declare_apps(&home, &["held: ./apps/held/compose.yaml", "idle: ./apps/idle/compose.yaml"])?;

    let salon = home.lab.radiator("salon")?;
    for (service, port, _) in apps {
        let client =
            GreetedClient { home: &home, service, address: (salon.address(), port).into(), first_words: "" };
        client.agrees("a start", |sight| sight.is_served)?;
        salon.run("docker", &["kill", "--signal", "STOP", &format!("thermidor.maison.{service}.web")])?;
        client.agrees("a hang", |sight| sight.condition == Condition::Unhealthy)?;
    }

    let restarted =
        |name: &str| Ok::<_, anyhow::Error>(home.run_here(&["events", name])?.contains("restarts it"));
    until(Duration::from_secs(400), "the restart of the idle one", || {
        std::thread::sleep(Duration::from_secs(3));
        Ok(restarted("idle").is_ok_and(|has_restarted| has_restarted).then_some(()))
    })?;
    ensure!(!restarted("held")?, "it fell silent first, but is throttled");
    Ok(home.lab.ensure_no_panic()?)
}
