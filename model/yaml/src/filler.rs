//! Reads `filler:`, the ordered list of work that runs only for its heat. An entry is an elastic service, BOINC, an
//! image, or `load` (plain CPU load).

use super::diagnostics::{Findings, Place};
use super::environment;
use super::fields::{Fields, items, name, non_empty_text, one_of, text};
use super::secret_reference::password;
use super::service::{Draft, SpecInputs, absolute_path, argv};
use super::yaml_tree::{Node, Value};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::{FillerSpec, HeatClass, RecipeSpec, WorkerSpec, nearest};

const BOINC_EXAMPLE: &str =
    "{ recipe: boinc, settings: { project: secret:boinc-url, key: secret:boinc-key } }";
const WORKER_KEYS: [&str; 6] = ["name", "image", "command", "environment", "env_file", "data"];

pub(super) fn read(
    node: &Node,
    services: &BTreeMap<ServiceName, Draft>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Vec<FillerSpec> {
    let mut fillers: Vec<(FillerSpec, Place)> = Vec::new();
    for item in items(node, "filler", findings) {
        let Some(filler) = read_entry(item, inputs, findings) else { continue };
        let description = label(&filler);

        if let Some((_, first)) = fillers.iter().find(|(other, _)| label(other) == description) {
            findings
                .error(item.place, format!("`filler` names {description} twice"))
                .also(*first, "first here")
                .help("once is enough");
        } else if let Some((_, load)) = fillers.iter().find(|(other, _)| *other == FillerSpec::Load) {
            findings
                .error(
                    item.place,
                    format!("`filler`: {description} comes after `load`, which leaves it no heat to make"),
                )
                .also(*load, "`load` is here")
                .help("put `load` last");
        } else if let FillerSpec::Service(service) = &filler {
            check_service(service, item.place, services, findings);
        }
        fillers.push((filler, item.place));
    }

    fillers.into_iter().map(|(filler, _)| filler).collect()
}

fn label(filler: &FillerSpec) -> String {
    match filler {
        FillerSpec::Service(service) => format!("service {service}"),
        FillerSpec::Boinc { .. } => "recipe boinc".into(),
        FillerSpec::Worker(worker) => worker.name.to_string(),
        FillerSpec::Load => "`load`".into(),
    }
}

fn read_entry(node: &Node, inputs: &SpecInputs<'_>, findings: &mut Findings) -> Option<FillerSpec> {
    let service = |node: &Node, findings: &mut Findings| {
        name(text(node, "filler", findings)?, node.place, findings).map(FillerSpec::Service)
    };
    let mut fields = match &node.value {
        Value::Text(word) if word == "load" => return Some(FillerSpec::Load),
        Value::Map(_) => Fields::of(node, node.place, "filler", findings)?,
        _ => return service(node, findings),
    };

    let image = fields.take("image");
    let name_node = fields.take("name");
    if WORKER_KEYS.iter().any(|key| node.key_at(key).is_some()) {
        return worker(fields, image, name_node, inputs, findings).map(FillerSpec::Worker);
    }

    let service_node = fields.take("service");
    let recipe = fields.take("recipe");
    let settings = fields.take("settings");
    let problems_before = findings.problems.len();
    fields.finish(&[&["service", "recipe", "settings"], &WORKER_KEYS[..]].concat(), findings);

    // The settings are read in any case, so that a key in plain text is never shown.
    let settings = settings.map(|settings| boinc(settings, findings));
    match (service_node, recipe, settings) {
        (Some(node), None, None) => service(node, findings),
        (None, Some(recipe), Some(boinc)) => one_of(recipe, "filler.recipe", &[("boinc", boinc)], findings)?,
        _ if findings.problems.len() > problems_before => None,
        _ => {
            findings
                .error(node.place, "an entry of `filler` has `service:`, or `name:` and `image:`, or `recipe:` and `settings:`")
                .help(format!("write a service's name, `load`, or `{BOINC_EXAMPLE}`"));
            None
        }
    }
}

fn worker(
    mut fields: Fields<'_>,
    image: Option<&Node>,
    name_node: Option<&Node>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<WorkerSpec> {
    if image.is_none() || name_node.is_none() {
        findings
            .error(fields.place, "an image in `filler` needs `name:` and `image:`")
            .help("write `{ name: folding, image: IMAGE }`");
    }

    let command = fields.read("command", argv, findings);
    let environment = environment::read(&mut fields, inputs, findings);
    let data = fields.read("data", absolute_path, findings);
    fields.finish(&WORKER_KEYS, findings);

    let image = non_empty_text(image?, "filler.image", findings)?.to_owned();
    let name_node = name_node?;
    let name: ServiceName = name(text(name_node, "filler.name", findings)?, name_node.place, findings)?;
    if name.as_str() == "boinc" {
        findings
            .error(name_node.place, "`filler`: the name `boinc` is the recipe's")
            .help("choose another name");
    }
    Some(WorkerSpec { name, image, command, environment, data })
}

fn boinc(settings: &Node, findings: &mut Findings) -> Option<FillerSpec> {
    let mut fields = Fields::of(settings, settings.place, "filler.settings", findings)?;
    let mut required_secret = |key: &str, secret: &str| {
        let node = fields.require(key, &format!("secret:{secret}"), findings)?;
        password(node, &fields.path_of(key), secret, findings)
    };
    let project = required_secret("project", "boinc-url");
    let key = required_secret("key", "boinc-key");
    fields.finish(&["project", "key"], findings);
    Some(FillerSpec::Boinc { project: project?, key: key? })
}

/// Checks that a service that `filler:` names exists and is elastic.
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
                _ if service.as_str() == "boinc" => {
                    format!("for volunteer computing write `{BOINC_EXAMPLE}`")
                }
                Some(near) => format!("did you mean `{near}`?"),
                None => {
                    "if it was renamed, write its new name; if it was removed, take it out of `filler`".into()
                }
            };
            findings.error(place, format!("`filler`: there is no service `{service}`")).help(help);
        }
    }
}
