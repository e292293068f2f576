//! Radicale, DokuWiki and WordPress from Debian's packages, from their installation to a restore.

mod guides;
mod moving_out;

use anyhow::{Context, Result, ensure};
use guides::{GUIDES, Guide};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::images::{BuildSource, Image};
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{declare_apps, eventually, in_projects, move_app, wait_until_whole};
use thermidor_tests::homes::friends::FriendHomes;
use thermidor_tests::homes::recovery::wait_for_backup;

/// Commands are given on the first, and the apps run on the others until the last loses power.
const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];
const FIRST_NOTE: &str = "first-note";
const COMMAND_TIMEOUT_S: u64 = 600;

#[test]
fn three_real_apps_live_from_their_installation_to_a_restore() -> Result<()> {
    let options = Options::beside(&thermidor_tests::program("thermidor")?);
    let options = options.with_images_apart("real-apps", &images(), &|text| eprintln!("{text}"))?;
    let home =
        Home::new(Lab::new(&format!("real-apps-{}", std::process::id()), &RADIATORS, options)?, RADIATORS[0]);
    home.form_with(&["--slow=3"])?;

    let projects = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/long/real_apps/apps");
    output(Command::new("cp").args(["-r", projects]).arg(in_projects(&home, "")?))?;
    home.set_secret("motto", moving_out::MOTTO)?;
    apply(&home, "")?;

    for step in [install, edit_a_setting, export, move_under_requests] {
        for guide in &GUIDES {
            step(&home, guide).context(guide.app)?;
        }
    }

    let notes = cut_power_under_writes(&home)?;
    for (guide, notes) in GUIDES.iter().zip(&notes) {
        wait_for_notes(&home, guide, notes)?;
    }
    home.lab.radiator(RADIATORS[2])?.power_on()?;

    upgrade(&home)?;

    let homes = FriendHomes::befriend(home)?;
    homes.set_terms("alpes", "lend: 160m")?;
    apply(&homes.home, "backup: { every: 12h, to: [alpes], drill: never, retry: 5s },")?;
    GUIDES
        .iter()
        .zip(&notes)
        .try_for_each(|(guide, notes)| restore(&homes.home, guide, notes).context(guide.app))?;
    moving_out::move_out(&homes.home, &notes[2])
}

