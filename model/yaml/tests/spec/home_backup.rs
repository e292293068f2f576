//! Backups that are declared once for the home: who inherits them, and what each backup has.

use thermidor_model::State;
use thermidor_model::backup::{BackupSpec, Retention};
use thermidor_model::backup_sources::{NewSource, folder_name, path_on_radiator};
use thermidor_model::spec::HomeSpec;
use thermidor_model::testing::{declare, done, joined};

const COMPOSE: &str = "services:
  web:
    image: x
    volumes:
      - ./data:/data
      - /mnt/disk/photos:/photos
      - /mnt/disk/photos/raw:/raw
      - /mnt/films:/films:ro
      - /run/udev:/run/udev
      - /srv/agent.sock:/agent.sock
";

const TO_USB: &str = "backup: { every: 6h, to: [usb], drill: 14d }";

/// Reads a home in which `of_notes` and `of_album` are further keys of these two entries.
fn home(top: &str, of_notes: &str, of_album: &str) -> HomeSpec {
    let text = format!(
        "home: maison
radiators: {{ salon: {{ heats: room, power: 250 }} }}
backup_places: {{ usb: {{ address: /mnt/usb }}, nas: {{ address: /mnt/nas }} }}
services:
  notes: {{ image: x, volumes: ['notes:/data'], {of_notes} }}
  clock: {{ image: x }}
volumes: {{ notes: {{ size: 1g }} }}
apps:
  album: {{ compose: compose.yaml, host: [/mnt/disk/photos, /mnt/films, /run/udev, /srv/agent.sock], {of_album} }}
  media: {{ folder: ./media }}
{top}
"
    );

    let files = |path: &str| match path.trim_start_matches("./") {
        "compose.yaml" => Ok(COMPOSE.to_owned()),
        _ => thermidor_yaml::no_files(path),
    };
    thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &files).unwrap_or_else(|e| panic!("{e}")).0
}

fn backup<'a>(spec: &'a HomeSpec, service: &str) -> &'a BackupSpec {
    spec.services[service].backup.as_ref().unwrap()
}

fn declared(spec: HomeSpec) -> State {
    let mut state = joined(1);
    let command = declare(&state, spec);
    done(&mut state, command);
    state
}

fn plan(old: &HomeSpec, new: &HomeSpec) -> thermidor_yaml::Difference {
    thermidor_yaml::difference(Some(old), new, &declared(old.clone()))
}

#[test]
fn all_data_inherits_the_backups_of_the_home() {
    let spec = home(TO_USB, "", "");
    for service in ["notes", "album", "media"] {
        let BackupSpec { interval_ms, to, test_restore_interval_ms, .. } = backup(&spec, service);
        assert_eq!(
            (*interval_ms, to[0].as_str(), *test_restore_interval_ms),
            (6 * 3_600_000, "usb", 14 * 86_400_000)
        );
    }

    assert_eq!(spec.services["clock"].backup, None);
    assert_eq!(Vec::from_iter(&backup(&spec, "album").folders), ["/mnt/disk/photos"]);
    assert_eq!(home("backup: { up: 1m }", "", "").services_without_backup().count(), 3);
}

#[test]
fn a_service_overrides_single_keys_or_opts_out() {
    let spec = home(TO_USB, "backup: { to: [nas], keep: 8w }", "backup: none");
    let notes = backup(&spec, "notes");
    assert_eq!((notes.interval_ms, &notes.to), (6 * 3_600_000, &vec!["nas".parse().unwrap()]));
    assert_eq!(notes.keep, Retention { all_days: 2, daily_days: 31, weekly_days: 56, monthly_days: 56 });
    assert_eq!((&spec.services["album"].backup, spec.services_without_backup().count()), (&None, 0));
}

#[test]
fn another_place_is_one_change_and_a_shorter_retention_needs_consent() {
    let old = home("backup: { to: [usb], drill: never }", "", "");
    let more = home("backup: { to: [usb, nas], drill: never }", "", "");
    assert_eq!(plan(&old, &more).to_string(), "~ backup: every 1h to usb -> every 1h to usb and nas\n");
    assert_eq!(more.new_backup_sources(&declared(old.clone())).len(), 4);
    assert_eq!(old.new_backup_sources(&declared(more)), []);

    for (keep, is_shorter) in [("30d", true), ("{ monthly: 5y }", false)] {
        let changed =
            plan(&old, &home(&format!("backup: {{ to: [usb], drill: never, keep: {keep} }}"), "", ""));
        assert_eq!((changed.changes.len(), changed.removes_or_loses()), (1, is_shorter), "{changed}");
    }
}

#[test]
fn removing_the_homes_entry_shortens_no_retention_unasked() {
    let own = "backup: { to: [nas] }";
    let changed = plan(&home("backup: { to: [usb], keep: 5y }", own, own), &home("", own, own));
    assert!(
        changed.changes.iter().any(|it| it.what == "services.notes.backup.keep" && it.loses),
        "{changed}"
    );
}

