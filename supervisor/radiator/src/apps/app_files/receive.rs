//! Takes a copy on the radiator where the app's volume is attached. Only radiators may send one, and they do so only for
//! root on their own machines.

use super::mounted_volume::{VolumeClosed, attached_epoch, failure_response, in_named_volume, in_volume};
use crate::command_support::{COMMAND_TIMEOUT, record};
use crate::containers::Containers;
use crate::member_call::{Body, BodyError, MemberCall, RawBytes};
use crate::observed::SharedObserved;
use bytes::Bytes;
use std::collections::BTreeSet;
use thermidor_app_data::live::volume_end;
use thermidor_app_data::live_orders::{LiveOrder, LiveResponse};
use thermidor_app_data::protocol::{CopyOrder, CopyRequest, CopyResponse};
use thermidor_app_data::staging::AwaitedContents;
use thermidor_app_data::volume_files::{completion_record, write_record};
use thermidor_app_data::{placing, staging};
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::spec::FORMER_CONTENTS;
use thermidor_model::{Command, NodeId, ServiceName, State, VolumeName};
use thermidor_raft::Node;

/// A [`CopyRequest`] and the bytes that follow it, as the command line has sent them.
#[derive(Debug)]
pub struct EncodedCopyRequest(pub(super) Bytes);

impl Body for EncodedCopyRequest {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok(self.0.clone())
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        Ok(Self(bytes))
    }
}

impl MemberCall for EncodedCopyRequest {
    const NAME: &'static str = "app-data";
    /// A [`CopyResponse`], which the member in between passes on without reading it.
    type Response = RawBytes;
}

pub async fn handle_copy_request(
    containers: &Containers,
    EncodedCopyRequest(body): EncodedCopyRequest,
) -> Result<RawBytes, BodyError> {
    let Containers { node, paths, shared, .. } = containers;
    let answer = match CopyRequest::decode(&body) {
        Ok((CopyRequest { app, volume, order: CopyOrder::Live(order), .. }, from)) => {
            handle_live_order(containers, &app, volume.as_ref(), order, body.slice(from..)).await
        }
        Ok((request, from)) => carry_out(node, paths, shared, request, body.slice(from..)).await,
        Err(e) => CopyResponse::Refused(format!("invalid request: {e:#}")),
    };
    answer.to_bytes().map(RawBytes)
}

async fn carry_out(
    node: &Node,
    paths: &Paths,
    shared: &SharedObserved,
    request: CopyRequest,
    bytes: Bytes,
) -> CopyResponse {
    let CopyRequest { app, session: number, order, .. } = request;
    let session = shared.copy_lock(&app);
    let mut session = session.lock_owned().await;
    let begins = matches!(order, CopyOrder::Begin);
    let finishes = matches!(order, CopyOrder::Finish { .. });

    // The state here may lack the declaration that was applied a moment ago.
    let state = if begins || finishes {
        node.current_state(within(COMMAND_TIMEOUT)).await
    } else {
        Ok(node.state().borrow())
    };
    let state = match state {
        Ok(state) => state,
        Err(e) => return CopyResponse::Again(format!("the home has no leader: {e}")),
    };

    let awaited: BTreeSet<String> = state.awaited_contents(&app).into_keys().map(str::to_owned).collect();
    if begins && awaited.is_empty() && state.declared_app(&app).is_some() {
        return CopyResponse::Awaited(awaited);
    }
    let epoch = match open_epoch(&state, node.id(), shared, &app) {
        Ok(epoch) => epoch,
        Err(reason) => return CopyResponse::Again(reason.to_string()),
    };

    // Only the session that has begun last in this epoch may go on.
    match *session {
        _ if begins => *session = Some((epoch, number)),
        Some(known) if known == (epoch, number) => {}
        Some((known, _)) if known == epoch => {
            return CopyResponse::Refused(format!("another command has begun to copy the data of {app}"));
        }
        _ => return CopyResponse::Again(format!("{app} has moved, or its daemon was restarted")),
    }

    let known = AwaitedContents { awaited: awaited.clone(), settled: state.settled_contents(&app).clone() };
    let completed_jobs = match (&order, state.declared_app(&app)) {
        (CopyOrder::Finish { completed_jobs, .. }, Some(declared)) => completed_jobs & &declared.once,
        _ => BTreeSet::new(),
    };
    let working = in_volume(paths, &app, move |root| {
        // The lock goes with the work, which goes on if the caller gives up.
        let _session_guard = session;
        let answer = staging::handle_order(root, &known, order, &bytes)?;
        completed_jobs.iter().try_for_each(|job| write_record(root, &completion_record(job), &true))?;
        Ok((answer, if begins || finishes { placing::arrived(root)? } else { BTreeSet::new() }))
    });
    let (answer, arrived) = match working.await {
        Ok(done) => done,
        Err(e) => {
            let now = node.state().borrow();
            return failure_response(&app, &e, open_epoch(&now, node.id(), shared, &app) == Ok(epoch));
        }
    };

    match record_arrival(node, &app, epoch, &arrived & &awaited).await {
        Ok(()) => answer,
        Err(e) => CopyResponse::Again(format!("the home has not recorded that the data is there: {e:#}")),
    }
}

