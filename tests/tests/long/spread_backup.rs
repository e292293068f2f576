//! A home spreads its notes over five friends. Friends go away and return, one damages its shares, and the kit is
//! replaced. Then the home burns down, and is recovered from the 24 words while two friends are away.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_api::backups::{BackupLine, SpreadLine};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::friends::{WAIT_TIMEOUT, files};
use thermidor_tests::homes::recovery::{confirm_on, in_notes, json_output};

/// Each home has one radiator of the same name.
const FRIENDS: [&str; 5] = ["alpes", "plaine", "lac", "port", "colline"];

#[test]
fn a_spread_backup_outlasts_absent_and_damaged_friends_a_new_kit_and_a_fire() {
    let mut home = form().unwrap();
    first_backup(&home).unwrap();
    the_backup_of_an_unchanged_volume_is_skipped(&home).unwrap();
    one_friend_is_away(&home).unwrap();
    a_friend_damages_its_shares(&home).unwrap();
    the_kit_is_replaced(&home).unwrap();
    the_folders_are_joined(&home).unwrap();
    the_home_burns_down(&mut home).unwrap();
    a_friend_leaves_and_another_keeps_a_copy_too(&home).unwrap();
    friends_are_removed(&home).unwrap();
}

fn maison_yaml(backup: &str) -> String {
    format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  notes:\n    \
         image: debian:trixie-slim\n    command: [ sleep, infinity ]\n    volumes: [ \"notes:/data\" ]\n    \
         stop_grace_period: 1s\n{backup}volumes: {{ notes: {{ size: 64m }} }}\n"
    )
}

fn form() -> Result<Home> {
    let options = Options::beside(&thermidor_tests::program("thermidor")?)
        .with_images(&[], &|text| eprintln!("{text}"))?;
    let machines = [&["salon", "neuf"], &FRIENDS[..]].concat();
    let lab = Lab::new(&format!("spread-{}", std::process::id()), &machines, options)?;
    lab.engines_ready()?;
    let mut home = Home::new(lab, "salon");
    home.create_and_apply("maison", "salon", &maison_yaml(""), "notes")?;

    for friend in FRIENDS {
        let address = home.lab.radiator(friend)?.address();
        let yaml = format!(
            "home: {friend}\nradiators: {{ {friend}: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    \
             recipe: vault\n    settings: {{ addresses: [\"{address}\"], lend: 32m }}\n    \
             volumes: [ \"vault:/srv/vault\" ]\nvolumes: {{ vault: {{ size: 128m }} }}\n"
        );
        home.create_and_apply(friend, friend, &yaml, "vault")?;
        home.befriend(friend, "salon", "maison")?;
        home.wait_for_friend(WAIT_TIMEOUT.as_secs(), "salon", friend)?;
    }

    home.switch_to("salon");
    Ok(home)
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let mut last = None;
    let result = until(WAIT_TIMEOUT, what, || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(poll().unwrap_or_else(|error| {
            last = Some(error);
            None
        }))
    });
    result.with_context(|| format!("last: {last:?}"))
}

/// Waits until `backup ls` shows the spread backup in some state.
fn wait_for_spread(
    home: &Home,
    machine: &str,
    what: &str,
    condition: impl Fn(&BackupLine, &SpreadLine) -> bool,
) -> Result<()> {
    wait_for(what, || {
        let lines: Vec<BackupLine> = serde_json::from_value(
            json_output(home, machine, &["backup", "ls", "-o", "json"])?["items"].take(),
        )?;
        let line = lines.iter().find(|line| line.friend == "spread").context("there is no spread backup")?;
        ensure!(line.spread.as_ref().is_some_and(|spread| condition(line, spread)), "{line:?}");
        Ok(Some(()))
    })
}

fn is_whole(line: &BackupLine, spread: &SpreadLine) -> bool {
    let is_well = spread.friends.iter().all(|friend| friend.complete && friend.trouble.is_none());
    line.proved_ms.is_some() && line.failure.is_none() && spread.bears == Some(2) && is_well
}

