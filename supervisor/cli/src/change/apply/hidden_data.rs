//! The data that an app would no longer see after a change of its mounts. The comparison of two declarations names
//! the mounts that end. This module adds those that new mounts cover, and the volumes that only the images declare.

use super::apps::data_change;
use crate::apps::container_path::image_volumes;
use std::collections::BTreeMap;
use std::path::Path;
use thermidor_app_data::live_orders::ImageVolumes;
use thermidor_host::paths::Paths;
use thermidor_model::spec::{AppSpec, HomeSpec, MountSource, PartSpec};
use thermidor_model::{ServiceName, State};
use thermidor_yaml::{Change, Kind};

/// Returns the lines for the plan. Images are queried only for apps that have run, and whose mounts change.
pub fn changes(paths: &Paths, state: &State, new: &HomeSpec) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, service) in &new.services {
        let Some((was, now)) = state.declared_app(name).zip(service.app.as_deref()) else { continue };
        let has_run =
            state.volumes.get(name.as_str()).is_some_and(|it| it.epoch > 0) && !state.awaits_first_data(name);
        let changes_mounts = was
            .parts
            .iter()
            .any(|(part, spec)| now.parts.get(part).is_none_or(|it| it.mounts != spec.mounts));

        if has_run && changes_mounts {
            let images = image_volumes(paths, name).unwrap_or_else(|error| {
                let consequence = format!(
                    "they may hide data in a volume that an image declares, which is not known: {error:#}"
                );
                changes.push(Change {
                    loses: true,
                    ..data_change(Kind::Changed, name, "other mounts".into(), &consequence)
                });
                ImageVolumes::new()
            });
            changes.extend(find_hidden(was, now, &images).iter().map(|it| it.change(name)));
        }
    }
    changes
}

#[derive(Debug, PartialEq, Eq)]
struct HiddenData {
    part: String,
    /// Where the part sees the data now.
    path: String,
    /// Where the data stays in the app's volume.
    at: String,
}

impl HiddenData {
    fn change(&self, app: &ServiceName) -> Change {
        let Self { part, path, at } = self;
        let consequence =
            format!("the app restarts without what it has there now: that stays at {at} in its volume");
        Change { loses: true, ..data_change(Kind::Changed, app, format!("{path} of {part}"), &consequence) }
    }
}

fn find_hidden(was: &AppSpec, now: &AppSpec, images: &ImageVolumes) -> Vec<HiddenData> {
    let mut all = Vec::new();
    for (part, before) in &was.parts {
        let volumes_of_image = images.get(part).cloned().unwrap_or_default();
        let mut hide =
            |path: &str, at: String| all.push(HiddenData { part: part.clone(), path: path.into(), at });

        // An image's volumes go by the name of their part, so a renamed part gets new ones.
        let Some(after) = now.parts.get(part) else {
            volumes_of_image.into_iter().for_each(|(path, at)| hide(&path, at));
            continue;
        };

        let is_new = |path: &str| before.mounts.iter().all(|old| old.path != path);
        for mount in after.mounts.iter().filter(|mount| is_new(&mount.path)) {
            // A read-only mount inside a folder of data is usually a file of settings.
            let Some(at) = path_in_volume(&mount.path, before, &volumes_of_image) else { continue };
            let may_hide_data = !mount.read_only || volumes_of_image.contains_key(&mount.path);
            let is_same = matches!(&mount.source, MountSource::Volume { at: new, .. } if *new == at);
            if may_hide_data && !is_same {
                hide(&mount.path, at);
            }
        }
    }
    all
}

/// Where in the app's volume a part's writes to this path go, if they go there.
fn path_in_volume(
    path: &str,
    part: &PartSpec,
    volumes_of_image: &BTreeMap<String, String>,
) -> Option<String> {
    let declared = part.mounts.iter().map(|mount| match &mount.source {
        MountSource::Volume { at, .. } if !mount.read_only => (&mount.path, Some(at)),
        _ => (&mount.path, None),
    });
    let enclosing = declared
        .chain(volumes_of_image.iter().map(|(folder, at)| (folder, Some(at))))
        .filter_map(|(folder, at)| Some((Path::new(path).strip_prefix(folder).ok()?, at)));

    let (below, at) = enclosing.min_by_key(|(below, _)| below.components().count())?;
    Some(Path::new(at?).join(below).display().to_string().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An app of one part with these mounts.
    fn app(part: &str, mounts: &str) -> AppSpec {
        let compose = format!(
            "services: {{ {part}: {{ image: postgres, volumes: [ {mounts} ] }} }}\nvolumes: {{ pg: {{}}, new: {{}} }}"
        );
        let files = |path: &str| {
            if path.ends_with("compose.yaml") { Ok(compose.clone()) } else { thermidor_yaml::no_files(path) }
        };
        let home = "home: maison\nradiators: { salon: {} }\napps: { shop: ./shop/compose.yaml }";
        let (mut spec, _) = thermidor_yaml::parse(home, "home.yaml", &BTreeMap::new(), &files).unwrap();
        *spec.services.remove("shop").unwrap().app.unwrap()
    }

    #[test]
    fn data_is_hidden_by_a_mount_on_or_in_it_and_by_a_new_name_of_its_part() {
        let was = app("db", "'pg:/pg/data'");
        let images = [("db".into(), [("/pg".into(), "unnamed/db/pg".into())].into())].into();
        for (part, mounts, expected) in [
            ("db", "'pg:/pg'", vec!["/pg at unnamed/db/pg"]),
            ("db", "'pg:/pg/data', 'new:/pg/18'", vec!["/pg/18 at unnamed/db/pg/18"]),
            ("db", "'pg:/pg/data', 'new:/pg/data/base'", vec!["/pg/data/base at volumes/pg/base"]),
            ("postgres", "'pg:/pg/data'", vec!["/pg at unnamed/db/pg"]),
            ("db", "'pg:/pg/data', './my.conf:/pg/my.conf:ro'", vec![]),
            ("db", "'pg:/pg/data', 'new:/pgbackup'", vec![]),
            ("db", "'pg:/pg/data', '/pg'", vec![]),
        ] {
            let found = find_hidden(&was, &app(part, mounts), &images);
            assert_eq!(
                Vec::from_iter(found.iter().map(|it| format!("{} at {}", it.path, it.at))),
                expected,
                "{mounts}"
            );
        }
    }
}
