//! A Compose project. The parts of an input are `compose.yaml`, each env file, and each other file.

#![no_main]

use thermidor_fuzz::{file, literals, parts, seed};
use thermidor_yaml::{HOME_FOLDER_VARIABLE, no_files, parse};

const HOME: &str = "home: maison\naddress: 192.168.1.50/24\nradiators: { salon: { heats: room, power: 250 } }\n\
                    apps: { wiki: { compose: ./wiki } }\n";

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let parts = parts(input);
    let read = |path: &str| {
        let part = match path {
            ".env" | "wiki" => None,
            "wiki/compose.yaml" => parts.first(),
            _ if path.ends_with("env") => parts.get(1),
            _ => parts.get(2),
        };
        part.map_or_else(|| no_files(path), |bytes| Ok(String::from_utf8_lossy(bytes).into_owned()))
    };
    let env = [(HOME_FOLDER_VARIABLE.to_owned(), "/srv/home".to_owned())].into();
    if let Err(errors) = parse(HOME, "home.yaml", &env, &read) {
        errors.render(false);
    }
});

fn seeds() {
    for app in ["broker", "chain", "dns", "guestbook", "site", "zigbee"] {
        seed(&[file(&format!("examples/apps/{app}/compose.yaml"))]);
    }
    for subject in ["", "_errors", "_homelab", "_loading", "_mounts", "_sharing"] {
        for text in literals(&format!("model/yaml/tests/spec/apps{subject}.rs")) {
            if text.contains("services:") {
                seed(&[&text, "A=1\nB=\"${A:-b}\"\n", "services: { b: { image: x$B } }"]);
                seed(&[text]);
            } else if text.split(' ').next().is_some_and(|key| key.ends_with(':')) {
                seed(&[format!("services:\n  a: {{ image: x, {text} }}\n")]);
            }
        }
    }
}
