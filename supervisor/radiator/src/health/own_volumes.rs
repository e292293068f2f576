//! Data that images keep in volumes of their own (`VOLUME`), where home.yaml mounts none. Nothing replicates it, and
//! only the service's container on this radiator leads to it.

use crate::observed::Observed;
use thermidor_model::app_data::is_within;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::{ContainerStatus, LABEL_SERVICE, SET_ASIDE};

/// The line of home.yaml with which a container runs without its program, so that its files can be copied.
const IDLE_ENTRYPOINT: &str = "entrypoint: sh -c \"sleep infinity\"";

/// The services that have left the home and whose containers can be removed without a loss.
pub(crate) fn strays_without_data(observed: &Observed, state: &State) -> Vec<ServiceName> {
    let all = observed.containers().values().map(|container| &container.status);
    let unused = all.filter(|found| is_stray(found, state) && found.unkept.is_empty());
    unused.map(|found| found.service.clone()).collect()
}

fn is_stray(found: &ContainerStatus, state: &State) -> bool {
    !found.running && !state.services.contains_key(&found.service)
}

/// Returns the warnings that `status` shows about data in the images' own volumes.
pub(crate) fn warnings(observed: &Observed, state: &State) -> Vec<String> {
    let mut lines = Vec::new();
    for found in observed.containers().values().map(|container| &container.status) {
        if is_stray(found, state) {
            lines.extend(left_behind(found));
        } else {
            lines.extend(unreplicated(found, state));
            lines.extend(set_aside(found));
        }
    }
    lines
}

/// The warning about data of a service that has left the home.
fn left_behind(found: &ContainerStatus) -> Option<String> {
    let paths: Vec<&str> = found.unkept.iter().map(|own| own.path.as_str()).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "{} is no longer in home.yaml; its data in {} is kept on this radiator for a service of that name, not for \
             a renamed one. To delete it, run `{}`",
            found.service,
            paths.join(", "),
            delete_command(found)
        )
    })
}

/// Returns the command that deletes a container and its own volumes. `docker rm --volumes` would leave the volumes
/// that the container took over from an earlier one.
fn delete_command(found: &ContainerStatus) -> String {
    let names: Vec<&str> = found.unkept.iter().map(|own| own.name.as_str()).collect();
    format!("docker rm {:.12} && docker volume rm {}", found.id, names.join(" "))
}

/// The warning about data of a running service that nothing replicates.
fn unreplicated(found: &ContainerStatus, state: &State) -> Option<String> {
    let disposable = state.declared_service(&found.service).into_iter().flat_map(|spec| &spec.disposable);
    let is_disposable = |folder: &str| disposable.clone().any(|path| is_within(folder, path));
    let mut in_use = found.unkept.iter().filter(|own| found.running && !own.is_set_aside());
    let own = in_use.find(|own| !is_disposable(own.folder()))?;

    let service = &found.service;
    let folder = own.folder();
    Some(format!(
        "{service} keeps data in {folder}, where it has no volume: it does not move by itself, and a failover leaves that data behind. A new \
         volume starts empty, so declare one in home.yaml, give {service} `volumes: [ \"NAME:{folder}\" ]` together with \
         `{IDLE_ENTRYPOINT}`, apply, wait until it runs again, run `{}` on this radiator, then take the entrypoint out",
        copy_command(service, folder)
    ))
}

/// The warnings about data that was set aside when a service got a volume at its path.
fn set_aside(found: &ContainerStatus) -> Vec<String> {
    let service = &found.service;
    // Removing the container would also lose the way to the volumes that are still in use.
    let deletion = if found.unkept.iter().all(|own| own.is_set_aside()) {
        format!(". To delete it, run `{}` after `thermidor service stop {service}`", delete_command(found))
    } else {
        String::new()
    };

    let message = |folder: &str| {
        format!(
            "what {service} had in {folder} before it got a volume there is kept on this radiator. If you have not \
             copied it yet, run {service} here with `{IDLE_ENTRYPOINT}`, empty {folder}, and run `{}`{deletion}",
            copy_command(service, folder)
        )
    };
    found.unkept.iter().filter(|own| own.is_set_aside()).map(|own| message(own.folder())).collect()
}

