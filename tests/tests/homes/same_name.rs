//! Two homes are both called maison. Each gives the other another name; one backs up, burns down, and comes back from
//! its 24 words with its own name and its data.

use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::recovery::{
    WAIT_TIMEOUT, create_homes_with_lender, declare_backups, in_notes, wait_for_backup,
};

#[test]
fn two_homes_of_one_name_pair_back_up_and_recover() {
    let mut home = create_homes_with_lender("same-name", "lend: 64m", "maison").unwrap();
    let chalet = home.lab.radiator("chalet").unwrap().address().to_string();
    both_learn_of_the_clash(&home, &chalet).unwrap();
    pair(&home, &chalet).unwrap();

    declare_backups(&home, "every: 1h, retry: 5s").unwrap();
    let sum = in_notes(&home, "salon", "sha256sum /data/it").unwrap();
    let words = back_up_and_burn(&home).unwrap();

    recover(&mut home, &words, &chalet).unwrap();
    assert_eq!(in_notes(&home, "neuf", "sha256sum /data/it").unwrap(), sum);
}

/// Repeats a command until it succeeds and prints this text.
fn repeat_until(home: &Home, machine: &str, args: &[&str], text: &str) -> Result<()> {
    until(WAIT_TIMEOUT, &format!("`thermidor {}` to succeed with `{text}`", args.join(" ")), || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(home.run_on(machine, args).is_ok_and(|output| output.contains(text)).then_some(()))
    })?;
    Ok(())
}

fn both_learn_of_the_clash(home: &Home, chalet: &str) -> Result<()> {
    let output =
        home.expect_refusal_on("salon", &["friend", "accept", &home.friends_code("chalet")?, chalet])?;
    ensure!(output.contains("both homes are called `maison`") && output.contains("--as NAME"), "{output}");
    repeat_until(home, "chalet", &["events"], "--as NAME")
}

fn pair(home: &Home, chalet: &str) -> Result<()> {
    let code = home.run_on("chalet", &["friend", "invite", "--no-wait", "--as", "bobs"])?;
    home.run_on("salon", &["friend", "accept", code.trim(), chalet, "--as", "alpes", "--yes"])?;
    repeat_until(home, "chalet", &["friend", "confirm", "bobs", "--yes"], "")
}

/// Returns the words of the recovery kit.
fn back_up_and_burn(home: &Home) -> Result<String> {
    let words = home.run_on("salon", &["kit", "print", "-o", "words"])?;
    // The vault starts again for its first friend that has another name for it.
    repeat_until(home, "salon", &["backup", "run"], "")?;
    wait_for_backup(home, "salon", "notes")?;
    wait_for_backup(home, "salon", "home-itself")?;
    home.lab.radiator("salon")?.power_off()?;
    Ok(words)
}

fn recover(home: &mut Home, words: &str, chalet: &str) -> Result<()> {
    let paper = home.lab.radiator("neuf")?.dir().join("paper");
    std::fs::write(&paper, words)?;
    let paper = paper.display().to_string();
    let listen = home.listener("neuf")?;

    let mut args =
        vec!["recover", "--yes", "--kit", paper.as_str(), "--friend", chalet, "--radiator", "salon"];
    args.extend(["--listen", listen.as_str(), "--others-are-unplugged"]);
    let output = home.run_on("neuf", &args)?;
    ensure!(
        output.contains("maison is recovered from alpes") && output.contains("friend confirm bobs"),
        "{output}"
    );

    home.start_units("neuf", true)?;
    home.switch_to("neuf");
    home.wait(180, "the notes with their data", |s| s.runs_on("notes") == Some("salon")).map(drop)
}
