//! The Unix socket of the command line. Each connection has one request, and their size and number are limited.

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
use thermidor_radiator::service_logs::{LogChunk, LogReader};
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

/// How long a command may take to send its request. A silent command must not use up a connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// After this delay a command that still waits is notified if a majority is missing.
const WAITING_NOTICE_DELAY: Duration = Duration::from_millis(1500);

/// How often a reader who follows a log gets new lines.
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(500);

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
            if let Err(e) = serve(context, stream).await {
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

async fn serve(context: Context, stream: UnixStream) -> anyhow::Result<()> {
    let mut connection = Framed::new(stream, LinesCodec::new_with_max_length(LINE_MAX));
    let Some(text) = timeout(REQUEST_TIMEOUT, connection.next()).await.context("it sent no request")? else {
        return Ok(());
    };

    let request = match text.map_err(anyhow::Error::from).and_then(|t| Ok(serde_json::from_str(&t)?)) {
        Ok(request) => request,
        Err(e) => {
            return send_reply(
                &mut connection,
                Reply::Refused(CommandError::new(format!("invalid request: {e}"))),
            )
            .await;
        }
    };
    respond(context, connection, request).await
}

/// Returns the parts of the daemon that the page needs. The page relays some requests to this server.
pub fn for_page(context: &Context) -> PageParts {
    let Context { paths, shared, watch, containers, logins, .. } = context.clone();
    let mail = context.mail();
    let context = context.clone();
    let respond = Arc::new(move |connection, request| respond(context.clone(), connection, request).boxed());
    PageParts { paths, shared, watch, specs: containers.specs, mail, logins, respond }
}

async fn respond(context: Context, mut connection: ApiConnection, request: Request) -> anyhow::Result<()> {
    match request {
        request if !context.node.has_begun() => {
            let response = trial::handle(&context.node, request).await;
            send_reply(&mut connection, response.map_or_else(Reply::Refused, Reply::Ok)).await
        }
        Request::Logs { service, part, follow, tail, since_ms, until_ms, timestamps, .. } => {
            match LogReader::begin(&context.node, service, part, tail as usize, (since_ms, until_ms)).await {
                Ok((reader, chunk)) => send_logs(&mut connection, reader, chunk, follow, timestamps).await,
                Err(refused) => send_reply(&mut connection, Reply::Refused(refused)).await,
            }
        }
        Request::Attach(_) => {
            user_commands::relay(&context.node, &context.leader, &context.app_holds, connection).await
        }
        Request::RestoreTo { service, options, dir, reply } => {
            let checked = validate_request(&context.node.state().borrow(), &service, options);
            match checked {
                Ok(options) => {
                    to_folder(&context.restores, &mut connection, service, options, dir, reply).await
                }
                Err(refused) => send_reply(&mut connection, Reply::Refused(refused)).await,
            }
        }
        Request::RenewImages(reply) => {
            image_versions::renew(&context.containers, &mut connection, reply).await
        }
        Request::CopyData { app, .. } => {
            app_files::relay(&context.node, &context.leader, &context.app_holds, connection, app).await
        }
        Request::Events { follow, .. } => send_events(&context.node, &mut connection, follow).await,
        request => respond_once(&context, &mut connection, request).await,
    }
}

/// Handles a request that has a single response.
async fn respond_once(
    context: &Context,
    connection: &mut ApiConnection,
    request: Request,
) -> anyhow::Result<()> {
    let mut handling = std::pin::pin!(commands::handle(context, request));
    let response = match timeout(WAITING_NOTICE_DELAY, &mut handling).await {
        Ok(response) => response,
        Err(_late) => {
            let notified = match command_support::missing_voters(&context.node) {
                Some(missing) => send_reply(connection, Reply::Line(missing.waiting_text())).await,
                None => Ok(()),
            };

            // A request that was accepted is carried out, even if its client has gone.
            let response = handling.await;
            notified?;
            response
        }
    };
    send_reply(connection, response.map_or_else(Reply::Refused, Reply::Ok)).await
}

/// Sends the last lines, then new ones, even when the service moves meanwhile.
async fn send_logs(
    connection: &mut ApiConnection,
    mut reader: LogReader,
    mut chunk: LogChunk,
    follow: bool,
    timestamps: bool,
) -> anyhow::Result<()> {
    loop {
        for text in reader.printed(chunk.lines, timestamps) {
            send_reply(connection, Reply::Line(text)).await?;
        }

        // Warnings come after the lines, where they don't scroll away.
        for gap in chunk.gaps {
            send_reply(connection, Reply::Warning(gap.to_string())).await?;
        }

        if !follow {
            return Ok(());
        }
        tokio::select! {
            _ = tokio::time::sleep(LOG_POLL_INTERVAL) => {}
            // A reader sends nothing more, so this is the end of the connection.
            _ = connection.next() => return Ok(()),
        }
        chunk = reader.next().await;
    }
}

async fn send_events(node: &Node, connection: &mut ApiConnection, follow: bool) -> anyhow::Result<()> {
    let mut state = node.state();
    let mut last_sent = 0;
    loop {
        let new_events: Vec<_> = {
            let state = state.borrow_and_update();
            state.events.iter().filter(|e| e.number > last_sent).cloned().collect()
        };

        for event in new_events {
            last_sent = event.number;
            let mailed = event.fact.weight() == thermidor_model::event::Weight::Mail;
            let event = EventLine {
                version: VERSION,
                number: event.number,
                at_ms: event.at_ms,
                mailed,
                text: thermidor_api::events::Wording::of(&event.fact).to_string(),
                summary: thermidor_api::events::Wording::of(&event.fact).text,
            };
            send_reply(connection, Reply::Line(serde_json::to_string(&event)?)).await?;
        }

        if !follow {
            return Ok(());
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return Ok(()) },
            _ = connection.next() => return Ok(()),
        }
    }
}