/// Returns the command that copies data back. It finds the container by its label, because the id is another one after
/// each change of home.yaml.
fn copy_command(service: &ServiceName, folder: &str) -> String {
    format!(
        "docker exec -u 0 $(docker ps -qf label={LABEL_SERVICE}={service}) cp -a {SET_ASIDE}{folder}/. {folder}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedContainer;
    use thermidor_model::testing::{mail, serving_home};
    use thermidor_services::docker::OwnVolume;

    /// A radiator on which mail's container has own volumes at these paths.
    fn observed(running: bool, paths: &[&str]) -> Observed {
        let status = ContainerStatus {
            epoch: 1,
            running,
            unkept: paths
                .iter()
                .map(|path| OwnVolume { name: "f00d".into(), path: path.to_string() })
                .collect(),
            ..ContainerStatus::new(mail(), "0123456789abcdef".into())
        };
        let mut observed = Observed::default();
        observed.assume_containers(
            [(mail(), ObservedContainer { status, is_current: true, awaits_image: false })].into(),
        );
        observed
    }

    #[test]
    fn data_without_a_volume_is_named_where_its_service_runs() {
        let state = serving_home(3, 1);
        let message = "mail keeps data in /db, where it has no volume: it does not move by itself, and a failover leaves that data behind. A new \
                     volume starts empty, so declare one in home.yaml, give mail `volumes: [ \"NAME:/db\" ]` together with \
                     `entrypoint: sh -c \"sleep infinity\"`, apply, wait until it runs again, run `docker exec -u 0 $(docker ps -qf \
                     label=thermidor.service=mail) cp -a /.thermidor-old/db/. /db` on this radiator, then take the \
                     entrypoint out";
        assert_eq!(warnings(&observed(true, &["/db"]), &state), [message]);
        assert!(warnings(&observed(false, &["/db"]), &state).is_empty());
        assert!(warnings(&observed(true, &[]), &state).is_empty());
    }

    #[test]
    fn the_container_of_a_removed_service_stays_and_is_named_if_it_has_data() {
        let removed = State::default();
        let with_data = observed(false, &["/db"]);
        let without = observed(false, &[]);
        assert!(strays_without_data(&with_data, &removed).is_empty());
        let message = "mail is no longer in home.yaml; its data in /db is kept on this radiator for a service of that \
                     name, not for a renamed one. To delete it, run `docker rm 0123456789ab && docker volume rm f00d`";
        assert_eq!(warnings(&with_data, &removed), [message]);

        assert_eq!(strays_without_data(&without, &removed), [mail()]);
        assert!(warnings(&without, &removed).is_empty());
        assert!(strays_without_data(&without, &serving_home(3, 1)).is_empty(), "it is declared");
        assert!(strays_without_data(&observed(true, &[]), &removed).is_empty(), "it still runs");
    }

    #[test]
    fn data_that_a_volume_has_replaced_is_named_wherever_its_service_runs() {
        let state = serving_home(3, 1);
        let message = "what mail had in /db before it got a volume there is kept on this radiator. If you have not \
                     copied it yet, run mail here with `entrypoint: sh -c \"sleep infinity\"`, empty /db, and run \
                     `docker exec -u 0 $(docker ps -qf label=thermidor.service=mail) cp -a /.thermidor-old/db/. /db`. \
                     To delete it, run `docker rm 0123456789ab && docker volume rm f00d` after `thermidor service stop mail`";
        for running in [true, false] {
            assert_eq!(warnings(&observed(running, &["/.thermidor-old/db"]), &state), [message]);
        }
        let both = warnings(&observed(true, &["/.thermidor-old/db", "/logs"]), &state);
        assert_eq!(both.len(), 2);
        assert!(!both.concat().contains("docker rm"), "/logs is in use: {both:?}");
    }
}
