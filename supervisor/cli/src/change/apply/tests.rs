//! Reading a home.yaml, and comparing it with the home.

use super::*;
use std::collections::BTreeMap;
use thermidor_model::state::Overrides;
use thermidor_model::testing::{box_volume, declare, done, serving_home};

fn home(services: &str) -> HomeSpec {
    let text = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250, comfort: {{ target: 20 }} }} }}\n{services}"
    );
    let read = thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files);
    read.unwrap_or_else(|e| panic!("{}", e.render(false))).0
}

#[test]
fn a_compose_file_may_be_in_utf16() {
    let dir = tempfile::tempdir().unwrap();
    let compose = "\u{feff}services:\r\n  web:\r\n    image: example/wiki:1\r\n";
    let saved: Vec<u8> = compose.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.path().join("compose.yaml"), saved).unwrap();
    let text =
        "home: maison\nradiators: { salon: { heats: room, power: 250 } }\napps: { wiki: ./compose.yaml }\n";

    let (spec, _) = validate(&dir.path().join("home.yaml"), text).unwrap();
    let app = spec.services.values().next().unwrap().app.as_ref().unwrap();
    assert_eq!(app.parts["web"].image.as_deref(), Some("example/wiki:1"));
}

#[test]
fn a_file_in_latin_1_is_refused_with_its_name_and_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("home.yaml");
    std::fs::write(&file, b"home: maison\n# chauff\xe9e\n").unwrap();
    let wanted = format!("can't read {}: line 2 is not UTF-8 text: save the file as UTF-8", file.display());
    assert_eq!(read(&file).unwrap_err().to_string(), wanted);
}

#[test]
fn a_folder_is_pointed_to_apps() {
    let folder = tempfile::tempdir().unwrap();
    assert!(read(folder.path()).unwrap_err().hint.unwrap().contains("apps: { NAME: "));
}

#[test]
fn only_a_target_that_ends_is_in_the_plan() {
    let spec = home("");
    let salon = "salon".parse::<RadiatorName>().unwrap();
    let overrides = Overrides { targets_c: [(salon.clone(), 25.5)].into(), ..Overrides::default() };
    let state = State { overrides, ..State::default() };
    let status = HomeStatus::of(&state, None);
    assert!(compare(Some(&spec), &spec, &state, &status, &[]).is_empty());
    assert!(compare(Some(&spec), &spec, &state, &status, &[salon]).to_string().contains("25.5"));
}

/// Returns the refusals to give the home's volume another size. Every disk has 4 GiB, and the active replica has
/// `has_bytes`.
fn refusals(state: &State, has_bytes: u64, wanted_bytes: u64) -> Vec<String> {
    let mut home = HomeStatus::of(state, None);
    home.radiators.iter_mut().for_each(|r| r.disk_size_bytes = Some(4 << 30));
    home.volumes[0].not_grown_bytes =
        (has_bytes < state.volumes[&box_volume()].size_bytes).then_some(has_bytes);

    let old = state.spec().unwrap();
    let mut new = old.clone();
    new.volumes.get_mut(&box_volume()).unwrap().size_bytes = wanted_bytes;
    compare(Some(old), &new, state, &home, &[]).refusals
}

#[test]
fn a_size_that_no_disk_can_hold_is_refused_and_one_that_was_never_reached_is_taken_back() {
    const GIB: u64 = 1 << 30;
    let mut state = serving_home(3, 1);
    let has = state.volumes[&box_volume()].size_bytes;
    let refused = refusals(&state, has, 90 * GIB);
    let message = "volume box can't have 90.0 GiB: the largest disk, that of salon, has 4.0 GiB in all; give it a \
                     smaller `size:`";
    assert_eq!(refused, [message]);
    assert_eq!(refusals(&state, has, 3 * GIB), Vec::<String>::new());

    // It was accepted before the disks were known.
    let mut declared = state.spec().unwrap().clone();
    declared.volumes.get_mut(&box_volume()).unwrap().size_bytes = 90 * GIB;
    let grow = declare(&state, declared);
    done(&mut state, grow);
    assert_eq!(refusals(&state, has, 90 * GIB), Vec::<String>::new(), "nothing new");
    assert_eq!(refusals(&state, has, has), Vec::<String>::new());
    assert!(refusals(&state, has, has - 1)[0].contains("can't shrink"));
    assert!(refusals(&state, 90 * GIB, has)[0].contains("can't shrink"));
}

#[test]
fn only_the_target_of_an_edited_room_ends() {
    let bureau: RadiatorName = "bureau".parse().unwrap();
    let salon: RadiatorName = "salon".parse().unwrap();
    let mut state = serving_home(3, 1);
    let mut old = home("");
    old.radiators.insert(bureau.clone(), old.radiators[&salon].clone());
    let mut new = old.clone();
    new.radiators.get_mut(&salon).unwrap().comfort.as_mut().unwrap().target_c = 19.0;

    state.declared.as_mut().unwrap().spec = old;
    state.overrides.targets_c = [(bureau, 23.0), (salon.clone(), 25.5)].into();
    assert_eq!(state.targets_ended_by(&new), [salon]);
}

#[test]
fn a_change_of_stores_is_in_the_plan() {
    let mut plan = Difference::default();
    thermidor_yaml::compare_stores("stores: a", "stores: [ a ]", &mut plan);
    thermidor_yaml::compare_stores("stores: [ a, b ]", "home: maison", &mut plan);
    assert_eq!(plan.to_string(), "~ stores: a, b -> the default store\n");
}

#[test]
fn a_place_that_does_not_exist_is_refused_unless_its_address_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let with_place = |folder: &str| {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n\
             backup_places: {{ usb: {{ address: {}{folder} }} }}\n",
            dir.path().display()
        );
        super::validate(&dir.path().join("home.yaml"), &text).unwrap().0
    };

    let there = with_place("");
    let gone = with_place("/nope");
    let refusals = [(None, &there), (None, &gone), (Some(&there), &gone), (Some(&gone), &gone)]
        .map(|(old, new)| super::missing_places(old, new).len());
    assert_eq!(refusals, [0, 1, 1, 0]);
}