fn folder(home: &Home, friend: &str) -> Result<PathBuf> {
    Ok(home.lab.radiator(friend)?.paths()?.volume("vault").join("mnt/friends/maison/repo/notes.spread"))
}

fn write_note(home: &Home, name: &str) -> Result<()> {
    in_notes(home, "salon", &format!("head -c 3000000 /dev/urandom > /data/{name}; sync -f /data")).map(drop)
}

/// Stops or starts a friend's vault.
fn set_vault(home: &Home, friend: &str, verb: &str) -> Result<()> {
    home.run_on(friend, &["service", verb, "vault"])?;
    wait_for(&format!("{friend}'s vault to {verb}"), || {
        let running = home.lab.radiator(friend)?.run("docker", &["ps", "-q"])?;
        Ok((running.trim().is_empty() == (verb == "stop")).then_some(()))
    })
}

fn set_spread_interval(home: &Home, every: &str) -> Result<()> {
    let friends = FRIENDS.join(", ");
    home.apply(&maison_yaml(&format!("    backup: {{ every: {every}, retry: 5s, spread: [{friends}] }}\n")))?;
    Ok(())
}

fn first_backup(home: &Home) -> Result<()> {
    write_note(home, "first")?;
    let mistyped =
        home.apply(&maison_yaml("    backup: { every: 12h, spread: [alpes, plaine, lac, port, coline] }\n"));
    ensure!(
        mistyped
            .is_err_and(|e| format!("{e:#}").contains("names coline, but there is no such place or friend"))
    );

    set_spread_interval(home, "12h")?;
    wait_for_spread(
        home,
        "salon",
        "a backup, a test restore and challenges by themselves",
        |line, spread| is_whole(line, spread) && line.drilled_ms.is_some() && line.kept_ranges >= 5,
    )?;

    for friend in FRIENDS {
        let stored: u64 = files(&folder(home, friend)?)?.iter().map(|(_, bytes)| bytes).sum();
        ensure!((1_000_000..1_050_000).contains(&stored), "{friend} stores {stored} of 3,000,000 bytes");
    }

    let printed = home.run_on("salon", &["backup", "ls"])?;
    ensure!(
        printed.contains("notes is spread: 3 of 5 friends are needed, and 2 more may be lost."),
        "{printed}"
    );
    let printed = home.run_on("salon", &["backup", "ls", "notes"])?;
    ensure!(printed.contains("spread"), "{printed}");
    Ok(())
}

fn the_backup_of_an_unchanged_volume_is_skipped(home: &Home) -> Result<()> {
    home.run_on("salon", &["backup", "run", "notes"])?;
    set_spread_interval(home, "1m")?;
    // The first backup of a day is made, and so is the one after a prune.
    wait_for_spread(home, "salon", "a backup to be skipped", |line, spread| {
        is_whole(line, spread) && line.proved_ms > line.made_ms
    })?;
    set_spread_interval(home, "12h")
}

/// Returns the output of `status` without its line breaks.
fn plain_status(home: &Home) -> Result<String> {
    Ok(Vec::from_iter(home.run_on("salon", &["status"])?.split_whitespace()).join(" "))
}

fn one_friend_is_away(home: &Home) -> Result<()> {
    set_vault(home, "lac", "stop")?;
    write_note(home, "second")?;
    home.run_on("salon", &["backup", "run", "notes"])?;
    let status = plain_status(home)?;
    ensure!(status.contains("1 more may be lost; lac is not available"), "{status}");

    set_vault(home, "lac", "start")?;
    wait_for_spread(home, "salon", "lac to be filled by itself", is_whole)
}

fn a_friend_damages_its_shares(home: &Home) -> Result<()> {
    let (share, _) = files(&folder(home, "port")?.join("data"))?
        .into_iter()
        .max_by_key(|(_, bytes)| *bytes)
        .context("a share")?;
    let intact = std::fs::read(&share)?;
    std::fs::write(&share, &intact[..intact.len() / 2])?;

    home.run_on("salon", &["backup", "check", "notes"])?;
    wait_for_spread(home, "salon", "port to be named and repaired", |line, spread| {
        let named = spread.friends.iter().filter(|friend| friend.fault.is_some());
        is_whole(line, spread) && named.map(|friend| &friend.friend).eq(["port"])
    })?;
    ensure!(std::fs::read(&share)? == intact, "the share is still damaged");

    ensure!(plain_status(home)?.contains("it was found that port"), "the status does not name port");
    let events = home.run_on("salon", &["events"])?;
    ensure!(events.contains("port has not kept its part of the backup of notes"), "{events}");
    Ok(())
}

