//! Data that containers keep outside their volumes: what ties services to this radiator, and what `status` says about it.

use crate::containers::Containers;
use crate::leader::Leader;
use crate::member_call::{MemberCall, call};
use crate::observed::{Observed, ObservedContainer};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use thermidor_host::error_chain::chain;
use thermidor_model::layer::LayerTie;
use thermidor_model::spec::suggest::shell_quote;
use thermidor_model::{NodeId, Problem, ProblemCode, RadiatorName, ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::docker::{ContainerStatus, EngineError, LooseData, SetAside};
use tracing::warn;

/// How long a person's move waits for the check of a service's layers. After that the last report counts.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks a radiator to check the layers of a service now, since its periodic check misses the newest files.
#[derive(Serialize, Deserialize)]
pub struct CheckLayers(ServiceName);

impl MemberCall for CheckLayers {
    const NAME: &'static str = "check-layers";
    type Response = Option<LayerTie>;
}

impl CheckLayers {
    pub async fn handle(self, containers: &Containers) -> Result<Option<LayerTie>, EngineError> {
        let found = containers.shared.lock().container(&self.0).map(|seen| seen.status.clone());
        let Some(found) = found else { return Ok(None) };
        let findings = containers.engine.check_layers(&found).await?;

        let state = containers.node.state().borrow();
        let mut observed = containers.shared.lock();
        observed.record_layers(&self.0, Some(findings));
        containers.shared.request_report();
        Ok(tie(&observed, &state, containers.node.id(), &found))
    }
}

/// The services that must not leave this radiator for heat.
pub(crate) fn ties(observed: &Observed, state: &State, node: NodeId) -> BTreeMap<ServiceName, LayerTie> {
    let tied = |(name, seen): (&ServiceName, &ObservedContainer)| {
        Some((name.clone(), tie(observed, state, node, &seen.status)?))
    };
    observed.containers().iter().filter_map(tied).collect()
}

fn tie(observed: &Observed, state: &State, node: NodeId, found: &ContainerStatus) -> Option<LayerTie> {
    let service = &found.service;
    state.declared_service(service).filter(|spec| spec.recipe.is_none())?;
    let rules = state.layer_rules(service, node);

    if let Some(own) = found.main().unkept.iter().find(|own| own.is_kept(&rules)) {
        return Some(LayerTie::Data(own.path.clone()));
    }

    // Its new container may have a volume that is to get this data.
    let mut waiting = observed.data_set_aside().iter().filter(|aside| {
        aside.service == *service
            && aside.awaits_start
            && aside.epoch >= rules.outdated_before
            && !found.running
    });
    if let Some(file) = waiting.find_map(|aside| aside.data.first()) {
        return Some(LayerTie::Data(file.clone()));
    }

    match observed.service(service).layers() {
        Some(findings) => findings.tie(),
        None => found.started_at.is_some().then_some(LayerTie::Unchecked),
    }
}

/// Returns a sentence about the data that a move would leave behind, for the service and each app that moves with it.
pub async fn left_by_move(
    node: &Node,
    leader: &Leader,
    state: &State,
    service: &ServiceName,
    to: &RadiatorName,
) -> Vec<String> {
    // Without a leader the move itself fails.
    let Some(observed) = leader.query_observed().await else { return Vec::new() };
    let mut moving: BTreeSet<&ServiceName> =
        state.spec().map(|home| home.group_of(service)).unwrap_or_default();
    moving.insert(service);

    let mut sentences = Vec::new();
    for name in moving {
        let from = state.active_radiator(name).or_else(|| Some(state.last_runs.get(name)?.radiator));
        let Some(from) = from.filter(|from| state.node(to) != Some(*from)) else { continue };
        let Some(report) = observed.reports.get(&from) else { continue };
        if state.declared_service(name).is_none_or(|spec| spec.recipe.is_some()) {
            continue;
        }

        let tie = call(node, from, &CheckLayers(name.clone()), CHECK_TIMEOUT).await.unwrap_or_else(|e| {
            warn!(service = %name, "can't check its layers before the move: {}", chain(&e));
            report.layer_ties.get(name).cloned()
        });
        if let Some(tie @ LayerTie::Data(_)) = tie {
            sentences.push(format!(
                "{name} {tie}: that stays on {}, and {name} starts without it",
                state.name_of(from)
            ));
        }
    }
    sentences
}

/// The warnings about data in the containers that run here, and about data that was set aside here.
pub(crate) fn problems(observed: &Observed, state: &State, node: NodeId) -> Vec<Problem> {
    let mut all = Vec::new();
    for service in observed.containers().keys().filter(|it| observed.is_running(it)) {
        let findings = observed.service(service).layers();
        let data = findings.map(|findings| findings.data.as_slice()).unwrap_or_default();
        all.extend(
            data.iter().map(|one| layer_data_problem(service, &state.name_of(node), one, data.len() > 1)),
        );
    }

    // Whether a new volume takes the data is decided within moments, when the service starts.
    let is_decided = |aside: &&SetAside| {
        !aside.awaits_start || aside.is_passed_over || !state.is_active_on(&aside.service, node)
    };
    let set_aside = observed.data_set_aside().iter().filter(is_decided);
    all.extend(set_aside.filter_map(|aside| set_aside_problem(aside, &state.name_of(node))));
    all
}

fn layer_data_problem(service: &ServiceName, radiator: &str, data: &LooseData, has_others: bool) -> Problem {
    let file = &data.file;
    let of_part = data.part.as_ref().map(|part| format!(" of {part}")).unwrap_or_default();
    let rest = data.folder.as_ref().map(|folder| format!(", like all else in {folder}")).unwrap_or_default();
    let text = format!("{service} stays on {radiator}: {file}{of_part} is in no volume and no backup{rest}");
    // An apply replaces the container, with the data of all the other places.
    let apply = if has_others { "apply, together with the lines for its other data" } else { "apply" };

    let keep = match (&data.folder, &data.part) {
        (Some(folder), Some(part)) => {
            format!(
                "add `- {folder}` to the `volumes:` of {part} in its Compose file and {apply}; the files are copied"
            )
        }
        (Some(folder), None) => format!(
            "declare a volume in home.yaml, add `- NAME:{folder}` to the `volumes:` of {service} and {apply}; the files \
             are copied"
        ),
        (None, Some(part)) => {
            let name = Path::new(file).file_name().unwrap_or_default().to_string_lossy();
            format!(
                "have the app write it to a volume. For a settings file, run `thermidor exec {service}/{part} -- cat {} > \
                 {}` beside the Compose file, add `- ./{name}:{file}` to the `volumes:` of {part} and {apply}",
                shell_quote(file),
                shell_quote(&name)
            )
        }
        (None, None) => format!("have {service} write it to a volume"),
    };

    let path = data.folder.as_ref().unwrap_or(file);
    let hint = format!(
        "to keep it, {keep}. If it may be lost, give {service} `disposable: [ \"{path}\" ]` in home.yaml"
    );
    Problem::new(ProblemCode::FilesKept, text).about(service).advise(". ", hint).without_command()
}

fn set_aside_problem(aside: &SetAside, radiator: &str) -> Option<Problem> {
    let service = &aside.service;
    let file = aside.data.first()?;

    // These are only examples, so the files beside them may matter as much.
    let has_all = |folder: &&Path| aside.data.iter().all(|it| Path::new(it).starts_with(folder));
    let common =
        Path::new(file).ancestors().skip(1).find(has_all).unwrap_or(Path::new("/")).to_string_lossy();
    let copies = aside.path_of(&common);
    let text = format!(
        "{service} no longer has {file} and all else that a former container kept in {common} in no volume: see {} on \
         {radiator}",
        copies.display()
    );

    let quote = |path: &Path| shell_quote(&path.to_string_lossy()).to_string();
    let part = aside.part.as_ref().map(|part| format!("/{part}")).unwrap_or_default();
    let copy = format!("thermidor cp --archive {} {service}{part}:FOLDER", quote(&copies.join(".")));
    let hint = format!(
        "give {service} a volume for these files if it has none, and copy them into it on {radiator} with `{copy}`, which \
         replaces files of the same names. Look through all of {0} for other files that you need, and only then run \
         `rm -r {0}` there",
        quote(&aside.folder)
    );
    Some(Problem::new(ProblemCode::FilesKept, text).about(service).advise(". ", hint).without_command())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::layer::LastRun;
    use thermidor_model::spec::ServiceSpec;
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};
    use thermidor_services::docker::{LayerFindings, OwnVolume};

    /// `mail` has no recipe, and its container has run on radiator 1.
    fn home() -> (Observed, State) {
        let state = serving_home(3, 1);
        let status =
            ContainerStatus { started_at: Some("08:00".into()), ..ContainerStatus::new(mail(), "1".into()) };
        let mut observed = Observed::default();
        observed.assume_containers(
            [(mail(), ObservedContainer { status, is_current: true, awaits_image: false })].into(),
        );
        observed.record_layers(&mail(), Some(LayerFindings::default()));
        (observed, state)
    }

    fn spec(state: &mut State) -> &mut ServiceSpec {
        state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap()
    }

    fn own_volume(observed: &mut Observed, path: &str) {
        let own = OwnVolume { source: "/var/lib/docker/volumes/f00d/_data".into(), path: path.into() };
        observed.edit_container(&mail()).status.unkept.push(own);
    }

    fn loose(part: Option<&str>, file: &str, folder: Option<&str>) -> LooseData {
        LooseData { part: part.map(String::from), file: file.into(), folder: folder.map(String::from) }
    }

    fn set_aside() -> SetAside {
        let mut aside = SetAside::new("/data/set-aside/mail/web-1".into(), mail(), 1);
        aside.part = Some("web".into());
        aside.data = ["/db".to_owned()].into();
        aside.awaits_start = true;
        aside
    }

    #[test]
    fn data_outside_the_volumes_ties_a_service_and_so_does_not_knowing() {
        let data = || Some(LayerTie::Data("/db".into()));
        type Case = (&'static str, fn(&mut Observed, &mut State), Option<LayerTie>);
        let cases: [Case; 8] = [
            ("nothing", |_, _| {}, None),
            ("no check yet", |it, _| it.record_layers(&mail(), None), Some(LayerTie::Unchecked)),
            (
                "a recipe",
                |it, state| {
                    it.record_layers(&mail(), None);
                    *spec(state) = mail_on(box_volume());
                },
                None,
            ),
            ("an unmounted VOLUME", |it, _| own_volume(it, "/db"), data()),
            (
                "a disposable VOLUME",
                |it, state| {
                    own_volume(it, "/db");
                    spec(state).disposable.push("/db".into());
                },
                None,
            ),
            ("a late file", |it, _| it.edit_layers(&mail()).data.push(loose(None, "/db", None)), data()),
            ("data that waits for a new volume", |it, _| it.record_data_set_aside(vec![set_aside()]), data()),
            (
                "outdated data that was set aside",
                |it, state| {
                    it.record_data_set_aside(vec![set_aside()]);
                    state.last_runs.insert(mail(), LastRun { radiator: 2, since_epoch: 2, former_epoch: 1 });
                },
                None,
            ),
        ];
        for (what, change, expected) in cases {
            let (mut observed, mut state) = home();
            change(&mut observed, &mut state);
            assert_eq!(ties(&observed, &state, 1).remove(&mail()), expected, "{what}");
        }
    }

    #[test]
    fn the_warning_names_the_path_and_the_line_to_add() {
        for (data, line) in [
            (loose(Some("web"), "/app/data/db", Some("/app/data")), "`- /app/data` to the `volumes:` of web"),
            (loose(None, "/app/data/db", Some("/app/data")), "`- NAME:/app/data` to the `volumes:` of mail"),
            (
                loose(Some("web"), "/etc/app.conf", None),
                "`- ./app.conf:/etc/app.conf` to the `volumes:` of web",
            ),
        ] {
            let problem = layer_data_problem(&mail(), "salon", &data, false);
            assert!(problem.text.starts_with(&format!("mail stays on salon: {}", data.file)), "{problem:?}");
            assert!(problem.hint.as_ref().unwrap().contains(line), "{problem:?}");
        }
    }

    #[test]
    fn data_that_was_set_aside_is_named_unless_a_new_volume_is_about_to_get_it() {
        let (mut observed, state) = home();
        observed.record_data_set_aside(vec![set_aside()]);
        assert!(problems(&observed, &state, 1).is_empty());

        let problem = problems(&observed, &serving_home(3, 2), 1).remove(0);
        assert!(problem.text.contains("/data/set-aside/mail/web-1/files"), "{problem:?}");
        assert!(problem.hint.unwrap().contains("`rm -r /data/set-aside/mail/web-1`"));
    }

    #[test]
    fn the_command_copies_the_folder_that_has_all_the_data() {
        let folder = "/data/set-aside/mail/web-1/files/opt/notes";
        for (part, command) in [
            (Some("web"), format!("`thermidor cp --archive {folder}/. mail/web:FOLDER`")),
            (None, format!("`thermidor cp --archive {folder}/. mail:FOLDER`")),
        ] {
            let mut aside = set_aside();
            aside.part = part.map(String::from);
            aside.data = ["/opt/notes/db/rows", "/opt/notes/uploads/a.jpg"].map(String::from).into();
            let problem = set_aside_problem(&aside, "salon").unwrap();
            assert!(problem.text.contains(&format!("see {folder} on salon")), "{problem:?}");
            assert!(problem.hint.as_ref().unwrap().contains(&command), "{problem:?}");
        }
    }
}
