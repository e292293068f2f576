//! Delivers the files that travel with `apply`, and warns of those that the app has changed.

use super::mounted_volume::{in_volume, mountpoint};
use crate::containers::Containers;
use anyhow::{Context as _, anyhow, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_app_data::archive::FileArchive;
use thermidor_app_data::delivery::{Delivery, kept_files};
use thermidor_app_data::placing::never_copied;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::paths::Paths;
use thermidor_model::app_data::is_within;
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::spec::{EnvValue, Origin};
use thermidor_model::state::Phase;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_services::recipe::RecipeError;

/// Brings the files in an app's volume up to its declaration. None of its parts may run.
pub async fn deliver(containers: &Containers, name: &ServiceName) -> anyhow::Result<()> {
    let session = containers.shared.copy_lock(name);
    let mut session = session.lock_owned().await;
    let state = containers.node.state().borrow();
    let app = containers.specs.sealed.app(&state, name);
    let app = &app.context("it is not declared in home.yaml, or its variables can't be opened")?;
    ensure!(!state.awaits_data(name), "it waits for its data");

    // What a copy has staged is deleted now.
    *session = None;

    let mut texts = BTreeMap::new();
    for (at, content) in &app.contents {
        let text = match &content.origin {
            Origin::Text(EnvValue::Plain(text)) => text.clone(),
            Origin::Text(EnvValue::Secret(secret)) => {
                let opened = containers.specs.secret(&state, secret);
                opened.with_context(|| RecipeError::NoSecret(secret.0.clone()))?
            }
            _ => continue,
        };
        texts.insert(PathBuf::from(at), text);
    }

    let delivery = Delivery::of(app, texts)?;
    // The lock goes with the work, which goes on if this step is given up.
    let check = move |root: &OpenFolder| anyhow::Ok((delivery.is_done(root)?, delivery, session));
    let (is_done, delivery, session) = in_volume(&containers.paths, name, check).await?;
    if is_done {
        return Ok(());
    }

    let archive = match &app.files_hash {
        None => FileArchive::default(),
        Some(hash) => {
            let packed = containers.specs.build_contexts.archive(&state, hash).await;
            FileArchive::unpack(&packed.map_err(|error| anyhow!("it lacks its files: {error}"))?)?
        }
    };
    let work = move |root: &OpenFolder| {
        let _session_guard = session;
        delivery.deliver(root, archive)
    };
    in_volume(&containers.paths, name, work).await
}

/// The apps that are to run on this radiator.
pub fn apps_here(state: &State, node: NodeId) -> impl Iterator<Item = &ServiceName> {
    let here = state
        .services
        .iter()
        .filter(move |(_, placed)| placed.active == Some(node) && placed.phase == Phase::Run);
    here.map(|(name, _)| name).filter(move |name| state.declared_app(name).is_some())
}

/// Returns warnings about files that an app keeps in its own version, and about copied data that is missing. Blocks.
pub fn kept_warnings(state: &State, node: NodeId, paths: &Paths) -> Vec<Problem> {
    let of_app = |name: &ServiceName| {
        let point = mountpoint(paths, name);
        // A volume that can't be read is reported by its volume process, a damaged record by the next start.
        let kept = kept_files(&OpenFolder::open(&point).ok()?).ok()?;
        let path = Path::new(kept.first()?);
        let app = state.declared_app(name)?;
        let (at, content) = app.contents.iter().rfind(|(at, _)| path.starts_with(at))?;
        let source: PathBuf =
            Path::new(&content.source_text(at)).join(path.strip_prefix(at).ok()?).components().collect();

        let more = if kept.len() > 1 { format!(" (and {} more)", kept.len() - 1) } else { String::new() };
        let text = format!(
            "{name} keeps its own version of {}{more}: both it and you have changed that",
            source.display()
        );
        let replace = if content.arrival.is_file() && !content.read_only {
            "run `thermidor apply home.yaml` on a terminal, which asks".to_owned()
        } else {
            format!("copy it in with `thermidor cp` and run `thermidor restart {name}`")
        };
        let hint = format!(
            "to go on with it, fetch it over yours with `thermidor cp {name}:PATH FILE` and run `thermidor apply \
             home.yaml`; to use yours, {replace}"
        );
        Some(Problem::new(ProblemCode::FilesKept, text).about(name).advise(". ", hint).without_command())
    };

    let uncopied = apps_here(state, node).filter_map(|name| uncopied_warning(state, name, paths));
    apps_here(state, node).filter_map(of_app).chain(uncopied).collect()
}

/// Warns of data that counts as copied, but is not in the volume because that was restored to an earlier time or lost.
fn uncopied_warning(state: &State, name: &ServiceName, paths: &Paths) -> Option<Problem> {
    if state.awaits_data(name) || state.is_restoring(name) || state.is_between_versions(name) {
        return None;
    }

    let app = state.declared_app(name)?;
    let settled = state.settled_contents(name);
    // A folder inside another has arrived with the outer one, or was never to be copied.
    let is_outermost = |at: &str| !settled.keys().any(|folder| folder != at && is_within(at, folder));
    let copied = app.contents.iter().filter(|(at, it)| it.arrival.is_copied_once() && is_outermost(at));
    let copied: Vec<&str> = copied.map(|(at, _)| at.as_str()).collect();
    let missing = never_copied(&OpenFolder::open(&mountpoint(paths, name)).ok()?, &copied).ok()?;

    // `--keep` accepts what the app has written there since.
    let is_undecided = state.restores.contains_key(name);
    let missing = missing.into_iter().filter(|(_, is_vacant)| *is_vacant || is_undecided);
    let sources: Vec<String> = missing.map(|(at, _)| app.contents[at].source_text(at)).collect();

    let remedy = if is_undecided {
        format!("run `thermidor restore {name} --undo`")
    } else {
        "restore a later backup".into()
    };
    (!sources.is_empty()).then(|| {
        let text = format!(
            "{name} runs without what was once copied from {}: its volume is from before that copy, or was lost",
            sources.join(", ")
        );
        let hint = format!(
            "to get it back, {remedy}; to copy a folder again, rename it, also in the Compose file, and run `thermidor \
             apply home.yaml`"
        );
        Problem::new(ProblemCode::DataMissing, text).about(name).advise(". ", hint).without_command()
    })
}
