//! Two homes on one network become friends by a code, back up to each other's vault with the real restic, and end their
//! friendship.

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::friends::without_backups;
use thermidor_tests::program;

/// The radiators of the homes maison and alpes.
const RADIATORS: [&str; 2] = ["salon", "chalet"];
/// How long a change of friends may take to reach the vault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The size of the service's data.
const DATA_BYTES: u64 = 8 << 20;

/// The fields of `friend ls -o json` that are used here.
#[derive(Debug, Clone, Deserialize)]
struct Friend {
    home: String,
    confirmed: bool,
    reachable: Option<bool>,
    reach: String,
    lent_bytes: Option<u64>,
    used_bytes: Option<u64>,
    newest_there_ms: Option<u64>,
    newest_here_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct Friends {
    items: Vec<Friend>,
}

fn friends(home: &Home, radiator: &str) -> Result<Vec<Friend>> {
    let output = home.lab.radiator(radiator)?.thermidor(&["friend", "ls", "-o", "json"], 60)?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice::<Friends>(&output.stdout)?.items)
}

/// Waits until the list of a home's friends meets a condition.
fn wait(home: &Home, radiator: &str, what: &str, wanted: impl Fn(&[Friend]) -> bool) -> Result<Vec<Friend>> {
    let mut last = Vec::new();
    let result = until(SETTLE_TIMEOUT, what, || {
        std::thread::sleep(Duration::from_millis(300));
        last = friends(home, radiator).unwrap_or_default();
        Ok(wanted(&last).then(|| last.clone()))
    });
    result.with_context(|| format!("{radiator}'s friends are {last:?}"))
}

fn vault(home: &Home, radiator: &str, terms: &str) -> Result<String> {
    let machine = home.lab.radiator(radiator)?;
    // As behind DS-Lite, alpes is reached only over IPv6.
    let ipv6 = format!("fd00:77::{}", machine.port());
    machine.run("ip", &["addr", "replace", &format!("{ipv6}/64"), "dev", "eth0", "nodad"])?;
    let address = if radiator == "chalet" { format!("[{ipv6}]:7746") } else { machine.address().to_string() };
    Ok(format!(
        "  vault:\n    recipe: vault\n    settings: {{ addresses: [\"{address}\"], lend: 64m{terms} }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\n"
    ))
}

#[test]
fn two_homes_become_friends_back_up_to_one_another_and_part() {
    let name = format!("friends-{}", std::process::id());
    let options =
        Options::beside(&program("thermidor").unwrap()).with_images(&[], &|text| eprintln!("{text}"));
    let lab = Lab::new(&name, &RADIATORS, options.unwrap()).unwrap();
    lab.engines_ready().unwrap();
    let mut home = Home::new(lab, RADIATORS[0]);
    let [salon, chalet] = RADIATORS;

    // Maison has data to back up; alpes accepts 512 KiB/s.
    let fill = format!(
        "test -e /data/it || {{ head -c {DATA_BYTES} /dev/urandom > /data/it; sync -f /data; }}; exec sleep infinity"
    );
    let maison = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n{}  notes:\n    \
         image: debian:trixie-slim\n    command: [ sh, -c, \"{fill}\" ]\n    volumes: [ \"notes:/data\" ]\n    \
         stop_grace_period: 1s\n    backup: {{ every: 1h, to: [alpes] }}\n\
         volumes: {{ vault: {{ size: 128m }}, notes: {{ size: 64m }} }}\n",
        vault(&home, salon, "").unwrap()
    );
    let alpes = format!(
        "home: alpes\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n{}\
         volumes: {{ vault: {{ size: 256m }} }}\n",
        vault(&home, chalet, ", friends: { maison: { lend: 96m, up: 512k } }").unwrap()
    );

    home.create_and_apply("maison", salon, &without_backups(&maison), "vault").unwrap();
    home.wait(60, "the notes to run", |s| s.runs_on("notes").is_some()).unwrap();
    home.create_and_apply("maison", chalet, &alpes.replace("home: alpes", "home: maison"), "vault").unwrap();

    the_second_home_of_one_name_is_renamed(&home, &alpes).unwrap();
    become_friends(&home).unwrap();
    home.switch_to(salon);
    home.apply(&maison).unwrap();
    backs_up(&home).unwrap();
    part(&home).unwrap();
}

