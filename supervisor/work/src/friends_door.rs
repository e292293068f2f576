//! Lets the radiators of friends work on this home's jobs. The vault has checked who they are.

use crate::WorkParts;
use crate::access::{read_line, send_home};
use anyhow::{Context, bail};
use std::time::Duration;
use thermidor_api::jobs::{JobsReply, JobsRequest};
use thermidor_backup::vault_process::WORK_SOCKET;
use thermidor_friends::friends::vault_of;
use thermidor_host::durable_file;
use thermidor_model::energy::Computing;
use thermidor_model::name::HomeName;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::container_specs::run_folder;
use tokio::io::{AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tracing::{debug, warn};

const OPENING_MAX: Duration = Duration::from_secs(30);

/// No radiator uses more between two reports.
const REPORTED_MAX: Computing = Computing { wh: 100.0, core_s: 60_000.0 };

fn door(state: &State) -> Option<ServiceName> {
    state.spec()?.jobs_service().and(vault_of(state)).map(|(name, ..)| name.clone())
}

pub async fn run(parts: &WorkParts) {
    let mut states = parts.node.state();
    loop {
        let vault = door(&states.borrow_and_update());
        let served = async {
            let Some(vault) = &vault else { return std::future::pending().await };
            let Err(why) = listen(parts, vault).await;
            warn!("can't listen for friends that ask for work: {why}");
            tokio::time::sleep(OPENING_MAX).await;
        };
        tokio::select! {
            () = served => {}
            changed = states.wait_for(|state| door(state) != vault) => if changed.is_err() { return },
        }
    }
}

/// The vault limits the connections of each friend.
async fn listen(parts: &WorkParts, vault: &ServiceName) -> std::io::Result<std::convert::Infallible> {
    let folder = run_folder(&parts.paths, vault);
    durable_file::make_dir(&folder)?;
    durable_file::remove_if_there(&folder.join(WORK_SOCKET))?;
    let listener = UnixListener::bind(folder.join(WORK_SOCKET))?;
    let mut callers = JoinSet::new();
    loop {
        let stream = listener.accept().await?.0;
        let parts = parts.clone();
        while callers.try_join_next().is_some() {}
        callers.spawn(async move {
            pass_on(&parts, stream).await.inspect_err(|why| debug!("a friend's request has failed: {why:#}"))
        });
    }
}

async fn pass_on(parts: &WorkParts, stream: UnixStream) -> anyhow::Result<()> {
    let mut caller = BufReader::new(stream);
    let opened = async {
        let friend: HomeName = read_line(&mut caller).await?.trim().parse()?;
        let mut request: JobsRequest = serde_json::from_str(&read_line(&mut caller).await?)?;
        let received = match &mut request {
            JobsRequest::Spent { energy, .. } => {
                energy.wh = energy.wh.clamp(0.0, REPORTED_MAX.wh);
                energy.core_s = energy.core_s.clamp(0.0, REPORTED_MAX.core_s);
                Some(*energy)
            }
            JobsRequest::Offer { .. } | JobsRequest::Image { .. } | JobsRequest::Work { .. } => None,
            _ => bail!("{friend} may only work on jobs"),
        };
        let mut server = send_home(&parts.node, Some(&friend), &request).await?;
        let reply = read_line(&mut server).await?;
        if let (Some(energy), JobsReply::<serde::de::IgnoredAny>::Ok(_)) =
            (received, serde_json::from_str(&reply)?)
            && let Some(account) = parts.heat.lock().energy.with_friend(&friend)
        {
            account.received += energy;
        }
        caller.write_all(reply.as_bytes()).await?;
        Ok(server)
    };
    let mut server = tokio::time::timeout(OPENING_MAX, opened).await.context("it is too slow")??;
    copy_bidirectional(&mut caller, &mut server).await?;
    Ok(())
}
