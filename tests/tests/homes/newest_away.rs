//! The friend with the newest backup is away: a restore does not silently use another friend's older backup.

use thermidor_tests::homes::friends::{FriendHomes, MAISON, NOTES};

#[test]
fn an_older_backup_is_not_taken_silently_while_the_newest_cannot_be_reached() {
    let homes = FriendHomes::new("newest-away").unwrap();
    homes.write("later", 1).unwrap();
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"]).unwrap();
    homes.radiator("alpes").unwrap().power_off().unwrap();

    let to = homes.home.lab.radiator(MAISON[0]).unwrap().dir().join("restored");
    let output = homes.run(&["restore", NOTES, "--to", to.to_str().unwrap()]).unwrap();
    let has_it = to.join(NOTES).join("later").exists();
    assert!(
        has_it || output.text.contains("alpes"),
        "alpes has a newer backup, but the output does not mention it: {}",
        output.text
    );
}
