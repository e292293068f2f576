//! Looks whether this radiator has the devices and paths that apps need. It has a task of its own, because the mount of
//! another machine may not answer.

use super::observed::SharedObserved;
use crate::clock::tick;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::host_needs::{host_paths, lack_words};
use thermidor_model::{ServiceName, State};
use tokio::sync::watch;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Looks for as long as the daemon lives, and only while an app needs any.
pub async fn run(mut states: watch::Receiver<Arc<State>>, shared: SharedObserved) {
    loop {
        let is_needed = needs(&states.borrow()).next().is_some();
        if !is_needed {
            shared.lock().lacking.clear();
            if states.wait_for(|state| needs(state).next().is_some()).await.is_err() {
                return;
            }
        }
        let state = states.borrow().clone();
        // An error means that the daemon is ending.
        let Ok(lacking) = tokio::task::spawn_blocking(move || lacking(&state)).await else { return };
        let before = std::mem::replace(&mut shared.lock().lacking, lacking.clone());
        if before != lacking {
            shared.report_now.notify_one();
        }
        tick(LOOK_EVERY).await;
    }
}

fn needs(state: &State) -> impl Iterator<Item = (&ServiceName, Vec<&str>)> {
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    let apps =
        services.filter_map(|(name, spec)| Some((name, Vec::from_iter(host_paths(spec.app.as_deref()?)))));
    apps.filter(|(_, paths)| !paths.is_empty())
}

fn lacking(state: &State) -> BTreeMap<ServiceName, String> {
    let mut lacking = BTreeMap::new();
    for (app, mut paths) in needs(state) {
        paths.retain(|path| !Path::new(path).exists());
        if !paths.is_empty() {
            lacking.insert(app.clone(), lack_words(&paths));
        }
    }
    lacking
}

#[cfg(test)]
mod tests {
    use super::super::observed::Observed;
    use super::*;
    use thermidor_model::spec::{AppSpec, DeviceMapping, PartSpec};
    use thermidor_model::telemetry::Readiness;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn a_missing_device_keeps_an_app_away_and_is_no_trouble_of_the_radiator() {
        let dir = tempfile::tempdir().unwrap();
        let stick = dir.path().join("stick").display().to_string();
        let mut part = PartSpec::default();
        let device =
            DeviceMapping { host: stick.clone(), path: "/dev/stick".into(), permissions: "rw".into() };
        part.options.devices.push(device);
        let mut state = serving_home(3, 1);
        let declared = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        declared.app = Some(Box::new(AppSpec { parts: [("hub".into(), part)].into(), ..AppSpec::default() }));

        let mut found = Observed::default();
        found.lacking.extend(lacking(&state));
        found.readiness.insert(mail(), Readiness::Ready);
        found.step_troubles.insert(mail(), "it can't be prepared".into());
        let lacks = Readiness::Failed(format!("it lacks {stick}"));
        assert_eq!(found.readiness(&mail(), std::time::Instant::now()), lacks);
        assert_eq!(found.problems(), Vec::<String>::new());
        std::fs::write(&stick, "").unwrap();
        assert_eq!(lacking(&state), BTreeMap::new());
    }
}