fn the_second_home_of_one_name_is_renamed(home: &Home, alpes: &str) -> Result<()> {
    let [salon, chalet] = RADIATORS;
    let address = home.lab.radiator(salon)?.address().to_string();
    let output =
        home.expect_refusal_on(chalet, &["friend", "accept", &home.friends_code(salon)?, &address])?;
    ensure!(
        output.contains("both homes are called `maison`") && output.contains("formerly: maison"),
        "{output}"
    );

    // From now on its vault has the old name in memory.
    let has_opened = || {
        let log = home.lab.radiator(chalet)?.thermidor(&["logs", "vault"], 60)?;
        Ok(String::from_utf8_lossy(&log.stdout).contains("the vault accepts connections").then_some(()))
    };
    until(SETTLE_TIMEOUT, "the vault to open", has_opened)?;

    let file = home.lab.radiator(chalet)?.dir().join("renamed.yaml");
    std::fs::write(&file, format!("formerly: maison\n{alpes}"))?;
    home.run_on(chalet, &["apply", &file.display().to_string(), "--yes"]).map(drop)
}

fn become_friends(home: &Home) -> Result<()> {
    let [salon, chalet] = RADIATORS;
    let address = home.lab.radiator(salon)?.address().to_string();
    let invite = || home.friends_code(salon);
    // A code with a typing error can be entered again. A valid but wrong code uses up the only attempt.
    let void = invite()?;
    let code = invite()?;
    let typo = home.expect_refusal_on(chalet, &["friend", "accept", "abandon-abilty-able", &address])?;
    ensure!(typo.contains("word 2, `abilty`"), "{typo}");
    let wrong = home.expect_refusal_on(chalet, &["friend", "accept", &void, &address])?;
    ensure!(wrong.contains("the codes differ"), "{wrong}");
    let burnt = home.expect_refusal_on(chalet, &["friend", "accept", &code, &address])?;
    ensure!(burnt.contains("this code has been used"), "{burnt}");
    ensure!(
        friends(home, salon)?.is_empty() && friends(home, chalet)?.is_empty(),
        "there must be no friends yet"
    );

    let code = invite()?;
    home.run_on(chalet, &["friend", "accept", &code, &address, "--yes"])?;
    // Both sides must confirm, and maison has not confirmed yet.
    let met = friends(home, salon)?;
    ensure!(met.len() == 1 && met[0].home == "alpes" && !met[0].confirmed, "{met:?}");
    let one_sided = wait(home, chalet, "maison to refuse", |all| {
        all.iter().any(|f| f.reach.contains("does not know this home"))
    })?;
    ensure!(one_sided[0].confirmed, "{one_sided:?}");
    ensure!(one_sided[0].reach.contains("`thermidor friend confirm alpes` there"), "{one_sided:?}");

    home.run_on(salon, &["friend", "confirm", "alpes", "--yes"])?;
    for (radiator, other) in [(salon, "alpes"), (chalet, "maison")] {
        wait(home, radiator, "the friend to be reachable", |all| {
            all.iter().any(|f| f.home == other && f.confirmed && f.reachable == Some(true))
        })?;
    }

    let [maison] = friends(home, chalet)?.try_into().map_err(|all| anyhow::anyhow!("{all:?}"))?;
    ensure!(maison.lent_bytes == Some(96 << 20), "{maison:?}");
    home.run_on(chalet, &["friend", "ls"]).map(drop)
}

