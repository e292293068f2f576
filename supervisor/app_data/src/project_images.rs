//! The versions with which an imported app begins: those that have written the project's data, whatever the tags mean today.

use std::collections::BTreeMap;
use thermidor_model::image_name::is_same_image;
use thermidor_model::spec::{AppSpec, PartName};
use thermidor_model::state::ImageVersion;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::compose_project::RanImage;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct FirstVersions {
    pub versions: BTreeMap<PartName, ImageVersion>,
    /// A line of output for each of the `versions`.
    pub shown: Vec<String>,
    /// The parts that may run another version than in the project, each with both.
    pub unlike: Vec<String>,
}

/// Shortens a digest as Docker shortens an id.
fn short_digest(digest: &str) -> String {
    digest.trim_start_matches("sha256:").chars().take(12).collect()
}

/// Chooses the first version of each part. `ran` has the parts of which Docker has a container or an image.
pub fn first_versions(
    state: &State,
    name: &ServiceName,
    app: &AppSpec,
    ran: &BTreeMap<PartName, RanImage>,
) -> FirstVersions {
    let may_adopt = state.awaits_first_data(name);
    let mut first = FirstVersions::default();
    for part in app.parts.keys() {
        let (image, former) = match (app.pulled_image(part), ran.get(part)) {
            (Some(image), Some(former)) => (image, former),
            (None, Some(former)) => {
                first
                    .unlike
                    .push(format!("{part} ran {}, and is built again on today's base image", former.name));
                continue;
            }
            (Some(image), None) if may_adopt => {
                first
                    .unlike
                    .push(format!("Docker does not know what {part} ran, so it gets today's {image}"));
                continue;
            }
            (_, None) => continue,
        };

        let pinned = image.split_once('@').map(|(_, digest)| digest);
        let next_version = pinned.or(state.agreed_version(name, part, image));
        let is_tagged = former.declared_id.as_ref() == Some(&former.id);
        let version = short_digest(former.digest.as_ref().unwrap_or(&former.id));

        match former.digest.as_deref() {
            Some(digest) if may_adopt && pinned.is_none() => {
                let later = if is_same_image(&former.name, image) {
                    String::new()
                } else {
                    format!("; `thermidor update {name}` changes to {image}")
                };
                first
                    .shown
                    .push(format!("= {part}: {} at {version}  (as the project ran it{later})", former.name));
                first
                    .versions
                    .insert(part.clone(), ImageVersion { image: image.into(), version: digest.into() });
            }
            Some(digest) if next_version == Some(digest) => {}
            _ if is_tagged && (pinned.is_some() || (next_version.is_none() && state.members.len() == 1)) => {}
            _ if is_tagged && next_version.is_none() => first.unlike.push(format!(
                "{part} keeps {image} at {version} on this radiator, but others may have another image under that name"
            )),
            _ => {
                let instead = match (next_version, &former.declared_id) {
                    (Some(digest), _) => format!("{image} at {}", short_digest(digest)),
                    (None, Some(id)) => format!("what its radiator has as {image}, here {}", short_digest(id)),
                    (None, None) => format!("today's {image}"),
                };
                first.unlike.push(format!("{part} ran {} at {version}, and gets {instead}", former.name));
            }
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::app_data::UNNAMED;
    use thermidor_model::spec::Arrival;
    use thermidor_model::testing::{app_with_contents, declare, done, home_with_app, joined};

    const IMAGE: &str = "example/web:1";

    /// The app waits for its project, and its radiator has agreed on what the tag means today.
    fn first(ran: Option<RanImage>) -> FirstVersions {
        first_of(app_with_contents(&[(UNNAMED, Arrival::CopiedOnce)]), ran)
    }

    fn first_of(app: AppSpec, ran: Option<RanImage>) -> FirstVersions {
        let mut state = joined(2);
        let wiki = "wiki".parse::<ServiceName>().unwrap();
        let command = declare(&state, home_with_app("wiki", app.clone()));
        done(&mut state, command);
        let today = ImageVersion { image: IMAGE.into(), version: "sha256:3333".into() };
        state.part_versions.insert(wiki.clone(), [("web".to_owned(), today)].into());
        first_versions(&state, &wiki, &app, &ran.map(|ran| ("web".to_owned(), ran)).into_iter().collect())
    }

    fn ran(name: &str, digest: Option<&str>) -> Option<RanImage> {
        let digest = digest.map(String::from);
        Some(RanImage { name: name.into(), id: "sha256:aaaa".into(), digest, declared_id: None })
    }

    #[test]
    fn an_image_that_still_has_its_tag_is_in_doubt_only_on_other_radiators() {
        let same = RanImage { declared_id: Some("sha256:aaaa".into()), ..ran(IMAGE, None).unwrap() };
        let all = BTreeMap::from([("web".to_owned(), same)]);
        let wiki = "wiki".parse::<ServiceName>().unwrap();
        let unlike = |members| first_versions(&joined(members), &wiki, &app_with_contents(&[]), &all).unlike;
        assert!(unlike(1).is_empty());
        assert!(unlike(2)[0].starts_with("web keeps example/web:1 at aaaa on this radiator"));
    }

    #[test]
    fn the_app_begins_with_what_the_container_ran_also_after_its_tag_was_edited() {
        for (name, later) in
            [(IMAGE, ""), ("example/web:0", "; `thermidor update wiki` changes to example/web:1")]
        {
            let version = ImageVersion { image: IMAGE.into(), version: "sha256:1111".into() };
            let wanted = FirstVersions {
                versions: [("web".to_owned(), version)].into(),
                shown: vec![format!("= web: {name} at 1111  (as the project ran it{later})")],
                unlike: vec![],
            };
            assert_eq!(first(ran(name, Some("sha256:1111"))), wanted);
        }
    }

    #[test]
    fn a_version_that_cannot_be_handed_on_is_shown_beside_the_one_that_would_run() {
        for (ran, text) in [
            (ran("mine", None), "web ran mine at aaaa, and gets example/web:1 at 3333"),
            (None, "Docker does not know what web ran, so it gets today's example/web:1"),
        ] {
            assert_eq!(first(ran), FirstVersions { unlike: vec![text.into()], ..Default::default() });
        }

        // An app that waits for no data keeps the home's version.
        let started = |digest| first_of(app_with_contents(&[]), ran(IMAGE, Some(digest)));
        assert_eq!(
            started("sha256:1111").unlike,
            ["web ran example/web:1 at 1111, and gets example/web:1 at 3333"]
        );
        assert_eq!(started("sha256:3333"), FirstVersions::default());
    }
}
