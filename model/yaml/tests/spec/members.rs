//! The home's members are radiators, whether or not the file lists them.

use thermidor_model::State;
use thermidor_model::spec::{HomeSpec, RadiatorSpec};
use thermidor_model::testing::joined;
use thermidor_yaml::{Destination, Notice, SpecErrors, difference, no_files, parse_for};

const WIKI: &str =
    "volumes: { pages: {} }\nservices: { wiki: { image: wiki, volumes: [ 'pages:/data' ] } }\n";

fn read(keys: &str, state: Option<&State>) -> Result<(HomeSpec, Vec<Notice>), SpecErrors> {
    let destination = Destination { state, is_home_unknown: state.is_none(), is_file: &|_| false };
    let text = format!("home: maison\n{keys}");
    parse_for(destination, &text, "home.yaml", &Default::default(), &no_files)
        .map(|(spec, notices, _)| (spec, notices))
}

#[test]
fn a_file_without_radiators_runs_on_all_members_and_its_plan_names_none() {
    let state = joined(2);
    let (spec, _) = read(WIKI, Some(&state)).unwrap();
    assert_eq!(spec.unlisted, state.radiator_names());
    assert_eq!(spec.volumes["pages"].replicas, 2);
    assert!(!spec.heats());

    let plan = difference(None, &spec, &state).to_string();
    assert!(plan.contains("services.wiki") && !plan.contains("radiators"), "{plan}");
}

#[test]
fn an_entry_needs_neither_heats_nor_power() {
    let (spec, _) = read("radiators:\n  salon:\n  bureau: { power: 25 }\n", Some(&joined(2))).unwrap();
    assert_eq!(spec.radiators["salon"], RadiatorSpec::undescribed());
    assert_eq!(spec.radiators["bureau"].power_w, 25.0);
    assert!(spec.unlisted.is_empty());
}

#[test]
fn only_the_home_refuses_a_name_or_a_count_that_its_members_lack() {
    let placed = WIKI.replace("image: wiki", "image: wiki, place: { only: [ bureau ] }");
    let counted = WIKI.replace("pages: {}", "pages: { replicas: 2 }");
    for text in [&placed, &counted] {
        assert!(read(text, Some(&joined(1))).is_err(), "{text}");
        assert!(read(text, Some(&joined(2))).is_ok(), "{text}");
        assert!(read(text, None).is_ok(), "{text}");
    }

    let (_, notices) = read(&placed, None).unwrap();
    assert!(notices.iter().any(|it| it.message.contains("does not list `bureau`")));
}