fn the_kit_is_replaced(home: &Home) -> Result<()> {
    home.run_on("salon", &["kit", "replace", "--yes"])?;
    for (number, friend) in FRIENDS.into_iter().enumerate() {
        wait_for(&format!("{friend} to hear of the new kit"), || {
            let claims =
                json_output(home, friend, &["friend", "ls", "-o", "json"])?["items"][0]["kit_claims"].take();
            Ok(claims.as_array().is_some_and(|claims| !claims.is_empty()).then_some(()))
        })?;
        home.run_on(friend, &["friend", "confirm", "maison", "--yes"])?;
        if number == 1 {
            // Some friends know the new kit, and the others the old one.
            wait_for("a backup during the change", || {
                Ok(home.run_on("salon", &["backup", "run", "notes"]).ok())
            })?;
        }
    }

    wait_for("the old key to be announced for deletion", || {
        home.run_on("salon", &["backup", "run", "notes"])?;
        Ok(is_announced(home, "alpes", "keys")?.then_some(()))
    })?;
    wait_for_spread(
        home,
        "salon",
        "all friends with the new kit, and no further one named",
        |line, spread| {
            is_whole(line, spread)
                && spread.friends.iter().filter(|friend| friend.fault.is_some()).count() == 1
        },
    )
}

/// Joins the friends' folders on the empty machine, and reads the result with the stock restic.
fn the_folders_are_joined(home: &Home) -> Result<()> {
    let neuf = home.lab.radiator("neuf")?;
    let path = |name: &str| neuf.dir().join(name).display().to_string();
    std::fs::write(path("paper"), home.run_on("salon", &["kit", "print", "-o", "words"])?)?;

    let mut folders = Vec::new();
    for friend in &FRIENDS[2..] {
        std::fs::create_dir(path(friend))?;
        let copied = std::process::Command::new("cp")
            .arg("-r")
            .arg(folder(home, friend)?)
            .arg(path(friend))
            .status()?;
        ensure!(copied.success());
        folders.push(path(&format!("{friend}/notes.spread")));
    }

    let out = path("joined");
    let paper = path("paper");
    let printed = home.expect_refusal_on("neuf", &["backup", "join", &out, &folders[0], &folders[1]])?;
    ensure!(printed.contains("needs the folders of 3 different friends"), "{printed}");

    // An interrupted upload leaves such a file.
    std::fs::write(format!("{}/index/{}", folders[0], "0".repeat(64)), "left over")?;
    home.run_on("neuf", &["backup", "join", &out, &folders[0], &folders[1], &folders[2], "--kit", &paper])?;

    let shares = files(&PathBuf::from(&folders[0]).join("data"))?;
    std::fs::remove_file(&shares.iter().max_by_key(|(_, bytes)| *bytes).context("a share")?.0)?;
    let printed = home.expect_refusal_on(
        "neuf",
        &["backup", "join", &path("short"), &folders[0], &folders[1], &folders[2], "--kit", &paper],
    )?;
    ensure!(printed.contains("`restic check` has failed"), "{printed}");

    let dump =
        format!("restic --no-cache -r {out} -p {out}.password dump latest /volumes/notes/second | sha256sum");
    let joined = neuf.run("sh", &["-c", &dump])?;
    let live = in_notes(home, "salon", "sha256sum < /data/second")?;
    ensure!(joined.trim() == live, "{joined} is not {live}");
    Ok(())
}

