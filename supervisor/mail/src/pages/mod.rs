//! Receives the forms of mail's web page, on which people change their password or get an app password. The web server
//! passes them to a socket in its folder. Anybody on the internet can send them, so their size, their time and their
//! number are bounded.

mod connection;
mod forms;
mod request;

use super::daemon_parts::MailParts;
use anyhow::Context as _;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::durable_file;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::StateWatch;
use thermidor_services::recipe::mail_pages::FORM_SOCKET;
use thermidor_worker::{Stopped, Worker};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tracing::debug;

/// How many forms are handled at once.
const FORMS_MAX: usize = 8;

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Accepts the forms of mail's page while the web server is active on this radiator.
pub(super) struct FormServer {
    parts: MailParts,
    states: StateWatch,
    /// The web server, while it is active here and has a page of mail.
    server: Option<ServiceName>,
    /// `None` without a web server, and after a failure.
    socket: Option<FormSocket>,
    /// What `wait_for_work` has accepted for the next round.
    accepted: Option<io::Result<(UnixStream, OwnedSemaphorePermit)>>,
}

impl FormServer {
    pub fn new(parts: MailParts) -> Self {
        Self { states: parts.node.state(), parts, server: None, socket: None, accepted: None }
    }

    /// Starts a task for the accepted connection. If none was accepted, it opens the socket instead.
    fn serve(&mut self, folder: &Path) -> io::Result<()> {
        let Some(accepted) = self.accepted.take() else {
            let listener = listen(folder)?;
            self.socket = Some(FormSocket { listener, permits: Arc::new(Semaphore::new(FORMS_MAX)) });
            return Ok(());
        };
        let (stream, permit) = accepted.inspect_err(|_| self.socket = None)?;

        let parts = self.parts.clone();
        thermidor_worker::spawn(async move {
            let parts = &parts;
            let handle = |form| async move { forms::handle(parts, &form).await };
            if let Err(e) = connection::take_form(stream, handle).await {
                debug!("a form of mail's page got no answer: {e}");
            }
            drop(permit);
        });
        Ok(())
    }
}

impl Worker for FormServer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-forms"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(server) = &self.server else { return Ok(()) };
        let folder = self.parts.paths.service(server.as_str()).join("config");
        self.serve(&folder)
            .with_context(|| format!("can't take the forms of mail's page in {}", folder.display()))
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let me = self.parts.node.id();
        let server_changed = self.states.wait_for(|state| server_here(state, me) != self.server.as_ref());
        let connection_or_retry = async {
            match &self.socket {
                Some(socket) => self.accepted = Some(socket.accept().await),
                None if self.server.is_some() => sleep(RETRY_DELAY).await,
                None => std::future::pending().await,
            }
        };
        let state = tokio::select! {
            state = server_changed => state?,
            () = connection_or_retry => return Ok(()),
        };

        self.server = server_here(&state, me).cloned();
        self.socket = None;
        Ok(())
    }
}

/// The socket to which the web server passes forms.
struct FormSocket {
    listener: UnixListener,
    /// Limits how many forms are handled at once.
    permits: Arc<Semaphore>,
}

impl FormSocket {
    async fn accept(&self) -> io::Result<(UnixStream, OwnedSemaphorePermit)> {
        let permit = self.permits.clone().acquire_owned().await.map_err(io::Error::other)?;
        let (stream, _) = self.listener.accept().await?;
        Ok((stream, permit))
    }
}

/// The web server, if it is active on this radiator and has a page of mail.
fn server_here(state: &State, me: NodeId) -> Option<&ServiceName> {
    let (server, ..) = state.spec()?.web_server()?;
    let has_pages = state.mail_services().any(|(_, settings)| settings.features.pages);
    (has_pages && state.is_active_on(server, me)).then_some(server)
}

fn listen(folder: &Path) -> io::Result<UnixListener> {
    fs::create_dir_all(folder)?;
    // The socket is bound through the open folder, because its whole path may be too long for a socket address.
    let held = OpenFolder::open(folder)?;
    let path = held.entry(FORM_SOCKET);
    durable_file::remove_if_there(&path)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}