/// The epoch in which an app's volume takes a copy here, or why it does not.
fn open_epoch(
    state: &State,
    node: NodeId,
    shared: &SharedObserved,
    app: &ServiceName,
) -> Result<u64, VolumeClosed> {
    if !state.awaits_data(app) {
        return Err(VolumeClosed::AwaitsNoData(app.clone()));
    }
    let epoch = attached_epoch(state, node, shared, app, app.as_str())?;
    if shared.lock().is_in_use(app) {
        return Err(VolumeClosed::Stopping(app.clone()));
    }
    Ok(epoch)
}

async fn record_arrival(
    node: &Node,
    app: &ServiceName,
    epoch: u64,
    contents: BTreeSet<String>,
) -> anyhow::Result<()> {
    if contents.is_empty() {
        return Ok(());
    }
    record(node, Command::DataArrived { app: app.clone(), epoch, contents }).await
}

/// Records the data that a restored volume contains as arrived. The home may have been recovered to a time before that
/// data was copied.
pub async fn record_restored_data(
    node: &Node,
    paths: &Paths,
    state: &State,
    app: &ServiceName,
) -> anyhow::Result<()> {
    let Some(volume) = state.volumes.get(app.as_str()).filter(|_| state.awaits_data(app)) else {
        return Ok(());
    };
    let arrived = in_volume(paths, app, placing::arrived).await?;
    record_arrival(node, app, volume.epoch, arrived).await
}

/// Answers `cp` and `apply` about a volume that its app already uses.
async fn handle_live_order(
    containers: &Containers,
    app: &ServiceName,
    of_service: Option<&VolumeName>,
    order: LiveOrder,
    bytes: Bytes,
) -> CopyResponse {
    let Containers { node, paths, shared, .. } = containers;
    if matches!(order, LiveOrder::ImageVolumes) {
        return image_volumes(containers, app).await;
    }

    let session = shared.copy_lock(app);
    let session = session.lock_owned().await;
    let volume = of_service.map_or(app.as_str(), VolumeName::as_str);
    let writes = order.writes();
    let epoch_now = || {
        let state = node.state().borrow();
        // The awaited copy would find its place taken, and a restore would replace what is written now.
        match state.awaited_data_text(app) {
            Some(text) if writes => Err(VolumeClosed::AwaitsData(app.clone(), text)),
            _ if writes && state.is_restoring(app) => {
                Err(VolumeClosed::Restoring(app.clone(), "is being restored"))
            }
            _ => attached_epoch(&state, node.id(), shared, app, volume),
        }
    };
    let epoch = match epoch_now() {
        Ok(epoch) => epoch,
        Err(reason) => return CopyResponse::Again(reason.to_string()),
    };

    // A service's first start fills its volumes from the image, and gives their folders to its user.
    let is_before_start = writes && of_service.is_some() && !has_started(containers, app);
    if is_before_start && !node.state().borrow().overrides.stopped.contains(app) {
        return CopyResponse::Again(format!("{app} is starting"));
    }
    if is_before_start && awaits_former_files(containers, app) {
        return CopyResponse::Advised {
            text: format!(
                "its new volume gets the files that {app} had there before at its next start, if it is empty"
            ),
            hint: format!("run `thermidor start {app}`, and copy once it runs"),
        };
    }

    // `thermidor stop` does not wait, and a database is still written while its server ends.
    let is_stopped = stays_stopped(&node.state().borrow(), app);
    if is_stopped && shared.lock().is_in_use(app) {
        return CopyResponse::Again(VolumeClosed::Stopping(app.clone()).to_string());
    }

    let sees_root = of_service.is_some();
    let working = in_named_volume(paths, volume, move |root| {
        // The lock goes with the work, which goes on if the caller gives up.
        let _session_guard = session;
        let response = volume_end::handle_order(root, order, &bytes, is_stopped)?;
        if sees_root {
            volume_end::remove_idle_uploads(root)?;
        }
        Ok(response)
    });
    match (working.await, epoch_now() == Ok(epoch)) {
        (Ok(answer), true) => CopyResponse::Live(answer),
        (Ok(_), false) => CopyResponse::Again(format!("{app} is moving")),
        (Err(e), is_still_open) => failure_response(app, &e, is_still_open),
    }
}

