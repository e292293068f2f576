//! The Unix socket of the CLI: one request for each connection, limited in size and number.

use super::commands;
use super::page::PageParts;
use super::upgrade::trial;
use crate::daemon::context::Context;
use anyhow::Context as _;
use futures::{FutureExt, StreamExt};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::status::{EventLine, VERSION};
use thermidor_api::{CommandError, LINE_MAX, Reply, Request};
use thermidor_backups::restores::{to_folder, validate_request};
use thermidor_host::paths::Paths;
use thermidor_radiator::apps::app_files;
use thermidor_radiator::command_support::{ApiConnection, send_reply};
use thermidor_radiator::images::image_versions;
use thermidor_radiator::service_logs::{LogPiece, LogReader};
use thermidor_radiator::{command_support, user_commands};
use thermidor_raft::Node;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::codec::{Framed, LinesCodec};
use tracing::{debug, warn};

/// How many commands may be connected at once.
const CLIENTS_MAX: usize = 64;

/// How long a command may take to send its request: a silent one must not use up a connection.
const ASK_MAX: Duration = Duration::from_secs(5);

/// A command that takes longer is told if a majority is missing.
const SAY_WAITING_AFTER: Duration = Duration::from_millis(1500);

/// How often a reader who follows a log gets new lines.
const LINES_EVERY: std::time::Duration = std::time::Duration::from_millis(500);

/// Opens the socket, for root only.
pub fn listen(paths: &Paths) -> std::io::Result<UnixListener> {
    let path = paths.api_socket();
    if path.exists() {
        std::fs::remove_file(&path)?;
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Answers requests until the daemon ends.
pub async fn run(context: Context, listener: UnixListener) {
    let places = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let context = context.clone();
                tokio::spawn(async move {
                    if let Err(e) = converse(context, stream).await {
                        debug!("a command disconnected: {e}");
                    }
                    drop(place);
                });
            }
            Err(e) => {
                warn!("can't accept a connection on the command socket: {e}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

async fn converse(context: Context, stream: UnixStream) -> anyhow::Result<()> {
    let mut line = Framed::new(stream, LinesCodec::new_with_max_length(LINE_MAX));
    let Some(text) = timeout(ASK_MAX, line.next()).await.context("it sent no request")? else {
        return Ok(());
    };
    let request = match text.map_err(anyhow::Error::from).and_then(|t| Ok(serde_json::from_str(&t)?)) {
        Ok(request) => request,
        Err(e) => {
            return send_reply(&mut line, Reply::Refused(CommandError::new(format!("invalid request: {e}"))))
                .await;
        }
    };
    respond(context, line, request).await
}

/// The page passes some requests on to here.
pub fn for_page(context: &Context) -> PageParts {
    let Context { paths, shared, watch, containers, logins, .. } = context.clone();
    let mail = context.mail();
    let context = context.clone();
    let respond = Arc::new(move |line, request| respond(context.clone(), line, request).boxed());
    PageParts { paths, shared, watch, specs: containers.specs, mail, logins, respond }
}

async fn respond(context: Context, mut line: ApiConnection, request: Request) -> anyhow::Result<()> {
    match request {
        request if !context.node.has_begun() => {
            let answer = trial::answer(&context.node, request).await;
            send_reply(&mut line, answer.map_or_else(Reply::Refused, Reply::Ok)).await
        }
        Request::Logs { service, part, follow, tail, since_ms, until_ms, timestamps, .. } => {
            match LogReader::begin(&context.node, service, part, tail as usize, (since_ms, until_ms)).await {
                Ok((reader, piece)) => logs(&mut line, reader, piece, follow, timestamps).await,
                Err(refused) => send_reply(&mut line, Reply::Refused(refused)).await,
            }
        }
        Request::Attach(_) => {
            user_commands::relay(&context.node, &context.leader, &context.app_holds, line).await
        }
        Request::RestoreTo { service, wish, dir, reply } => {
            let checked = validate_request(&context.node.state().borrow(), &service, wish);
            match checked {
                Ok(wish) => to_folder(&context.restores, &mut line, service, wish, dir, reply).await,
                Err(refused) => send_reply(&mut line, Reply::Refused(refused)).await,
            }
        }
        Request::RenewImages(reply) => image_versions::renew(&context.containers, &mut line, reply).await,
        Request::CopyData { app, .. } => {
            app_files::relay(&context.node, &context.leader, &context.app_holds, line, app).await
        }
        Request::Events { follow, .. } => events(&context.node, &mut line, follow).await,
        request => {
            let mut answer = std::pin::pin!(commands::answer(&context, request));
            let answer = match timeout(SAY_WAITING_AFTER, &mut answer).await {
                Ok(answer) => answer,
                Err(_late) => {
                    let said = match command_support::missing_voters(&context.node) {
                        Some(missing) => send_reply(&mut line, Reply::Line(missing.awaited())).await,
                        None => Ok(()),
                    };
                    // A request that was accepted is carried out, also if its caller has gone.
                    let answer = answer.await;
                    said?;
                    answer
                }
            };
            send_reply(&mut line, answer.map_or_else(Reply::Refused, Reply::Ok)).await
        }
    }
}

/// Sends the last lines, then new ones, even when the service moves meanwhile.
async fn logs(
    line: &mut ApiConnection,
    mut reader: LogReader,
    mut piece: LogPiece,
    follow: bool,
    timestamps: bool,
) -> anyhow::Result<()> {
    loop {
        for text in reader.printed(piece.lines, timestamps) {
            send_reply(line, Reply::Line(text)).await?;
        }
        // After the lines, where they don't scroll away.
        for gap in piece.gaps {
            send_reply(line, Reply::Warning(gap.to_string())).await?;
        }

        if !follow {
            return Ok(());
        }
        tokio::select! {
            _ = tokio::time::sleep(LINES_EVERY) => {}
            // A reader sends nothing more: this is the end of the connection.
            _ = line.next() => return Ok(()),
        }
        piece = reader.next().await;
    }
}

async fn events(node: &Node, line: &mut ApiConnection, follow: bool) -> anyhow::Result<()> {
    let mut state = node.state();
    let mut seen = 0;
    loop {
        let fresh: Vec<_> = {
            let state = state.borrow_and_update();
            state.events.iter().filter(|e| e.number > seen).cloned().collect()
        };
        for event in fresh {
            seen = event.number;
            let mailed = event.fact.weight() == thermidor_model::event::Weight::Mail;
            let event = EventLine {
                version: VERSION,
                number: event.number,
                at_ms: event.at_ms,
                mailed,
                text: thermidor_api::events::Wording::of(&event.fact).to_string(),
                summary: thermidor_api::events::Wording::of(&event.fact).text,
            };
            send_reply(line, Reply::Line(serde_json::to_string(&event)?)).await?;
        }
        if !follow {
            return Ok(());
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return Ok(()) },
            _ = line.next() => return Ok(()),
        }
    }
}
