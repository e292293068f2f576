//! The guestbook of `examples/apps/` is paused for a backup at a friend's, and restored.

use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use thermidor_tests::homes::apps::{
    GUESTBOOK, GUESTBOOK_PORT, declare_apps, eventually, form_with_examples, request_page, sign,
    wait_for_entries,
};
use thermidor_tests::homes::friends::{FriendHomes, MAISON};
use thermidor_tests::homes::recovery::wait_for_backup;

const APP: &str = "guestbook: { compose: ./apps/guestbook, size: 512m, \
    backup: { every: 12h, to: [alpes], drill: never, retry: 5s, while: paused } }";

#[test]
fn a_restore_takes_every_part_of_an_app_back_to_its_backup() -> Result<()> {
    let homes = FriendHomes::befriend(form_with_examples("apps-backup", &MAISON)?)?;
    homes.set_terms("alpes", "lend: 160m")?;
    let home = &homes.home;
    declare_apps(home, &[APP])?;
    wait_for_entries(home, GUESTBOOK_PORT, &[])?;

    // The first backup begins by itself.
    wait_for_backup(home, home.current_radiator(), GUESTBOOK)?;
    sign(home, GUESTBOOK_PORT, "before")?;
    homes.run_ok(&["backup", "run", GUESTBOOK])?;
    wait_for_entries(home, GUESTBOOK_PORT, &["before"])?;
    sign(home, GUESTBOOK_PORT, "after")?;

    homes.run_ok(&["restore", GUESTBOOK, "--yes"])?;
    wait_for_entries(home, GUESTBOOK_PORT, &["before"])?;
    homes.run_ok(&["restore", GUESTBOOK, "--yes", "--keep"])?;
    sign(home, GUESTBOOK_PORT, "again")?;
    wait_for_entries(home, GUESTBOOK_PORT, &["before", "again"])?;
    all_parts_are_backed_up_at_one_moment(&homes)
}

/// Each entry is written to PostgreSQL and then counted in Redis, so a moment has at most one that is not counted.
fn all_parts_are_backed_up_at_one_moment(homes: &FriendHomes) -> Result<()> {
    let home = &homes.home;
    let is_done = AtomicBool::new(false);
    let counts = || -> Result<(usize, usize)> {
        let to = SocketAddr::from((home.lab.floating(), GUESTBOOK_PORT));
        let page = eventually("the page", || home.lab.as_client(|| request_page(to, "/", None))?)?;
        let counted =
            page.lines().next().and_then(|line| line.strip_prefix("signed: ")).context("a count")?;
        Ok((counted.parse()?, page.lines().count() - 1))
    };

    let before = std::thread::scope(|scope| -> Result<usize> {
        let writer = scope.spawn(|| -> Result<()> {
            while !is_done.load(Ordering::Relaxed) {
                sign(home, GUESTBOOK_PORT, "meanwhile")?;
            }
            Ok(())
        });
        let backed_up = counts().and_then(|(counted, _)| {
            homes.run_ok(&["backup", "run", GUESTBOOK])?;
            Ok(counted)
        });
        is_done.store(true, Ordering::Relaxed);
        writer.join().expect("the writer ends").and(backed_up)
    })?;

    let (last, _) = counts()?;
    homes.run_ok(&["backup", "check", GUESTBOOK, "--drill"])?;
    homes.run_ok(&["restore", GUESTBOOK, "--yes"])?;
    let (counted, entries) = counts()?;
    println!(
        "{before} entries before the backup, {last} after it; it has {entries}, and has counted {counted}"
    );
    assert!((before..last).contains(&counted) && (counted..=counted + 1).contains(&entries));
    Ok(())
}