/// Whether a service's container here is as declared and has run, or its job has completed and will not run.
fn has_started(containers: &Containers, service: &ServiceName) -> bool {
    let is_completed = containers.node.state().borrow().completed_services.contains(service);
    is_completed || containers.shared.lock().has_started_as_declared(service)
}

/// Whether a service has a volume that takes the place of its unnamed one, or of files outside volumes.
fn awaits_former_files(containers: &Containers, service: &ServiceName) -> bool {
    let state = containers.node.state().borrow();
    let mut mounts = state.declared_service(service).into_iter().flat_map(|spec| &spec.volumes);
    let outdated_before = state.layer_rules(service, containers.node.id()).outdated_before;

    let observed = containers.shared.lock();
    let mut set_aside = observed.data_set_aside().iter().filter(|aside| aside.service == *service);
    mounts.any(|mount| mount.is_unnamed && mount.path.starts_with(FORMER_CONTENTS))
        || set_aside.any(|aside| aside.awaits_start && aside.epoch >= outdated_before)
}

/// Whether a person has stopped an app, and no `thermidor run` needs any of its parts meanwhile.
fn stays_stopped(state: &State, app: &ServiceName) -> bool {
    let mut parts = state.declared_app(app).into_iter().flat_map(|spec| spec.parts.keys());
    state.overrides.stopped.contains(app) && !parts.any(|part| state.may_start_part(app, part))
}

async fn image_volumes(containers: &Containers, app: &ServiceName) -> CopyResponse {
    let state = containers.node.state().borrow();
    match (containers.engine.unnamed_volumes(app).await, state.declared_app(app)) {
        (Ok(found), Some(spec)) if spec.parts.keys().all(|part| found.contains_key(part)) => {
            CopyResponse::Live(LiveResponse::ImageVolumes(found))
        }
        (Ok(_), _) => CopyResponse::Again(format!("the containers of {app} are not created yet")),
        (Err(e), _) => CopyResponse::Again(e.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;
    use thermidor_model::reconcile::Device;
    use thermidor_model::spec::Arrival;
    use thermidor_model::testing::{app_with_contents, declare, done, home_with_app, joined};
    use thermidor_model::update::{Update, UpdateOptions, UpdateStage};

    #[test]
    fn a_volume_takes_a_copy_only_where_it_is_attached_and_while_its_app_waits() {
        let mut state = joined(1);
        let shared = SharedObserved::default();
        let wiki = ServiceName::new("wiki").unwrap();

        let command = declare(
            &state,
            home_with_app("wiki", app_with_contents(&[("folder/data", Arrival::CopiedOnce)])),
        );
        done(&mut state, command);
        assert_eq!(open_epoch(&state, 1, &shared, &wiki), Err(VolumeClosed::Moving(wiki.clone())));

        state.services.get_mut("wiki").unwrap().active = Some(1);
        state.volumes.get_mut("wiki").unwrap().epoch = 2;
        shared.record_device(&"wiki".parse().unwrap(), Device::Attached(1), None);
        assert!(
            open_epoch(&state, 1, &shared, &wiki).is_err(),
            "that is the mount of an epoch that has ended"
        );
        shared.record_device(&"wiki".parse().unwrap(), Device::Attached(2), None);
        assert_eq!(open_epoch(&state, 1, &shared, &wiki), Ok(2));
        assert!(open_epoch(&state, 2, &shared, &wiki).is_err());

        let options = UpdateOptions { changes: Default::default(), wait_s: 1, timeout_s: 1 };
        let update = Update {
            number: 1,
            options,
            stage: UpdateStage::Trying,
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes: Default::default(),
            applied: None,
        };
        state.updates.insert(wiki.clone(), update);
        assert_eq!(open_epoch(&state, 1, &shared, &wiki), Err(VolumeClosed::Updating(wiki.clone())));

        state.volumes.get_mut("wiki").unwrap().settled.insert("folder/data".into(), Arrival::CopiedOnce);
        assert_eq!(open_epoch(&state, 1, &shared, &wiki), Err(VolumeClosed::AwaitsNoData(wiki.clone())));
    }

    #[test]
    fn a_full_volume_ends_a_copy_and_a_fenced_one_only_interrupts_it() {
        let wiki = ServiceName::new("wiki").unwrap();
        let after = |number: Errno| {
            failure_response(&wiki, &anyhow::Error::from(std::io::Error::from(number)).context("a"), true)
        };
        assert!(
            matches!(after(Errno::NOSPC), CopyResponse::Advised { hint, .. } if hint.contains("`size:`"))
        );
        assert!(matches!(after(Errno::IO), CopyResponse::Again(_)));
    }
}
