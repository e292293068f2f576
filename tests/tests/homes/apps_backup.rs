//! The guestbook of `examples/apps/` is paused for a backup at a friend's, and restored.

use anyhow::Result;
use thermidor_tests::homes::apps::{
    GUESTBOOK, GUESTBOOK_PORT, declare_apps, form_with_examples, sign, wait_for_entries,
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

    homes.run_ok(&["restore", GUESTBOOK])?;
    wait_for_entries(home, GUESTBOOK_PORT, &["before"])?;
    homes.run_ok(&["restore", GUESTBOOK, "--keep"])?;
    sign(home, GUESTBOOK_PORT, "again")?;
    wait_for_entries(home, GUESTBOOK_PORT, &["before", "again"])
}
