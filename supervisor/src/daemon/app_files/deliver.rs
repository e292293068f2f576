//! Delivers the files that travel with `apply`, and warns of those that the app has changed.

use super::mounted_volume::{in_volume, mountpoint};
use crate::app_data::archive::FileArchive;
use crate::app_data::delivery::{Delivery, kept_files};
use crate::daemon::node::containers::Containers;
use crate::paths::Paths;
use anyhow::{Context as _, anyhow, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_backup::restore::OpenFolder;
use thermidor_model::spec::{EnvValue, Origin};
use thermidor_model::state::Phase;
use thermidor_model::{NodeId, ServiceName, State};

/// Brings the files in an app's volume up to its declaration. None of its parts may run.
pub async fn deliver(containers: &Containers, name: &ServiceName) -> anyhow::Result<()> {
    let session = containers.shared.lock().copy_sessions.entry(name.clone()).or_default().clone();
    let mut session = session.lock_owned().await;
    let state = containers.node.state().borrow().clone();
    let app = state.declared_app(name).context("it is not declared in home.yaml")?;
    ensure!(!state.awaits_data(name), "it waits for its data");
    // What a copy has staged is deleted now.
    *session = None;
    let mut texts = BTreeMap::new();
    for (at, content) in &app.contents {
        let text = match &content.origin {
            Origin::Text(EnvValue::Plain(text)) => text.clone(),
            Origin::Text(EnvValue::Secret(secret)) => {
                let opened = containers.specs.secret(&state, secret);
                opened
                    .with_context(|| format!("it needs a secret: run `thermidor secret set {}`", secret.0))?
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
            FileArchive::unpack(&packed.map_err(|why| anyhow!("it lacks its files: {why}"))?)?
        }
    };
    let work = move |root: &OpenFolder| {
        let _alone = session;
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

/// Blocks.
pub fn kept_warnings(state: &State, node: NodeId, paths: &Paths) -> Vec<String> {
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
        Some(format!(
            "{name} keeps its own version of {}{more}: both it and you have changed that. Its version is {}. To go on \
             with it, copy it over yours and run `thermidor apply home.yaml`; to use yours, move it out of the volume \
             and run `thermidor service stop {name}` and then `start`",
            source.display(),
            point.join(path).display()
        ))
    };
    apps_here(state, node).filter_map(of_app).collect()
}
