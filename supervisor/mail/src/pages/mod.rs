//! Takes the forms of mail's page from the web server, at a socket in that server's folder. Anybody in the internet can
//! send them, so their size, their time and their number are bounded.

mod connection;
mod forms;
mod request;

use super::daemon_parts::MailParts;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::durable_file;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_services::recipe::mail_pages::FORM_SOCKET;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::{debug, warn};

const FORMS_MAX: usize = 8;

const AGAIN: Duration = Duration::from_secs(10);

pub(super) async fn run(parts: &MailParts) {
    let mut applied = parts.node.state();
    let me = parts.node.id();
    loop {
        let waiting = applied.wait_for(|state| server_here(state, me).is_some());
        let found = waiting.await.map(|state| server_here(&state, me).cloned());
        let Ok(Some(server)) = found else { return };
        let folder = parts.paths.service(server.as_str()).join("config");
        let has_left =
            async { applied.wait_for(|state| server_here(state, me) != Some(&server)).await.is_ok() };
        let serving = async {
            if let Err(e) = serve(parts, &folder).await {
                warn!("can't take the forms of mail's page in {}: {e}", folder.display());
            }
            sleep(AGAIN).await;
        };
        tokio::select! {
            lives = has_left => if !lives { return },
            () = serving => {}
        }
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
    // The whole path may be longer than a socket's can be.
    let held = OpenFolder::open(folder)?;
    let path = held.entry(FORM_SOCKET);
    durable_file::remove_if_there(&path)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn serve(parts: &MailParts, folder: &Path) -> io::Result<()> {
    let listener = listen(folder)?;
    let places = Arc::new(Semaphore::new(FORMS_MAX));
    loop {
        let place = places.clone().acquire_owned().await.map_err(io::Error::other)?;
        let (stream, _) = listener.accept().await?;
        let parts = parts.clone();
        tokio::spawn(async move {
            let parts = &parts;
            let answer = |form| async move { forms::answer(parts, &form).await };
            if let Err(e) = connection::take_form(stream, answer).await {
                debug!("a form of mail's page got no answer: {e}");
            }
            drop(place);
        });
    }
}
