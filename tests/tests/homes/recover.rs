//! A home that lost its only radiator is recovered on an empty machine from the 24 words and a friend's address, and
//! its service starts with its data. Then the running home does restores that replace the data, are undone, kept, or
//! go into a folder.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_backup::recovery_kit::Kit;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::recovery::{
    confirm, form, in_notes, json_output, wait_for_backup, wait_until_backups_allowed,
};

#[test]
fn a_home_burns_down_and_comes_back_from_the_words_on_paper() {
    let mut home = form("recover", "every: 1h, retry: 5s", "lend: 64m").unwrap();
    let chalet = home.lab.radiator("chalet").unwrap().address();
    let (words, sum) = burn(&home).unwrap();
    recover(&mut home, &words, &sum, &chalet.to_string()).unwrap();
    old_radiator_stands_down(&home, &sum).unwrap();
    restore_in_running_home(&home, &sum).unwrap();
}

/// Backs up everything to the friend, prints the words, and cuts the power. Returns the words and the data's checksum.
fn burn(home: &Home) -> Result<(String, String)> {
    let words = home.run_on("salon", &["kit", "print", "-o", "words"])?;
    let sum = in_notes(home, "salon", "sha256sum /data/it")?;
    let folder = home.lab.radiator("salon")?.dir();
    std::fs::write(folder.join(".env"), "NOTE=kept\n")?;
    home.run_on("salon", &["apply", &folder.join("home.yaml").to_string_lossy(), "--yes"])?;

    home.run_on("salon", &["backup", "run"])?;
    wait_for_backup(home, "salon", "notes")?;
    wait_for_backup(home, "salon", "home-itself")?;
    home.lab.radiator("salon")?.power_off()?;
    Ok((words, sum))
}

fn recover(home: &mut Home, words: &str, sum: &str, friend: &str) -> Result<()> {
    let listen = home.listener("neuf")?;
    let paper = home.lab.radiator("neuf")?.dir().join("paper");
    let paper_path = paper.to_string_lossy().into_owned();
    let arguments = |more: &'static str| {
        let all = [
            "recover",
            "--yes",
            "--kit",
            &paper_path,
            "--friend",
            friend,
            "--radiator",
            "salon",
            "--listen",
            &listen,
        ];
        let mut all: Vec<_> = all.into_iter().map(str::to_owned).collect();
        if !more.is_empty() {
            all.push(more.to_owned());
        }
        all
    };
    let refused = |home: &Home, args: &[String]| {
        home.expect_refusal_on("neuf", &args.iter().map(String::as_str).collect::<Vec<_>>())
    };

    // Two words are swapped. The checksum overlooks one swap in 256.
    let swapped = |other: usize| {
        let mut wrong: Vec<&str> = words.split_whitespace().collect();
        wrong.swap(3, other);
        wrong.join(" ")
    };
    let wrong =
        (11..24).map(swapped).find(|wrong| Kit::read(wrong).is_err()).context("no swap is noticed")?;
    std::fs::write(&paper, wrong)?;
    let output = refused(home, &arguments("--others-are-unplugged"))?;
    ensure!(output.contains("one of the words is wrong, or their order is"), "{output}");

    std::fs::write(&paper, words)?;
    let output = refused(home, &arguments(""))?;
    ensure!(output.contains("this was a rehearsal") && output.contains("--others-are-unplugged"), "{output}");

    let args = arguments("--others-are-unplugged");
    let output = home.run_on("neuf", &args.iter().map(String::as_str).collect::<Vec<_>>())?;
    ensure!(output.contains("maison is recovered from alpes") && !output.contains("generation"), "{output}");
    ensure!(output.contains("notes starts once its data is restored"), "{output}");
    let output = refused(home, &args)?;
    ensure!(output.contains("belongs to a home already"), "{output}");
    start_recovered_home(home, sum)
}

/// Starts the recovered home, checks its data and its source files, and has the friend confirm the recovery.
fn start_recovered_home(home: &mut Home, sum: &str) -> Result<()> {
    home.start_units("neuf", true)?;
    home.switch_to("neuf");
    home.wait(180, "the notes with their data", |s| {
        s.service("notes")
            .is_some_and(|n| n.state == ServiceState::Runs && n.active.as_deref() == Some("salon"))
    })?;
    let now = in_notes(home, "neuf", "sha256sum /data/it")?;
    ensure!(now == sum, "{now} is not {sum}");

    let folder = home.lab.radiator("neuf")?.dir().join("sources");
    let file = home.run_on("neuf", &["home-yaml", "--to", &folder.to_string_lossy()])?;
    ensure!(std::fs::read_to_string(folder.join(".env"))? == "NOTE=kept\n");
    ensure!(home.run_on("neuf", &["apply", file.trim()])?.trim() == "nothing changes");

    // The friend accepts no new backup until a person there has confirmed the recovery.
    let output = home.expect_refusal_on("neuf", &["backup", "run", "notes"])?;
    ensure!(output.contains("until somebody there confirms the recovery"), "{output}");
    confirm(home, 2)?;
    wait_until_backups_allowed(home)
}

