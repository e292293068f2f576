//! The homes in `examples/`, which people copy from.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use thermidor_model::spec::EnvValue;
use thermidor_yaml::FileError;
use thermidor_yaml::parse;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");

fn read_example(path: &str) -> Result<String, FileError> {
    fs::read_to_string(Path::new(FOLDER).join(path)).map_err(|e| FileError::new(Path::new(path), &e))
}

#[test]
fn every_example_is_a_home_without_anything_to_say() {
    let names = fs::read_dir(FOLDER).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let names: Vec<String> = names.filter(|name| name.ends_with(".yaml")).collect();
    assert!(names.len() >= 7, "{names:?}");

    for name in names {
        let read = parse(&read_example(&name).unwrap(), &name, &BTreeMap::new(), &read_example);
        let (spec, notices) = read.unwrap_or_else(|e| panic!("{}", e.render(false)));
        assert!(!spec.services.is_empty() && !spec.volumes.is_empty(), "{name}");
        let messages: Vec<String> = notices.iter().map(ToString::to_string).collect();
        let expected: &[&str] = match name.as_str() {
            "home-compose.yaml" => &["17:1: `x-household` is ignored: extensions have no effect"],
            _ => &[],
        };
        assert_eq!(messages, expected, "{name}");
    }
}

#[test]
fn the_compose_example_merges_its_anchor() {
    let env = BTreeMap::from([("TZ".to_string(), "Europe/Rome".to_string())]);
    let (spec, _) =
        parse(&read_example("home-compose.yaml").unwrap(), "home.yaml", &env, &read_example).unwrap();
    for service in spec.services.values() {
        assert_eq!(service.environment["TZ"], EnvValue::Plain("Europe/Rome".to_string()));
    }
    assert_eq!(spec.services["passwords"].image.as_deref(), Some("vaultwarden/server:latest"));
}
