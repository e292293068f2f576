//! `backup.up` and a friend's `up`: the limits on the home's own line.

use std::collections::BTreeMap;
use thermidor_model::backup::UploadLimit;
use thermidor_model::spec::{HomeSpec, RecipeSpec};
use thermidor_model::state::State;
use thermidor_yaml::{difference, no_files, parse};

fn with_up(up: &str) -> Result<HomeSpec, String> {
    read(&format!("home: maison\nbackup: {{ up: {up} }}\n"))
}

fn with_friends_up(up: &str) -> Result<HomeSpec, String> {
    read(&format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ lend: 1g, friends: {{ alpes: {{ up: {up} }} }} }}\n    volumes: ['vault:/srv/vault']\n\
         volumes: {{ vault: {{ size: 2g }} }}\n"
    ))
}

fn read(text: &str) -> Result<HomeSpec, String> {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    read.map(|(spec, _)| spec).map_err(|errors| errors.problems[0].message.clone())
}

#[test]
fn the_lowest_limit_of_the_hour_applies() {
    let at = |up: &str, hour: u16| UploadLimit::lowest(&with_up(up).unwrap().backup_up, hour * 60);
    assert_eq!(at("1m", 3), Some(1 << 20));
    let by_hours = "{ '07:00-01:00': 2m, '18:00-22:00': 256k }";
    assert_eq!(
        [0, 1, 7, 18].map(|hour| at(by_hours, hour)),
        [Some(2 << 20), None, Some(2 << 20), Some(256 << 10)]
    );
}

#[test]
fn a_wrong_span_and_a_rate_that_would_look_like_a_stall_are_refused() {
    assert_eq!(with_up("{ evening: 1m }").unwrap_err(), "`backup.up`: `evening` is not a time span");
    for wrong in ["8k", "256", "2mbit"] {
        assert!(with_up(wrong).unwrap_err().contains("must be bytes a second, from `64k`"));
    }
}

#[test]
fn a_change_is_shown() {
    let old = with_up("1m").unwrap();
    let new = with_up("{ '07:00-23:00': 256k }").unwrap();
    let shown = difference(Some(&old), &new, &State::default()).to_string();
    assert!(shown.contains("backup.up") && shown.contains("256 KiB/s at 07:00-23:00"), "{shown}");
}

#[test]
fn a_friends_limit_by_hours_is_read_and_shown() {
    let old = with_friends_up("1m").unwrap();
    let new = with_friends_up("{ '07:00-23:00': 256k }").unwrap();

    let Some(RecipeSpec::Vault(vault)) = &new.services["vault"].recipe else { panic!("no vault") };
    let (_, terms) = vault.terms(&"alpes".parse().unwrap());
    assert_eq!(terms.up_bytes_s, None);
    assert_eq!(
        [6, 7].map(|hour| UploadLimit::lowest(&terms.up_by_hours, hour * 60)),
        [None, Some(256 << 10)]
    );
    assert!(with_friends_up("{ evening: 1m }").unwrap_err().contains("`evening` is not a time span"));

    let shown = difference(Some(&old), &new, &State::default()).to_string();
    assert!(shown.contains("up 256 KiB/s at 07:00-23:00"), "{shown}");
    assert!(!serde_json::to_string(&old).unwrap().contains("up_by_hours"), "it is stored as before");
}
