//! Reads what a part runs: its `image:`, its `build:`, or both.

use super::entry::AppEntry;
use super::environment::plain_pairs;
use super::project::ComposeProject;
use super::values::{child, ignore_keys, placed_string, reject_unknown_keys, string, warn_no_effect};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use crate::yaml_tree::Key;
use thermidor_model::spec::app_paths::{below, resolve};
use thermidor_model::spec::{BuildSpec, PartSpec};

const IMAGE_INSTEAD: &str = "the `image:` is pulled, and `build:` is not used: %";
const NEWER_IMAGES: &str = "`thermidor update` brings newer images";

/// Sets the part's image or its build. Returns the name that Compose would give the image that it builds.
pub(super) fn read(
    name: &str,
    service: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    is_pulled: bool,
    spec: &mut PartSpec,
    findings: &mut Findings,
) -> Option<String> {
    let problems_before = findings.problems.len();
    let image = placed_string(service, "image", findings);
    let policy = placed_string(service, "pull_policy", findings);
    let is_built_by_policy = policy.as_ref().map(|(policy, _)| matches!(policy.as_str(), "build" | "never"));
    if let Some((policy, place)) = &policy
        && !matches!(policy.as_str(), "build" | "never" | "missing" | "if_not_present")
    {
        warn_no_effect(*place, "pull_policy", NEWER_IMAGES, findings);
    }
    ignore_keys(service, "pull_refresh_after", NEWER_IMAGES, findings);

    let Some(place) = service.place_of("build") else {
        service.take("build");
        if let (Some(true), Some((_, place))) = (is_built_by_policy, policy) {
            warn_no_effect(place, "pull_policy", "a radiator that lacks an image pulls it", findings);
        }
        if image.is_none() && findings.problems.len() == problems_before {
            findings
                .error(service.place, format!("`{}` has nothing to run", service.path))
                .help("give it an `image:` or a `build:`; a file that only changes others comes after them");
        }
        spec.image = checked_image(image?, findings);
        return None;
    };

    let mut fields = child(service, "build", findings);
    let (written, context_place) =
        placed_string(&mut fields, "context", findings).unwrap_or((".".into(), place));
    let context = project.path(&written, context_place);
    let dockerfile = string(&mut fields, "dockerfile", findings).unwrap_or_else(|| "Dockerfile".into());
    let dockerfile = resolve(&context, &dockerfile);

    // A part that has both is pulled if home.yaml or the policy says so, or if it can't be built.
    let is_remote =
        written.contains("://") || written.starts_with("git@") || written.starts_with("github.com/");
    let is_inline = fields.place_of("dockerfile_inline").is_some();
    let can_be_built = !is_remote && (is_inline || project.has_file(&dockerfile));
    if image.is_some() && is_pulled {
        spec.image = checked_image(image?, findings);
        return None;
    }
    if image.is_some() && (!can_be_built || is_built_by_policy == Some(false)) {
        findings.sum_up(place, IMAGE_INSTEAD, name);
        spec.image = checked_image(image?, findings);
        return None;
    }

    if is_remote {
        findings
            .error(context_place, format!("`{}` must be a folder, not `{written}`", fields.path))
            .help("clone it beside the Compose file and name the folder, or give the service an `image:`");
    }
    let inside = below(&context, &dockerfile);
    if inside.is_none() {
        findings
            .error(place, format!("`{}`: {dockerfile} is outside of the folder {context}", fields.path))
            .help("only that folder travels to the radiators: copy the Dockerfile into it");
    }

    spec.build = Some(BuildSpec {
        dockerfile: inside.unwrap_or_default().to_string(),
        context: project.without_tilde(&context),
        args: plain_pairs(&mut fields, "args", project, findings),
        hash: None,
    });
    spec.build_target = string(&mut fields, "target", findings);

    reject_unsupported_keys(&mut fields, findings);

    reject_unknown_keys(fields, "context dockerfile args target", findings);
    Some(image.map_or_else(|| format!("{}-{name}", project.name), |(image, _)| image))
}

/// Refuses the keys of `build:` that the radiators can't honour, and warns of those that have no effect.
fn reject_unsupported_keys(fields: &mut Fields<'_>, findings: &mut Findings) {
    fields.refuse(
        &["dockerfile_inline"],
        "save its text as `Dockerfile` in the folder of `context:`",
        findings,
    );
    let instead = "a build has only its folder, `args:` and `target:`: build the image yourself, and name it in `image:`";
    fields.refuse(
        &["additional_contexts", "secrets", "ssh", "entitlements", "privileged"],
        instead,
        findings,
    );

    let ignored = "cache_from cache_to labels no_cache no_cache_filter pull tags provenance sbom platforms network \
                   extra_hosts isolation shm_size ulimits";
    for (key, _) in ignored.split(' ').filter_map(|key| fields.take_entry(key)) {
        warn_no_effect(
            key.place,
            &format!("build.{}", key.text),
            "the radiators build in their own way",
            findings,
        );
    }
}

/// Proposes `pull:` for built parts whose image may be published. Compose tries the registry before it builds, but
/// only the user knows whether the image there is theirs.
pub(super) fn propose_pull(entry: &AppEntry, built: &[(&Key, String)], findings: &mut Findings) {
    let is_local = |image: &str| image.split(['/', ':']).any(|word| matches!(word, "local" | "localhost"));
    let published = built.iter().filter(|(_, image)| image.contains('/') && !is_local(image));
    let keys: Vec<&Key> = published.map(|(key, _)| *key).collect();
    let Some(first) = keys.first() else { return };
    if !entry.pull.is_empty() {
        return;
    }

    let names = keys.iter().map(|key| key.text.as_str()).collect::<Vec<_>>().join(", ");
    let line = format!("pull: [ {names} ]");
    let message = format!(
        "{}: built from source, whereas Compose first tries to pull the `image:`: {names}; if that is published, \
         `{line}` uses it",
        entry.name
    );
    findings.propose(
        first.place,
        message,
        Some(format!("{line}  # only those whose image is in a registry")),
    );
}

/// Returns the name of an image, or reports that it is malformed, as it is when a variable in it is not set.
fn checked_image((image, place): (String, Place), findings: &mut Findings) -> Option<String> {
    if image.starts_with(['/', ':'])
        || image.ends_with(['/', ':', '@'])
        || image.contains(char::is_whitespace)
    {
        findings
            .error(place, format!("`{image}` is not the name of an image"))
            .help("if a variable in it is not set, set it in the project's .env, or name another file with the app's `env_file:`");
        return None;
    }
    Some(image)
}
