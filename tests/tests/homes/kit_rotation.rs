//! A running home replaces its recovery kit. The friend accepts the new kit only after a person there has compared the
//! words. Then shares of the new kit recover the home on an empty machine, and the old paper opens nothing.

use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::recovery::{create_homes, declare_backups, json_output, pair_homes};

const TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until a command's JSON output meets a condition.
fn wait_for_json(
    home: &Home,
    machine: &str,
    args: &[&str],
    what: &str,
    is: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let result = until(TIMEOUT, what, || {
        std::thread::sleep(Duration::from_millis(500));
        let output = json_output(home, machine, args).unwrap_or_default();
        Ok(is(&output).then_some(output))
    });
    Ok(result?)
}

#[test]
fn a_kit_is_replaced_and_the_friend_believes_it_when_its_person_has_compared_the_words() {
    let mut home = create_homes("kit-replace", "lend: 64m").unwrap();
    let chalet = home.lab.radiator("chalet").unwrap().address().to_string();
    let output = home.expect_refusal_on("salon", &["kit", "replace", "--yes"]).unwrap();
    assert!(output.contains("`thermidor kit print` creates one"), "{output}");

    pair_homes(&mut home).unwrap();
    declare_backups(&home, "every: 1h").unwrap();
    let old = home.run_on("salon", &["kit", "print", "-o", "words"]).unwrap();
    home.run_on("salon", &["backup", "run"]).unwrap();

    replace_kit(&home).unwrap();
    let new = home.run_on("salon", &["kit", "print", "-o", "words"]).unwrap();
    assert_ne!(old, new);

    let shares = split(&home).unwrap();
    recover(&mut home, &old, &shares, &chalet).unwrap();
}

/// Splits the new kit into three shares, of which two are needed; returns their files.
fn split(home: &Home) -> Result<Vec<String>> {
    let dir = home.lab.radiator("neuf")?.dir().join("shares");
    let to = dir.to_string_lossy().into_owned();
    home.run_on("salon", &["kit", "split", "--among", "alpes,plaine,riviere", "--needed", "2", "--to", &to])?;
    let kit = json_output(home, "salon", &["kit", "show", "-o", "json"])?;
    ensure!(kit["split"]["needed"] == 2 && kit["split"]["of"] == 3, "{kit}");
    Ok(["1-of-3-alpes", "2-of-3-plaine", "3-of-3-riviere"]
        .map(|share| format!("{to}/share-{share}.txt"))
        .into())
}

fn replace_kit(home: &Home) -> Result<()> {
    home.run_on("salon", &["kit", "replace", "--yes"])?;
    let again = home.expect_refusal_on("salon", &["kit", "replace", "--yes"])?;
    ensure!(again.contains("replaced already"), "{again}");

    let show = ["kit", "show", "-o", "json"];
    let announced = wait_for_json(home, "salon", &show, "the new kit to be announced", |output| {
        output["waits"][0]["announced_ms"].is_u64()
    })?;
    ensure!(announced["waits"][0]["friend"] == "alpes" && announced["printed_ms"].is_null(), "{announced}");
    let words = announced["waits"][0]["words"].clone();

    let list = ["friend", "ls", "-o", "json"];
    let received = wait_for_json(home, "chalet", &list, "alpes to know the new kit", |output| {
        output["items"][0]["kit_claims"][0].is_array()
    })?;
    ensure!(
        received["items"][0]["kit_claims"] == Value::from(vec![words.clone()]),
        "{received} is not {words}"
    );

    // Backups work as before, in both directions.
    home.run_on("salon", &["backup", "run", "notes"])?;
    let status = json_output(home, "chalet", &["status", "-o", "json"])?;
    ensure!(status["warnings"].to_string().contains("recovery kit was replaced"), "{status}");

    home.run_on("chalet", &["friend", "confirm", "maison", "--yes"])?;
    wait_for_json(home, "salon", &show, "alpes to accept the new kit", |output| {
        output["made_ms"].is_u64() && output["waits"].is_null()
    })?;
    let events = home.run_on("salon", &["events"])?;
    ensure!(events.contains("destroy it") && !events.contains("has lost something"), "{events}");

    for args in [&["backup", "run"][..], &["backup", "check", "notes"]] {
        home.run_on("salon", args)?;
    }
    wait_for_json(home, "salon", &["backup", "ls", "-o", "json"], "all backups to be verified", |output| {
        let lines = output["items"].as_array().cloned().unwrap_or_default();
        lines.len() == 2 && lines.iter().all(|line| line["state"] == "proved")
    })?;
    Ok(())
}

/// The home is lost: it can be recovered only with enough shares of the kit that was confirmed last.
fn recover(home: &mut Home, old: &str, shares: &[String], friend: &str) -> Result<()> {
    home.lab.radiator("salon")?.power_off()?;
    let listen = home.listener("neuf")?;
    let paper = home.lab.radiator("neuf")?.dir().join("paper");
    let path = paper.to_string_lossy().into_owned();
    let args = ["--friend", friend, "--radiator", "salon", "--listen", &listen, "--others-are-unplugged"];
    let with = |given: &[&'static str], papers: &[&str]| -> Vec<String> {
        let papers = given.iter().zip(papers).flat_map(|(flag, paper)| [*flag, *paper]);
        ["recover", "--yes"].into_iter().chain(papers).chain(args).map(str::to_owned).collect()
    };
    fn strs(all: &[String]) -> Vec<&str> {
        all.iter().map(String::as_str).collect()
    }

    std::fs::write(&paper, old)?;
    let output = home.expect_refusal_on("neuf", &strs(&with(&["--kit"], &[&path])))?;
    ensure!(output.contains("does not know this home") && output.contains("try the other paper"), "{output}");
    let output = home.expect_refusal_on("neuf", &strs(&with(&["--share"], &[&shares[2]])))?;
    ensure!(output.contains("one more share") && output.contains("any of 1, 2"), "{output}");
    let output = home.run_on("neuf", &strs(&with(&["--share"; 2], &[&shares[2], &shares[0]])))?;
    ensure!(output.contains("maison is recovered from alpes") && !output.contains("generation"), "{output}");

    home.start_units("neuf", true)?;
    home.switch_to("neuf");
    home.wait(180, "the notes with their data", |s| {
        s.service("notes")
            .is_some_and(|n| n.state == ServiceState::Runs && n.active.as_deref() == Some("salon"))
    })?;
    Ok(())
}
