//! Answers `cp` and `apply` about a volume that its app already uses.

use super::mounted_volume::{VolumeClosed, attached_epoch, failed, in_volume};
use crate::containers::Containers;
use bytes::Bytes;
use thermidor_app_data::live::volume_end;
use thermidor_app_data::live_orders::{LiveAnswer, LiveOrder};
use thermidor_app_data::protocol::CopyAnswer;
use thermidor_model::ServiceName;

pub(super) async fn answer(
    containers: &Containers,
    app: &ServiceName,
    order: LiveOrder,
    bytes: Bytes,
) -> CopyAnswer {
    let Containers { node, paths, shared, .. } = containers;
    if matches!(order, LiveOrder::ImageVolumes) {
        return image_volumes(containers, app).await;
    }
    let session = shared.copy_lock(app);
    let session = session.lock_owned().await;
    let writes = order.writes();
    let epoch_now = || {
        let state = node.state().borrow();
        // The awaited copy would find its place taken, and a restore would replace what is written now.
        match state.awaited_data_text(app) {
            Some(words) if writes => Err(VolumeClosed::AwaitsData(app.clone(), words)),
            _ if writes && state.is_restoring(app) => {
                Err(VolumeClosed::Restoring(app.clone(), "is being restored"))
            }
            _ => attached_epoch(&state, node.id(), shared, app),
        }
    };
    let epoch = match epoch_now() {
        Ok(epoch) => epoch,
        Err(why) => return CopyAnswer::Again(why.to_string()),
    };
    let working = in_volume(paths, app, move |root| {
        // The lock goes with the work, which goes on if the caller gives up.
        let _alone = session;
        volume_end::answer(root, order, &bytes)
    });
    match (working.await, epoch_now() == Ok(epoch)) {
        (Ok(answer), true) => CopyAnswer::Live(answer),
        (Ok(_), false) => CopyAnswer::Again(format!("{app} is moving")),
        (Err(e), is_still_open) => failed(app, &e, is_still_open),
    }
}

async fn image_volumes(containers: &Containers, app: &ServiceName) -> CopyAnswer {
    let state = containers.node.state().borrow();
    match (containers.engine.unnamed_volumes(app).await, state.declared_app(app)) {
        (Ok(found), Some(spec)) if spec.parts.keys().all(|part| found.contains_key(part)) => {
            CopyAnswer::Live(LiveAnswer::ImageVolumes(found))
        }
        (Ok(_), _) => CopyAnswer::Again(format!("the containers of {app} are not created yet")),
        (Err(e), _) => CopyAnswer::Again(e.to_string()),
    }
}
