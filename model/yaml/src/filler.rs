//! `filler:`, the work that is done for its heat, in its order.

use super::diagnostics::{Findings, Place};
use super::environment;
use super::fields::{Fields, items, name, non_empty_text, one_of, text};
use super::secret_reference::password;
use super::service::{Draft, SpecInputs, absolute, argv};
use super::yaml_tree::{Node, Value};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{FillerSpec, HeatClass, RecipeSpec, WorkerSpec, nearest};

const BOINC: &str = "{ recipe: boinc, settings: { project: secret:boinc-url, key: secret:boinc-key } }";
const WORKER_KEYS: [&str; 6] = ["name", "image", "command", "environment", "env_file", "data"];

pub(super) fn read(
    node: &Node,
    services: &BTreeMap<ServiceName, Draft>,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Vec<FillerSpec> {
    let mut read: Vec<(FillerSpec, Place)> = Vec::new();
    for item in items(node, "filler", findings) {
        let Some(filler) = entry(item, outside, findings) else { continue };
        let named = label(&filler);
        if let Some((_, first)) = read.iter().find(|(other, _)| label(other) == named) {
            findings
                .error(item.place, format!("`filler` names {named} twice"))
                .also(*first, "first here")
                .help("once is enough");
        } else if let Some((_, load)) = read.iter().find(|(other, _)| *other == FillerSpec::Load) {
            findings
                .error(
                    item.place,
                    format!("`filler`: {named} comes after `load`, which leaves it no heat to make"),
                )
                .also(*load, "`load` is here")
                .help("put `load` last");
        } else if let FillerSpec::Service(service) = &filler {
            check_service(service, item.place, services, findings);
        }
        read.push((filler, item.place));
    }
    read.into_iter().map(|(filler, _)| filler).collect()
}

fn label(filler: &FillerSpec) -> String {
    match filler {
        FillerSpec::Service(service) => format!("service {service}"),
        FillerSpec::Boinc { .. } => "recipe boinc".into(),
        FillerSpec::Worker(worker) => worker.name.to_string(),
        FillerSpec::Load => "`load`".into(),
    }
}

fn entry(node: &Node, outside: &SpecInputs<'_>, findings: &mut Findings) -> Option<FillerSpec> {
    let service = |node: &Node, findings: &mut Findings| {
        name(text(node, "filler", findings)?, node.place, findings).map(FillerSpec::Service)
    };
    let mut fields = match &node.value {
        Value::Text(word) if word == "load" => return Some(FillerSpec::Load),
        Value::Map(_) => Fields::of(node, node.place, "filler", findings)?,
        _ => return service(node, findings),
    };
    let image = fields.take("image");
    let named = fields.take("name");
    if WORKER_KEYS.iter().any(|key| node.key_at(key).is_some()) {
        return worker(fields, image, named, outside, findings).map(FillerSpec::Worker);
    }
    let given = (fields.take("service"), fields.take("recipe"), fields.take("settings"));
    let before = findings.problems.len();
    fields.finish(&[&["service", "recipe", "settings"], &WORKER_KEYS[..]].concat(), findings);
    // The settings are read in any case, so that a key in plain text is never shown.
    let settings = given.2.map(|settings| boinc(settings, findings));
    match (given.0, given.1, settings) {
        (Some(named), None, None) => service(named, findings),
        (None, Some(recipe), Some(boinc)) => one_of(recipe, "filler.recipe", &[("boinc", boinc)], findings)?,
        _ if findings.problems.len() > before => None,
        _ => {
            findings
                .error(node.place, "an entry of `filler` has `service:`, or `name:` and `image:`, or `recipe:` and `settings:`")
                .help(format!("write a service's name, `load`, or `{BOINC}`"));
            None
        }
    }
}

fn worker(
    mut fields: Fields<'_>,
    image: Option<&Node>,
    named: Option<&Node>,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<WorkerSpec> {
    if image.and(named).is_none() {
        findings
            .error(fields.place, "an image in `filler` needs `name:` and `image:`")
            .help("write `{ name: folding, image: IMAGE }`");
    }
    let command = fields.read("command", argv, findings);
    let environment = environment::read(&mut fields, outside, findings);
    let data = fields.read("data", absolute, findings);
    fields.finish(&WORKER_KEYS, findings);
    let image = non_empty_text(image?, "filler.image", findings)?.to_owned();
    let name: ServiceName = name(text(named?, "filler.name", findings)?, named?.place, findings)?;
    if name.as_str() == "boinc" {
        findings
            .error(named?.place, "`filler`: the name `boinc` is the recipe's")
            .help("choose another name");
    }
    Some(WorkerSpec { name, image, command, environment, data })
}

fn boinc(settings: &Node, findings: &mut Findings) -> Option<FillerSpec> {
    let mut fields = Fields::of(settings, settings.place, "filler.settings", findings)?;
    let [project, key] = [("project", "boinc-url"), ("key", "boinc-key")].map(|(key, secret)| {
        let node = fields.need(key, &format!("secret:{secret}"), findings)?;
        password(node, &fields.at(key), secret, findings)
    });
    fields.finish(&["project", "key"], findings);
    Some(FillerSpec::Boinc { project: project?, key: key? })
}

fn check_service(
    service: &ServiceName,
    place: Place,
    services: &BTreeMap<ServiceName, Draft>,
    findings: &mut Findings,
) {
    let is_elastic = |draft: &Draft| draft.spec.heat == HeatClass::Elastic;
    match services.get(service) {
        Some(draft) if is_elastic(draft) => {}
        Some(draft) if draft.spec.recipe == Some(RecipeSpec::Jobs) => {
            findings
                .error(
                    place,
                    format!("`filler`: the tasks of `{service}` come before all filler by themselves"),
                )
                .help("take it out of `filler`");
        }
        Some(draft) => {
            findings
                .error(place, format!("`filler`: service `{service}` is steady, so it can't be throttled"))
                .also(draft.place, "it is declared here")
                .help("give it `heat: elastic`, or take it out of `filler`");
        }
        None => {
            let elastic =
                services.iter().filter(|(_, draft)| is_elastic(draft)).map(|(name, _)| name.as_str());
            let help = match nearest(service.as_str(), elastic.chain(["load"])) {
                _ if service.as_str() == "boinc" => format!("for volunteer computing write `{BOINC}`"),
                Some(near) => format!("did you mean `{near}`?"),
                None => {
                    "if it was renamed, write its new name; if it was removed, take it out of `filler`".into()
                }
            };
            findings.error(place, format!("`filler`: there is no service `{service}`")).help(help);
        }
    }
}
