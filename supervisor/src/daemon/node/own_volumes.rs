//! Data that images keep in volumes of their own (`VOLUME`), where home.yaml mounts none. Nothing replicates it, and
//! only the service's container on this radiator leads to it.

use super::observed::Observed;
use thermidor_services::docker::ContainerStatus;

/// What `status` says about such data.
pub(super) fn warnings(observed: &Observed) -> Vec<String> {
    observed.containers.values().filter_map(|container| unreplicated(&container.found)).collect()
}

/// The warning about data of a running service that nothing replicates.
fn unreplicated(found: &ContainerStatus) -> Option<String> {
    let (service, folder) = (&found.service, &found.unkept.first().filter(|_| found.running)?.path);
    Some(format!(
        "{service} keeps data in {folder}, where it has no volume: that data stays behind when {service} moves. Add \
         `volumes: [ \"NAME:{folder}\" ]` to it in home.yaml"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::observed::ObservedContainer;
    use super::*;
    use thermidor_model::testing::mail;
    use thermidor_services::docker::OwnVolume;

    /// A radiator on which mail's container has own volumes at these paths.
    fn observed(running: bool, paths: &[&str]) -> Observed {
        let found = ContainerStatus {
            service: mail(),
            id: "0123456789abcdef".into(),
            epoch: 1,
            plan_hash: String::new(),
            image: String::new(),
            image_version: String::new(),
            running,
            pid: None,
            exit_code: None,
            oom: false,
            started_at: None,
            healthy: None,
            address: None,
            error: String::new(),
            unkept: paths
                .iter()
                .map(|path| OwnVolume { name: "f00d".into(), path: path.to_string() })
                .collect(),
        };
        let mut observed = Observed::default();
        observed
            .containers
            .insert(mail(), ObservedContainer { found, current: true, awaits_image: false, ip: None });
        observed
    }

    #[test]
    fn data_without_a_volume_is_named_where_its_service_runs() {
        let words = "mail keeps data in /db, where it has no volume: that data stays behind when mail moves. Add \
                     `volumes: [ \"NAME:/db\" ]` to it in home.yaml";
        assert_eq!(warnings(&observed(true, &["/db"])), [words]);
        assert!(warnings(&observed(false, &["/db"])).is_empty());
        assert!(warnings(&observed(true, &[])).is_empty());
    }
}
