//! WordPress and its database leave the home, and run under Docker Compose.

use super::guides::WORDPRESS;
use super::{RADIATORS, as_client, thermidor};
use anyhow::{Context, Result, ensure};
use std::os::unix::fs::PermissionsExt;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{declare_apps, docker_compose, eventually, in_part, wait_until_whole};

pub const MOTTO: &str = "warm$HOME ${rooms} $$ \"all\" 'year'";

/// Only the image declares the volume at /notes.
const MAKE_FILES: &str = "cd /notes; echo warm > a; chown 12:34 a; chmod 2750 a; ln a b; ln -s /nowhere c";
const SHOW_FILES: &str = "cd /notes; stat -c '%N %u %g %a %h %Y' a b c; cat b; printenv MOTTO";

pub fn move_out(home: &Home, notes: &[String]) -> Result<()> {
    let salon = home.lab.radiator(RADIATORS[0])?;
    wait_until_whole(home, "blog")?;
    as_client(home, &WORDPRESS, WORDPRESS.write, "last-note")?;
    let files = in_part(home, "blog", "db", &format!("{MAKE_FILES}; {SHOW_FILES}"))?;
    ensure!(files.ends_with(MOTTO), "{files}");
    fail_to_export(home)?;

    // The project of a removed app outlasts further changes.
    declare_apps(home, &["contacts: { compose: ./apps/contacts, size: 512m }"])?;
    declare_apps(home, &["contacts: { compose: ./apps/contacts, size: 512m, lan: false }"])?;
    let folder = salon.dir().join("blog");
    eventually("the export", || thermidor(home, &["export", "blog", &folder.to_string_lossy()]))?;
    ensure!(folder.metadata()?.permissions().mode() & 0o777 == 0o700);
    ensure!(!folder.join("data/blog/.thermidor").exists());
    ensure_no_snapshot(home)?;

    eventually("the home's blog to be gone", || thermidor(home, &["volume", "rm", "blog", "--yes"]))?;
    eventually("its port", || docker_compose(salon, &folder, &["up", "--detach"]))?;

    // The lab's engines publish no ports.
    let container = docker_compose(salon, &folder, &["ps", "--quiet", "wordpress"])?;
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let address = salon.run("docker", &["inspect", "-f", format, container.trim()])?;
    let read = format!("URL=http://{}; {} -sSf --noproxy '*' --max-time 100", address.trim(), WORDPRESS.read);
    let posts = eventually("the posts", || Ok(salon.run("sh", &["-ec", &read])?))?;
    ensure!(posts.contains("last-note") && notes.iter().all(|note| posts.contains(note)), "{posts}");

    let copied = docker_compose(salon, &folder, &["exec", "-T", "db", "sh", "-ec", SHOW_FILES])?;
    ensure!(copied.trim() == files, "{copied} instead of {files}");
    Ok(())
}

fn fail_to_export(home: &Home) -> Result<()> {
    let salon = home.lab.radiator(RADIATORS[0])?;
    let interrupting_du = "mkdir slow; printf '#!/bin/sh\\nkill -INT $PPID; exec sleep 600\\n' > slow/du; \
                           chmod +x slow/du; PATH=$PWD/slow:$PATH";
    for (before, folder, reason) in [
        ("true", "apps", "is not empty"),
        (
            "mkdir small; mount -t tmpfs -o size=1m none small; trap 'umount small' EXIT",
            "small",
            "is too small",
        ),
        (interrupting_du, "cut", "was interrupted"),
    ] {
        let script = format!(
            "cd '{}'; {before}; {} export blog {folder}",
            salon.dir().display(),
            thermidor_tests::program("thermidor")?.display()
        );
        let refusal = salon.run("sh", &["-ec", &script]).err().context(reason)?;
        ensure!(refusal.to_string().contains(reason), "{refusal}");
        ensure_no_snapshot(home)?;
    }

    ensure!(salon.dir().join("cut").read_dir()?.next().is_none());
    Ok(())
}

fn ensure_no_snapshot(home: &Home) -> Result<()> {
    let snapshots = thermidor(home, &["volume", "snapshots", "blog"])?;
    ensure!(!snapshots.contains("export-"), "{snapshots}");
    Ok(())
}