/// The lost radiator gets power again, with its old disk. It learns from the friend that its home was recovered
/// elsewhere, stops its services, reports that, and does the same after another start. The recovered home is not
/// affected.
fn old_radiator_stands_down(home: &Home, sum: &str) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let stands_down = |what: &str| {
        // The old radiator contacts its friend within two minutes. The friend has the message within two minutes after
        // the confirmation.
        until(Duration::from_secs(360), what, || {
            std::thread::sleep(Duration::from_secs(1));
            let output = json_output(home, "salon", &["status", "-o", "json"]).unwrap_or_default();
            let notes =
                output["services"].as_array().and_then(|all| all.iter().find(|s| s["name"] == "notes"));
            let is_down = notes.is_some_and(|notes| notes["state"] == "down");
            Ok((is_down && output["outlived"]["stands_down"] == true).then_some(output))
        })
    };

    salon.power_on()?;
    salon.engine_ready()?;
    let output = stands_down("the old radiator to stand down")?;
    ensure!(output["generation"] == 1 && output["outlived"]["generation"] == 2, "{output}");
    ensure!(output["outlived"]["from"] == "alpes", "{output}");
    let warning = output["warnings"][0].as_str().unwrap_or_default().to_owned();
    ensure!(warning.contains("recovered or rescued elsewhere"), "{warning}");
    ensure!(warning.contains("its data is kept") && warning.contains("thermidor join TOKEN"), "{warning}");

    let events = home.run_on("salon", &["events"])?;
    ensure!(events.contains("recovered or rescued elsewhere"), "{events}");
    let running = || salon.run("docker", &["ps", "-q", "--filter", "label=thermidor.home"]);
    ensure!(running()?.trim().is_empty(), "a container still runs: {}", running()?);
    for args in [&["move", "notes", "salon"][..], &["backup", "run", "notes"], &["resume"]] {
        let output = home.expect_refusal_on("salon", args)?;
        ensure!(output.contains("rescued elsewhere") || output.contains("--kit-was-stolen"), "{output}");
    }

    // This is stored, so another start changes nothing.
    salon.power_off()?;
    salon.power_on()?;
    salon.engine_ready()?;
    stands_down("the old radiator to stand down at once after another start")?;
    ensure!(running()?.trim().is_empty(), "a container runs after the start: {}", running()?);

    let now = in_notes(home, "neuf", "sha256sum /data/it")?;
    ensure!(now == sum, "{now} is not {sum}");
    let output = json_output(home, "neuf", &["status", "-o", "json"])?;
    ensure!(output["generation"] == 2 && output["outlived"].is_null(), "{output}");
    home.run_on("neuf", &["backup", "run", "notes"])?;
    Ok(())
}

/// Restores, undoes and keeps in the recovered home.
fn restore_in_running_home(home: &Home, sum: &str) -> Result<()> {
    // This waits, because the container may just be restarting.
    let wait_for_notes = |what: &str| -> Result<()> {
        let mut last = String::new();
        let result = until(Duration::from_secs(60), "the notes as they should be", || {
            std::thread::sleep(Duration::from_millis(300));
            last = in_notes(home, "neuf", "sha256sum /data/it; cat /data/since 2>/dev/null || :")
                .unwrap_or_default();
            Ok((last == what).then_some(()))
        });
        result.with_context(|| format!("{last} instead of {what}"))
    };

    in_notes(home, "neuf", "echo changed > /data/it; echo since > /data/since; sync -f /data")?;
    let changed = in_notes(home, "neuf", "sha256sum /data/it; cat /data/since")?;
    home.run_on("neuf", &["restore", "notes", "--yes", "--from", "alpes"])?;
    wait_for_notes(sum)?;
    home.run_on("neuf", &["restore", "notes", "--yes", "--undo"])?;
    wait_for_notes(&changed)?;

    let output = home.expect_refusal_on("neuf", &["restore", "notes", "--path", "notes/it"])?;
    ensure!(output.contains("--keep"), "{output}");
    home.run_on("neuf", &["restore", "notes", "--yes", "--keep"])?;
    wait_for_notes(&changed)?;

    // Restores one file beside the existing one, which differs.
    home.run_on("neuf", &["restore", "notes", "--path", "notes/it"])?;
    wait_for_notes(&changed)?;
    let beside = in_notes(home, "neuf", "cat /data/it.restored-* | sha256sum")?;
    ensure!(sum.starts_with(beside.trim_end_matches(['-', ' '])), "{beside} is not {sum}");

    let dir = home.lab.radiator("neuf")?.dir().join("look");
    home.run_on("neuf", &["restore", "notes", "--to", &dir.to_string_lossy()])?;
    let there = std::fs::metadata(dir.join("notes/it")).context("the file in the folder")?;
    ensure!(there.len() == 2_000_000, "{} bytes", there.len());
    Ok(())
}
