//! Which snapshot is chosen, and when a person is asked.

use super::*;

fn snapshot(id: &str, time: &str) -> Snapshot {
    serde_json::from_value(serde_json::json!({ "id": id.repeat(64), "time": time, "hostname": "maison" }))
        .unwrap()
}

#[test]
fn the_newest_is_meant_unless_one_is_named_or_it_is_of_a_home_without_data() {
    let all = || {
        vec![
            snapshot("a", "2026-11-25T10:00:00Z"),
            snapshot("b", "2026-11-26T10:00:00Z"),
            snapshot("c", "2026-11-27T10:00:00+01:00"),
        ]
    };
    let id = |s: Option<Snapshot>| s.map(|s| s.id.as_str()[..1].to_owned());
    let choose =
        |all, id, before| super::choose(all, id, before, &BTreeSet::new(), ms("2026-11-28T10:00:00Z")).0;

    assert_eq!(id(choose(all(), None, None)), Some("c".into()));
    assert_eq!(id(choose(all(), Some("aaaaaaaa"), None)), Some("a".into()));
    assert_eq!(id(choose(all(), Some("0123abcd"), None)), None);

    let fire = "2026-11-26T20:00:00Z".parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64;
    assert_eq!(id(choose(all(), None, Some(fire))), Some("b".into()));
    assert_eq!(id(choose(all(), Some("cccccccc"), Some(fire))), Some("c".into()), "a person may know better");
    assert_eq!(id(choose(vec![], None, None)), None);
}

fn at(time: &str) -> Timestamp {
    time.parse().unwrap()
}

fn ms(time: &str) -> UnixMs {
    at(time).as_millisecond().try_into().unwrap()
}

#[test]
fn incomplete_snapshots_are_skipped_with_a_remark_and_future_ones_are_not_the_newest() {
    let all = || {
        let times =
            [("a", "2026-11-25T10:00:00Z"), ("f", "2027-11-25T11:00:00Z"), ("b", "2026-11-25T12:00:00Z")];
        times.map(|(id, time)| snapshot(id, time)).to_vec()
    };
    let choose = |partial: &[&str], now| {
        let partial = partial.iter().map(|id| BlobName::parse(&id.repeat(64)).unwrap()).collect();
        let (chosen, passed_over) = choose(all(), None, None, &partial, ms(now));
        [chosen, passed_over].map(|s| s.map_or("-".to_owned(), |s| s.id.as_str()[..1].to_owned())).concat()
    };

    let now = "2026-11-25T12:30:00Z";
    assert_eq!(choose(&[], now), "b-");
    assert_eq!(choose(&["b"], now), "ab");
    assert_eq!(choose(&["a", "b"], now), "fb", "better than none");
    assert_eq!(choose(&["a", "f", "b"], now), "-b");
    assert_eq!(choose(&["f"], now), "b-", "what was followed by a whole one is no matter");
    // Both clocks are behind: only the order remains.
    assert_eq!(choose(&[], "2020-01-01T00:00:00Z"), "b-");
}

#[test]
fn a_person_confirms_a_snapshot_older_than_the_newest_known_one() {
    let alpes = HomeName::new("alpes").unwrap();
    let plaine = HomeName::new("plaine").unwrap();
    let newer_text = |made: Option<&str>, shown: Result<&str, &str>, is_meant: bool, before: Option<&str>| {
        let shown = shown.map(|time| Some(at(time))).map_err(str::to_owned);
        let best = at("2026-11-25T10:00:05Z");
        let made_there = Some(at("2026-11-25T10:00:00Z"));
        let of_plaine = FriendSnapshots {
            friend: &plaine,
            made: made_there,
            order: None,
            is_meant,
            shown: Ok(Some(best)),
            shown_order: None,
        };
        let of_alpes = FriendSnapshots {
            friend: &alpes,
            made: made.map(at),
            order: None,
            is_meant,
            shown,
            shown_order: None,
        };
        newer(&[of_alpes, of_plaine], best, None, before.map(at)).join("; ")
    };
    let message = |made: Option<&str>, shown: Result<&str, &str>| newer_text(made, shown, true, None);

    let newest = Some("2026-12-01T10:00:00Z");
    assert_eq!(
        message(newest, Err("it is away")),
        "alpes has a newer backup, of 2026-12-01T10:00:00Z, but is not available (it is away)"
    );
    assert!(message(newest, Ok("2026-11-01T10:00:00Z")).contains("does not show it"));
    assert_eq!(message(Some("2026-11-25T11:00:00Z"), Ok("2026-11-01T10:00:00Z")), "");
    assert!(message(Some("2026-11-25T11:00:00Z"), Err("it is away")).contains("alpes has a newer backup"));

    // These backups were made from the same frozen source, earlier, or never.
    for made in [Some("2026-11-25T10:00:00Z"), Some("2026-11-01T10:00:00Z"), None] {
        assert_eq!(message(made, Err("it is away")), "");
    }

    // A recovered home knows only what its export contains.
    let away = |is_meant, before| newer_text(None, Err("it is away"), is_meant, Some(before));
    let text = "alpes may have a newer backup but is not available (it is away)";
    assert_eq!(away(true, "2026-11-25T12:00:00Z"), text);
    assert_eq!(away(true, "2026-12-16T10:00:00Z"), text);
    assert_eq!(away(false, "2026-12-16T10:00:00Z"), "", "the service was never to go there");
    assert_eq!(newer_text(newest, Err("it is away"), false, Some("2026-11-30T10:00:00Z")), "", "made since");
}