fn the_home_burns_down(home: &mut Home) -> Result<()> {
    let sums = "sha256sum /data/first /data/second";
    let before = in_notes(home, "salon", sums)?;
    wait_for("all backups to be made", || Ok(home.run_on("salon", &["backup", "run"]).ok()))?;
    home.lab.radiator("salon")?.power_off()?;
    FRIENDS[..2].iter().try_for_each(|friend| set_vault(home, friend, "stop"))?;

    let paper = home.lab.radiator("neuf")?.dir().join("paper").display().to_string();
    let friend = home.lab.radiator("colline")?.address().to_string();
    let listen = home.listener("neuf")?;
    let recover = [
        "recover",
        "--yes",
        "--kit",
        &paper,
        "--friend",
        &friend,
        "--radiator",
        "salon",
        "--listen",
        &listen,
    ];
    home.run_on("neuf", &[&recover[..], &["--others-are-unplugged", "--accept-older"]].concat())?;
    home.start_units("neuf", true)?;
    home.switch_to("neuf");
    let after = wait_for("the notes with their data", || in_notes(home, "neuf", sums).map(Some))?;
    ensure!(after == before, "{after} is not {before}");

    FRIENDS[..2].iter().try_for_each(|friend| set_vault(home, friend, "start"))?;
    FRIENDS.iter().try_for_each(|friend| confirm_on(home, friend, 2))?;
    wait_for("a backup of the recovered home", || {
        home.run_on("neuf", &["backup", "run", "notes"]).map(Some)
    })?;
    wait_for_spread(home, "neuf", "five complete friends", is_whole)
}

fn a_friend_leaves_and_another_keeps_a_copy_too(home: &Home) -> Result<()> {
    let forget = ["backup", "forget", "notes", "--at", "alpes", "--yes"];
    let printed = home.expect_refusal_on("neuf", &forget)?;
    ensure!(printed.contains("alpes keeps a share"), "{printed}");

    home.apply(&maison_yaml(&format!(
        "    backup: {{ every: 12h, retry: 5s, to: [port], spread: [{}] }}\n",
        FRIENDS[1..].join(", ")
    )))?;
    wait_for("a copy and the shares", || home.run_on("neuf", &["backup", "run", "notes"]).map(Some))?;
    let copy: u64 =
        files(&folder(home, "port")?.with_file_name("notes"))?.iter().map(|(_, bytes)| bytes).sum();
    ensure!(copy > 6_000_000, "the copy has {copy} bytes");

    home.run_on("neuf", &forget)?;
    ensure!(is_announced(home, "alpes", "snapshots")?, "alpes keeps its snapshots");
    Ok(())
}

/// Whether a friend was told to delete files of that kind from its shares.
fn is_announced(home: &Home, friend: &str, kind: &str) -> Result<bool> {
    let records = files(&folder(home, friend)?.join("../../records"))?;
    let mut lists = records
        .iter()
        .filter_map(|(path, _)| serde_json::from_slice::<Value>(&std::fs::read(path).ok()?).ok());
    let has_kind =
        |list: &Value| list["blobs"].as_array().is_some_and(|all| all.iter().any(|blob| blob[0] == kind));
    Ok(lists.any(|list| list["folder"] == "notes.spread" && has_kind(&list)))
}

fn friends_are_removed(home: &Home) -> Result<()> {
    let printed = home.expect_refusal_on("neuf", &["friend", "rm", "alpes"])?;
    ensure!(
        printed.contains("Without alpes, 4 friends have their shares of notes; a restore needs 3"),
        "{printed}"
    );

    for friend in &FRIENDS[..2] {
        home.run_on("neuf", &["friend", "rm", friend, "--yes"])?;
    }
    let printed = home.expect_refusal_on("neuf", &["friend", "rm", "lac", "--yes"])?;
    ensure!(printed.contains("lac is one of the last friends with shares of notes"), "{printed}");
    let printed =
        home.expect_refusal_on("neuf", &["backup", "forget", "notes", "--at", "spread", "--yes"])?;
    ensure!(printed.contains("are still spread"), "{printed}");

    home.apply(&maison_yaml(""))?;
    wait_for("the shares to be deleted", || {
        home.run_on("neuf", &["backup", "forget", "notes", "--at", "spread", "--yes"]).map(Some)
    })?;
    home.run_on("neuf", &["friend", "rm", "lac", "--yes"]).map(drop)
}
