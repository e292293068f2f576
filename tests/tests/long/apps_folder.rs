//! Living with an app's folders: edits, `cp`, an inbox, a restore by the container's path, and a media disk.

use anyhow::{Result, ensure};
use std::fs;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, form_with_examples, in_part, in_projects, move_app,
    write_project_file,
};
use thermidor_tests::homes::friends::{FriendHomes, MAISON};
use thermidor_tests::homes::recovery::wait_for_backup;

const APP: &str = "papers: { compose: ./apps/papers, size: 64m, backup: { every: 12h, to: [alpes], drill: never, retry: 5s } }";

/// The image of `cache` declares the volume /data.
const COMPOSE: &str = r#"services:
  web:
    image: python:3.11-slim
    init: true
    command: sh -c 'echo started >>/config/starts; exec sleep infinity'
    volumes: [ "./config:/config", "./consume:/consume", "./local.php:/local.php" ]
  cache:
    image: redis:7
"#;

fn one_mount(mount: &str) -> String {
    format!(
        "services: {{ web: {{ image: 'python:3.11-slim', init: true, command: sleep infinity, volumes: [ '{mount}' ] }} }}"
    )
}

fn local(home: &Home, path: &str) -> Result<String> {
    Ok(in_projects(home, path)?.display().to_string())
}

fn home_file(home: &Home) -> String {
    home.lab.radiators()[0].dir().join("home.yaml").display().to_string()
}