/// The vault's container is killed while restic sends data: it is restarted, and restic continues.
fn backs_up(home: &Home) -> Result<()> {
    let [salon, chalet] = RADIATORS;
    std::thread::scope(|scope| -> Result<()> {
        let run = ["backup", "run", "notes", "--to", "alpes"];
        let backup = scope.spawn(move || home.lab.radiator(salon).and_then(|r| r.thermidor(&run, 240)));
        let chalet = home.lab.radiator(chalet)?;
        let vaults = chalet.pids_of("vault-process");
        let uploads =
            format!("/proc/{}/root/srv/vault/friends/maison/tmp", vaults.first().context("no vault runs")?);
        // restic repeats an upload, but not the requests with which it creates or opens a repository.
        until(Duration::from_secs(120), "a pack to be under way", || {
            std::thread::sleep(Duration::from_millis(100));
            let mut files = std::fs::read_dir(&uploads).into_iter().flatten().flatten();
            Ok(files.any(|file| file.metadata().is_ok_and(|it| it.len() > DATA_BYTES / 16)).then_some(()))
        })?;

        for pid in &vaults {
            rustix::process::kill_process(
                rustix::process::Pid::from_raw(i32::try_from(*pid)?).context("a process")?,
                rustix::process::Signal::KILL,
            )?;
        }

        let output = backup.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
        let text =
            format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "{text}");
        let now = chalet.pids_of("vault-process");
        ensure!(now.iter().all(|pid| !vaults.contains(pid)), "it was killed: {vaults:?}, {now:?}");
        Ok(())
    })?;

    let [alpes] = friends(home, salon)?.try_into().map_err(|all| anyhow::anyhow!("{all:?}"))?;
    ensure!(alpes.newest_there_ms.is_some(), "{alpes:?}");
    let [maison] = friends(home, chalet)?.try_into().map_err(|all| anyhow::anyhow!("{all:?}"))?;
    ensure!(maison.newest_here_ms.is_some() && maison.used_bytes > Some(DATA_BYTES), "{maison:?}");
    // Alpes' disk contains none of the notes in plain text.
    home.run_on(salon, &["backup", "check", "notes", "--from", "alpes"]).map(drop)
}

fn part(home: &Home) -> Result<()> {
    let [salon, chalet] = RADIATORS;
    let refusal = home.expect_refusal_on(chalet, &["friend", "rm", "maison"])?;
    ensure!(refusal.contains("maison has") && refusal.contains("--yes` does it"), "{refusal}");

    home.run_on(chalet, &["friend", "rm", "maison", "--yes"])?;
    ensure!(friends(home, chalet)?.is_empty(), "it is gone");
    wait(home, salon, "alpes to refuse", |all| all.iter().any(|f| f.reachable == Some(false)))?;

    let refused = home.expect_refusal_on(salon, &["backup", "run", "notes", "--to", "alpes"])?;
    ensure!(refused.contains("does not know this home"), "{refused}");
    // From here, that looks the same as a pairing that is not confirmed yet.
    ensure!(refused.contains("`thermidor friend confirm maison` there"), "{refused}");
    what_it_kept_goes_when_a_person_says_so(home)
}

fn what_it_kept_goes_when_a_person_says_so(home: &Home) -> Result<()> {
    let [_, chalet] = RADIATORS;
    let former_friends = || -> Result<Vec<serde_json::Value>> {
        let output = home.lab.radiator(chalet)?.thermidor(&["friend", "ls", "-o", "json"], 60)?;
        let list: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        Ok(list["left"].as_array().cloned().unwrap_or_default())
    };

    let kept = former_friends()?;
    let is_there =
        |line: &serde_json::Value| line["used_bytes"].as_u64().is_some_and(|used| used > DATA_BYTES);
    ensure!(kept.len() == 1 && kept[0]["home"] == "maison" && is_there(&kept[0]), "{kept:?}");

    let refusal = home.expect_refusal_on(chalet, &["friend", "rm", "maison", "--delete-data"])?;
    ensure!(refusal.contains("deleted for good") && refusal.contains("nothing was changed"), "{refusal}");
    ensure!(former_friends()?.len() == 1, "it was only asked");

    home.run_on(chalet, &["friend", "rm", "maison", "--delete-data", "--yes"])?;
    until(Duration::from_secs(60), "what maison kept to be deleted", || {
        std::thread::sleep(Duration::from_millis(300));
        Ok(former_friends().is_ok_and(|former_friends| former_friends.is_empty()).then_some(()))
    })?;

    let again = home.expect_refusal_on(chalet, &["friend", "rm", "maison", "--delete-data", "--yes"])?;
    ensure!(again.contains("maison is not a friend"), "{again}");
    Ok(())
}