fn images() -> Vec<Image> {
    let image =
        |tag: &str, lines: &str| Image { tag: tag.into(), context: BuildSource::Dockerfile(lines.into()) };
    let apache = |app: &str| {
        format!(
            "RUN rm -r /var/www/html && ln -s /usr/share/{app} /var/www/html && a2disconf '*'\nEXPOSE 80\n"
        ) + r#"CMD ["sh", "-c", ". /etc/apache2/envvars; rm -f $APACHE_PID_FILE; exec apache2 -DFOREGROUND"]"#
    };

    let mut all = vec![
        image("thermidor/real-apps:12", include_str!("bookworm.dockerfile")),
        image("thermidor/real-apps:13", include_str!("trixie.dockerfile")),
        image("debian/mariadb:12", include_str!("mariadb.dockerfile")),
    ];

    for (guide, lines) in
        GUIDES.iter().zip([r#"CMD ["radicale"]"#.into(), apache("dokuwiki"), apache("wordpress")])
    {
        all.extend([12, 13].map(|tag| {
            image(&format!("{}:{tag}", guide.image), &format!("FROM thermidor/real-apps:{tag}\n{lines}\n"))
        }));
    }
    all
}

fn apply(home: &Home, more: &str) -> Result<()> {
    let apps = GUIDES.map(|Guide { app, keys, .. }| {
        format!("{app}: {{ compose: ./apps/{app}, size: 512m, {more} {keys} }}")
    });
    declare_apps(home, &apps.each_ref().map(String::as_str))
}

fn thermidor(home: &Home, args: &[&str]) -> Result<String> {
    println!("  # thermidor {}", args.join(" "));
    Ok(output(&mut home.lab.radiator(RADIATORS[0])?.thermidor_command(args, COMMAND_TIMEOUT_S)?)?)
}

fn as_client(home: &Home, guide: &Guide, script: &str, note: &str) -> Result<String> {
    let script = format!("curl() {{ command curl -sSf --noproxy '*' --max-time 100 \"$@\"; }}\n{script}");
    let url = format!("http://{}:{}", home.lab.radiator(RADIATORS[0])?.address(), guide.port);
    Ok(output(home.lab.client("sh").args(["-ec", &script]).env("URL", url).env("NOTE", note))?)
}

fn shows(home: &Home, guide: &Guide, script: &str, wanted: &[impl AsRef<str>]) -> Result<()> {
    let shown = as_client(home, guide, script, "")?;
    for text in wanted.iter().map(AsRef::as_ref) {
        ensure!(shown.contains(text), "{} lacks {text}: {shown:.2000}", guide.app);
    }
    Ok(())
}

fn wait_for_notes(home: &Home, guide: &Guide, notes: &[String]) -> Result<()> {
    eventually("all notes", || shows(home, guide, guide.read, notes))
}

fn edit(home: &Home, guide: &Guide, file: &str, old: &str, new: &str) -> Result<()> {
    let path = in_projects(home, guide.app)?.join(file);
    Ok(std::fs::write(&path, std::fs::read_to_string(&path)?.replace(old, new))?)
}

fn install(home: &Home, guide: &Guide) -> Result<()> {
    for command in guide.prepare {
        thermidor(home, command)?;
    }
    eventually("its radiator", || move_app(home, guide.app, RADIATORS[1]))?;
    eventually("the installation", || as_client(home, guide, guide.install, ""))?;
    as_client(home, guide, guide.write, FIRST_NOTE)?;
    shows(home, guide, guide.read, &[FIRST_NOTE])
}

fn edit_a_setting(home: &Home, guide: &Guide) -> Result<()> {
    shows(home, guide, guide.show_setting, &["first-setting"])?;
    edit(home, guide, guide.settings_file, "first-setting", "second-setting")?;
    apply(home, "")?;
    if guide.app == "contacts" {
        // Radicale reads its settings only when it starts.
        thermidor(home, &["restart", guide.app])?;
    }
    eventually("the new setting", || shows(home, guide, guide.show_setting, &["second-setting"]))
}

fn export(home: &Home, guide: &Guide) -> Result<()> {
    wait_for_notes(home, guide, &[FIRST_NOTE.into()])?;
    let exported = thermidor(home, guide.export)?;
    ensure!(exported.contains(FIRST_NOTE), "{exported}");
    Ok(())
}

/// A request that arrives once the app has stopped waits, and gets the right page.
fn move_under_requests(home: &Home, guide: &Guide) -> Result<()> {
    eventually("its radiator", || move_app(home, guide.app, RADIATORS[1]))?;
    eventually("the move", || thermidor(home, &["move", guide.app, RADIATORS[2], "--no-wait"]))?;
    home.wait(COMMAND_TIMEOUT_S, "the app to leave", |status| {
        status.service(guide.app).is_some_and(|app| app.active.as_deref() != Some(RADIATORS[1]))
    })?;
    shows(home, guide, guide.read, &[FIRST_NOTE])?;
    move_app(home, guide.app, RADIATORS[2])
}

/// Returns the notes that each app has confirmed.
fn cut_power_under_writes(home: &Home) -> Result<Vec<Vec<String>>> {
    GUIDES.iter().try_for_each(|guide| move_app(home, guide.app, RADIATORS[2]))?;
    let is_cut = AtomicBool::new(false);
    let under_way = AtomicUsize::new(0);
    let write = |guide: Guide| {
        let mut notes = vec![FIRST_NOTE.to_owned()];
        for note in
            (10..99).map(|number| format!("note-{number}")).take_while(|_| !is_cut.load(Ordering::Relaxed))
        {
            if as_client(home, &guide, guide.write, &note).is_ok() {
                notes.push(note);
                under_way.fetch_add(usize::from(notes.len() == 6), Ordering::Relaxed);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        println!("{} has confirmed {} notes", guide.app, notes.len());
        notes
    };

    std::thread::scope(|scope| {
        let writers = GUIDES.map(|guide| scope.spawn(move || write(guide)));
        let cut = eventually("writes to each app", || {
            ensure!(under_way.load(Ordering::Relaxed) == GUIDES.len());
            Ok(home.lab.radiator(RADIATORS[2])?.power_off()?)
        });
        is_cut.store(true, Ordering::Relaxed);
        cut.map(|()| writers.map(|writer| writer.join().expect("the writer ends")).into())
    })
}

/// Upgrades from Debian 12's versions to those of Debian 13, by editing the tags.
fn upgrade(home: &Home) -> Result<()> {
    let mut versions = Vec::new();
    for guide in &GUIDES {
        wait_until_whole(home, guide.app)?;
        versions.push(thermidor(home, guide.version)?);
        edit(home, guide, "compose.yaml", &format!("{}:12", guide.image), &format!("{}:13", guide.image))?;
    }

    apply(home, "")?;
    for (guide, old) in GUIDES.iter().zip(versions) {
        let new = eventually("the new version", || {
            shows(home, guide, guide.read, &[FIRST_NOTE])?;
            let version = thermidor(home, guide.version)?;
            (version != old).then_some(version).context("it is the old one")
        })?;
        println!("{}: from {} to {}", guide.app, old.trim(), new.trim());
        if let Some(script) = guide.migrate {
            as_client(home, guide, script, "")?;
        }
        as_client(home, guide, guide.write, "newer-note")?;
    }
    Ok(())
}

fn restore(home: &Home, guide: &Guide, notes: &[String]) -> Result<()> {
    wait_for_backup(home, RADIATORS[0], guide.app)?;
    wait_for_notes(home, guide, notes)?;
    thermidor(home, guide.destroy)?;
    ensure!(shows(home, guide, guide.read, &[FIRST_NOTE]).is_err(), "nothing was destroyed");
    // A restore is refused while the new version is on trial.
    eventually("the restore", || thermidor(home, guide.restore))?;
    wait_for_notes(home, guide, notes)?;
    shows(home, guide, guide.read, &["newer-note"])
}