#[test]
fn exclusions_are_names_or_paths_in_the_container_or_on_the_radiator() {
    for (entry, pattern) in [
        ("thumbs", "*/**/thumbs"),
        ("/data/cache", "album/folder/data/cache"),
        ("web:/data", "album/folder/data/*"),
        ("/photos/small", "host@mnt@disk@photos/small"),
        ("/mnt/disk/photos/small", "host@mnt@disk@photos/small"),
    ] {
        let spec = home(TO_USB, "", &format!("backup: {{ exclude: ['{entry}'] }}"));
        assert_eq!(spec.services["album"].backup_exclusions(), [pattern]);
    }

    let spec = home(TO_USB, "", "backup: { exclude: [/photos] }");
    assert!(
        backup(&spec, "album").folders.is_empty() && spec.services["album"].missing_from_backup().is_empty()
    );
}

#[test]
fn a_host_folder_is_named_as_on_the_radiator_or_in_the_container() {
    let state = declared(home(TO_USB, "", ""));
    let album = "album".parse().unwrap();
    let path = state.path_of_part(&album, "/mnt/disk/photos/2026").unwrap();
    assert_eq!(path, "host@mnt@disk@photos/2026");
    assert_eq!(state.part_in_container(&album, &path), "/mnt/disk/photos/2026");

    let behind = |path| state.declared_service(&album).unwrap().host_path_behind(None, path);
    assert_eq!((behind("/raw/a").as_deref(), behind("/data/a")), (Some("/mnt/disk/photos/raw/a"), None));
    assert_eq!(path_on_radiator(&folder_name("/srv/a@b/100%40")).unwrap(), "/srv/a@b/100%40");
}

#[test]
fn a_place_that_does_not_exist_is_refused_unless_it_was_missing_before() {
    let right = home(TO_USB, "", "");
    let wrong = home(TO_USB, "backup: { to: [ubs] }", "");
    let refusals = wrong.unknown_place_refusals(&declared(right.clone()));
    assert!(matches!(&refusals[..], [only] if only.contains("names ubs, but there is no such place")));
    assert_eq!(wrong.unknown_place_refusals(&declared(wrong.clone())), [""; 0]);

    let mut retired = right.clone();
    retired.backup_places.remove("usb");
    assert_eq!(retired.unknown_place_refusals(&declared(right)).len(), 1);
}

#[test]
fn an_upgraded_home_uploads_its_host_folders_once_it_declares_backups_for_all() {
    let own = "backup: { every: 1h, to: [usb] }";
    let mut stored = home("", own, own);
    stored.services.get_mut("album").unwrap().backup.as_mut().unwrap().folders.clear();
    assert_eq!(stored.services["album"].missing_from_backup(), ["/mnt/disk/photos"]);
    let state = declared(stored.clone());

    let mut unchanged = home("", own, own);
    unchanged.keep_folders_unprotected(Some(&stored));
    assert_eq!(unchanged, stored);

    let mut covered = home(TO_USB, own, own);
    covered.keep_folders_unprotected(Some(&stored));
    let sources = Vec::from_iter(covered.new_backup_sources(&state).into_iter().map(|(_, source)| source));
    let expected =
        [NewSource::HostFolder("/mnt/disk/photos".into()), NewSource::Volume("media".parse().unwrap())];
    assert_eq!(sources, expected);
}

#[test]
fn without_a_top_level_entry_only_new_services_follow_the_backups_that_the_home_makes() {
    let own = "backup: { every: 6h, to: [usb], keep: 7d, exclude: [tmp] }";
    let applied = |mut new: HomeSpec, old: &HomeSpec| {
        new.back_up_new_services(Some(old));
        new
    };
    let mut stored = home("", own, "");
    stored.services.remove("album");

    let grown = applied(home("", own, ""), &stored);
    let album = backup(&grown, "album");
    assert_eq!((album.interval_ms, album.to[0].as_str()), (6 * 3_600_000, "usb"));
    assert_eq!((album.keep, album.exclude.len()), (Retention::default(), 0));
    assert_eq!(Vec::from_iter(&album.folders), ["/mnt/disk/photos"]);
    assert_eq!(grown.services["media"].backup, None, "the home has had it without a backup");

    assert_eq!(applied(home("", own, ""), &grown), grown);
    let moved = applied(home("", "backup: { to: [nas] }", ""), &grown);
    assert_eq!(backup(&moved, "album").to[0].as_str(), "nas");
    let left_alone = applied(home("", "backup: none", ""), &grown);
    assert_eq!(backup(&left_alone, "album"), album, "the service that it has followed has none any more");
    assert_eq!(applied(home("", "backup: none", ""), &left_alone), left_alone);
    assert_eq!(applied(home("", own, "backup: none"), &stored).services["album"].backup, None);
}
