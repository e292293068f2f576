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
use thermidor_model::Backoff;
use thermidor_radiator::apps::app_files;
use thermidor_radiator::command_support::{ApiConnection, send_reply};
use thermidor_radiator::images::image_versions;
use thermidor_radiator::service_logs::{LogPiece, LogReader};
use thermidor_radiator::{command_support, user_commands};
use thermidor_raft::Node;
use thermidor_worker::{Stopped, Worker};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::codec::{Framed, LinesCodec};
use tracing::debug;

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

/// Accepts the connections of the command line, and serves each in a task of its own.
pub struct ApiServer {
    context: Context,
    listener: UnixListener,
    permits: Arc<Semaphore>,
    /// The connection that the next round serves.
    accepted: Option<std::io::Result<(UnixStream, OwnedSemaphorePermit)>>,
}

impl ApiServer {
    pub fn new(context: Context, listener: UnixListener) -> Self {
        Self { context, listener, permits: Arc::new(Semaphore::new(CLIENTS_MAX)), accepted: None }
    }
}

impl Worker for ApiServer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "api-server"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::from_millis(200, 200))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(accepted) = self.accepted.take() else { return Ok(()) };
        let (stream, permit) = accepted.context("can't accept a connection on the command socket")?;

        let context = self.context.clone();
        thermidor_worker::spawn(async move {
            if let Err(e) = converse(context, stream).await {
                debug!("a command disconnected: {e}");
            }
            drop(permit);
        });
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let permit = self.permits.clone().acquire_owned().await.map_err(|_| Stopped)?;
        let accepted = self.listener.accept().await;
        self.accepted = Some(accepted.map(|(stream, _)| (stream, permit)));
        Ok(())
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