/// Runs `apply`, which must succeed, and returns all its output.
fn apply(home: &Home, flags: &[&str]) -> Result<String> {
    let output = home.lab.radiators()[0]
        .thermidor(&[&["apply", &home_file(home), "--yes"], flags].concat(), APP_TIMEOUT_S)?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    println!("{text}");
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

fn failed_apply(home: &Home, flag: &str) -> Result<String> {
    home.expect_refusal_on(MAISON[0], &["apply", &home_file(home), flag])
}

fn in_web(home: &Home, script: &str) -> Result<String> {
    eventually(script, || in_part(home, "papers", "web", script))
}

#[test]
fn the_folders_of_an_app_are_alive() -> Result<()> {
    let homes = FriendHomes::befriend(form_with_examples("apps-folder", &MAISON)?)?;
    homes.set_terms("alpes", "lend: 160m")?;
    let home = &homes.home;

    write_project_file(home, "papers/compose.yaml", COMPOSE)?;
    write_project_file(home, "papers/config/app.yml", "first")?;
    write_project_file(home, "papers/local.php", "first")?;
    write_project_file(home, "scans/letter.pdf", "letter")?;
    declare_apps(home, &[APP])?;
    wait_for_backup(home, home.current_radiator(), "papers")?;
    move_app(home, "papers", MAISON[1])?;

    edits_arrive(home)?;
    a_stopped_app_gives_and_takes_files(home)?;
    an_inbox_is_emptied(home)?;
    a_restore_takes_the_containers_path(&homes)?;
    a_single_file_is_overwritten_on_request(home)?;
    a_disk_is_left_where_it_is(home)
}

fn a_single_file_is_overwritten_on_request(home: &Home) -> Result<()> {
    in_web(home, "echo own >/local.php")?;
    write_project_file(home, "papers/local.php", "second")?;
    ensure!(failed_apply(home, "--yes")?.contains("keeps its own version"));
    assert_eq!(in_web(home, "cat /local.php")?, "own");
    apply(home, &["--overwrite", "papers"])?;
    assert_eq!(in_web(home, "cat /local.php")?, "second");
    Ok(())
}

fn edits_arrive(home: &Home) -> Result<()> {
    write_project_file(home, "papers/config/app.yml", "second")?;
    ensure!(apply(home, &["--dry-run"])?.contains("papers/config/app.yml"));
    assert_eq!(in_web(home, "cat /config/app.yml")?, "first");
    apply(home, &[])?;
    assert_eq!(in_web(home, "cat /config/app.yml; echo own >/config/app.yml")?, "second");

    write_project_file(home, "papers/config/app.yml", "third")?;
    ensure!(failed_apply(home, "--yes")?.contains("keeps its own version"));
    assert_eq!(in_web(home, "cat /config/app.yml")?, "own");
    apply(home, &["--overwrite", "papers"])?;
    assert_eq!(in_web(home, "cat /config/app.yml")?, "third");
    Ok(())
}

fn a_stopped_app_gives_and_takes_files(home: &Home) -> Result<()> {
    let starts = in_web(home, "cat /config/starts")?;
    let is_at_rest = || {
        home.wait(APP_TIMEOUT_S, "the stop", |s| s.service("papers").is_some_and(|it| it.active.is_none()))
    };

    home.run_here(&["stop", "papers"])?;
    is_at_rest()?;

    write_project_file(home, "papers/config/app.yml", "fourth")?;
    apply(home, &[])?;
    home.run_here(&["cp", &local(home, "scans/letter.pdf")?, "papers:/data/"])?;
    home.run_on(MAISON[1], &["cp", "papers/web:/config", "/run/taken"])?;
    assert_eq!(home.lab.radiator(MAISON[1])?.run("cat", &["/run/taken/starts"])?.trim(), starts);
    ensure!(
        home.expect_refusal_on(MAISON[0], &["cp", "papers:/etc", "/run"])?
            .contains("/config, /consume, /data")
    );

    is_at_rest()?;
    for name in MAISON {
        let radiator = home.lab.radiator(name)?;
        let point = radiator.paths()?.volume("papers").join("mnt");
        assert_eq!(fs::read_dir(&point)?.count(), 0, "{name} has a folder that would take writes");
        ensure!(fs::create_dir(point.join("folder")).is_err());
    }

    home.run_here(&["start", "papers"])?;
    assert_eq!(in_web(home, "cat /config/app.yml")?, "fourth");
    assert_eq!(
        eventually("the cache", || in_part(home, "papers", "cache", "cat /data/letter.pdf"))?,
        "letter"
    );
    Ok(())
}

fn an_inbox_is_emptied(home: &Home) -> Result<()> {
    let scans = local(home, "scans/.")?;
    write_project_file(home, "papers/consume/bill.pdf", "bill")?;
    apply(home, &[])?;
    eventually("the scan to be taken", || {
        home.run_here(&["cp", "--move", &scans, "papers:/consume"])?;
        ensure!(fs::read_dir(&scans)?.count() == 0);
        Ok(())
    })?;
    assert_eq!(in_web(home, "cat /consume/*; rm /consume/*")?, "billletter");

    move_app(home, "papers", MAISON[0])?;
    ensure!(apply(home, &[])?.contains("nothing changes"));
    assert_eq!(in_web(home, "ls -A /consume")?, "");
    Ok(())
}

fn a_restore_takes_the_containers_path(homes: &FriendHomes) -> Result<()> {
    homes.run_ok(&["backup", "run", "papers"])?;
    for (typed, part, path, text) in [
        ("/data/letter.pdf", "cache", "/data/letter.pdf", "letter"),
        ("web:/config/app.yml", "web", "/config/app.yml", "fourth"),
        ("/folder/config/app.yml", "web", "/config/app.yml", "fourth"),
    ] {
        let run =
            |program| eventually(path, || in_part(&homes.home, "papers", part, &format!("{program} {path}")));
        run("rm")?;
        homes.run_ok(&["restore", "papers", typed])?;
        assert_eq!(run("cat")?, text);
    }

    for (typed, expected) in [
        ("papers:/config", "restore papers /config"),
        ("papers/web", "restore papers web:/PATH"),
        ("papers", "nothing in that backup was missing"),
    ] {
        let output =
            homes.home.lab.radiators()[0].thermidor(&["restore", typed, "/config"], APP_TIMEOUT_S)?;
        let output = String::from_utf8(output.stderr)?;
        ensure!(output.contains(expected), "{output}");
    }
    Ok(())
}

fn a_disk_is_left_where_it_is(home: &Home) -> Result<()> {
    const LINE: &str = r#"host: [ "/run/media/disk" ]"#;
    let shell = |script| home.lab.radiators()[0].run("sh", &["-ec", script]);
    write_project_file(home, "films/compose.yaml", &one_mount("/run/media/disk:/media:ro"))?;
    let before = fs::read_to_string(home_file(home))?;
    let declare = |more| {
        fs::write(
            home_file(home),
            format!("{before}  films: {{ compose: ./apps/films, size: 64m, {more} }}\n"),
        )
    };

    declare("")?;
    shell("mkdir -p /run/media/disk")?;
    let output = failed_apply(home, "--dry-run")?;
    ensure!(output.contains("no disk is mounted") && output.contains(LINE), "{output}");

    shell("mount -t tmpfs disk /run/media/disk; head -c 2M /dev/zero >/run/media/disk/a")?;
    let output = apply(home, &["--dry-run"])?;
    ensure!(output.contains("another file system") && output.contains(LINE), "{output}");

    shell("head -c 70M /dev/zero >/run/media/disk/b")?;
    let refusal = home.expect_refusal_on(MAISON[0], &["apply", &home_file(home)])?;
    ensure!(refusal.split_once(LINE).is_some_and(|(_, later)| later.contains("`size: ")), "{refusal}");

    declare(LINE)?;
    apply(home, &[])?;
    assert_eq!(eventually("the films", || in_part(home, "films", "web", "ls /media"))?, "a\nb");
    Ok(())
}
