//! The socket of the page's process: checks each call's token, and handles the call.

use super::{PageParts, actions, mailboxes};
use crate::daemon::home_watch;
use anyhow::Context as _;
use futures::StreamExt;
use futures::future::try_join_all;
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::history::STEP_MS;
use thermidor_api::page::logins::INVITATION_S;
use thermidor_api::page::view::{AppFacts, HomeSummary, HomeView};
use thermidor_api::page::{
    CALL_MAX, POINTS_MAX, PageCall, PageRequest, Right, SOCKET, Viewer, YamlDraft, no_login,
};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, EncodedResponse, Reply};
use thermidor_heat::history::curve;
use thermidor_host::clock::unix_ms;
use thermidor_host::confinement::NOBODY;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_model::event::PageEvent;
use thermidor_model::page::PageRole;
use thermidor_model::state::Role;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_radiator::command_support::{ApiConnection, send_reply};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Framed, LinesCodec};
use tracing::{Instrument as _, debug};

const CALLS_MAX: usize = 300;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// All open pages share a status for so long, unless the state changes.
const STATUS_TTL: Duration = Duration::from_secs(1);

/// How often the login of a call that lasts is checked again.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How often the site's facts are sent even if the state is unchanged. The LAN's prefixes and the certificate can
/// change on their own.
const FACTS_INTERVAL: Duration = Duration::from_secs(60);

/// The curves on the home screen show a day, and the hour that it begins in.
const CURVE_MS: u64 = 25 * 3_600_000;

/// Handles the calls of the page's process.
struct CallHandler {
    parts: PageParts,
    status: Mutex<Option<CachedStatus>>,
    /// The permits for commands that need the right to heat, which the family has.
    family_commands: Arc<Semaphore>,
    other_commands: Arc<Semaphore>,
    /// A year of points takes a while to read, and consensus must not wait behind many such reads.
    one_curve: Mutex<()>,
}

struct CachedStatus {
    made: Instant,
    state: Arc<State>,
    status: HomeStatus,
}

/// Opens the socket for the page's process, and gives it to the user `nobody`.
pub(super) fn listen(paths: &Paths) -> std::io::Result<UnixListener> {
    // The run folder above it is closed to all but root.
    let folder = paths.page();
    let socket = paths.page().join(SOCKET);
    fs::create_dir_all(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(0o711))?;
    durable_file::remove_if_there(&socket)?;

    let listener = UnixListener::bind(&socket)?;
    fs::set_permissions(&socket, Permissions::from_mode(0o600))?;
    chown(&socket, Some(NOBODY), None)?;
    Ok(listener)
}

pub(super) async fn serve_all(parts: &PageParts, listener: UnixListener) -> anyhow::Result<Infallible> {
    let handler = Arc::new(CallHandler {
        parts: parts.clone(),
        status: Mutex::default(),
        family_commands: Arc::new(Semaphore::new(actions::RUNNING_MAX)),
        other_commands: Arc::new(Semaphore::new(actions::RUNNING_MAX)),
        one_curve: Mutex::default(),
    });

    let mut calls = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if calls.len() < CALLS_MAX => {
                let (stream, _) = accepted.context("the socket for its process")?;
                calls.spawn(handler.clone().serve(stream).in_current_span());
            }
            Some(ended) = calls.join_next() => if let Ok(Err(error)) = ended {
                debug!("a call of the page has ended early: {error:#}");
            },
        }
    }
}

impl CallHandler {
    async fn serve(self: Arc<Self>, stream: UnixStream) -> anyhow::Result<()> {
        let mut connection = Framed::new(stream, LinesCodec::new_with_max_length(CALL_MAX));
        let text = timeout(REQUEST_TIMEOUT, connection.next()).await?.context("it has sent nothing")??;
        let PageCall { token, is_secure, request } = serde_json::from_str(&text)?;

        let token = token.unwrap_or_default();
        let needs = request.needs();
        let viewer = match self.viewer(&token, is_secure, needs) {
            Ok(viewer) => viewer,
            Err(refused) => return send_reply(&mut connection, Reply::Refused(refused)).await,
        };

        match request {
            PageRequest::Changes(_) => self.send_changes(connection).await,
            PageRequest::Relay { request } => {
                let revoked = async {
                    while self.viewer(&token, is_secure, needs).is_ok() {
                        sleep(LOGIN_CHECK_INTERVAL).await;
                    }
                };
                tokio::select! {
                    ended = (self.parts.respond)(connection, *request) => ended,
                    () = revoked => Ok(()),
                }
            }
            request => {
                let response = self.handle(request, viewer, &token).await;
                send_reply(&mut connection, response.map_or_else(Reply::Refused, Reply::Ok)).await
            }
        }
    }

    /// Returns who makes the call, if they have the needed right.
    fn viewer(&self, token: &str, is_secure: bool, needs: Right) -> Result<Viewer, CommandError> {
        if needs == Right::Visit {
            return Ok(Viewer { person: String::new(), role: PageRole::Read, is_secure });
        }

        let login = self.parts.logins.login(token).ok_or_else(no_login)?;
        // A home that refuses this machine would no longer inform it of a revoked login.
        if self.parts.watch.node.refusal().is_some() {
            return Err(no_login());
        }

        let viewer =
            Viewer { person: login.person, role: login.role, is_secure: is_secure && login.over_tls };
        viewer.ensure(needs)?;
        Ok(viewer)
    }

    /// Sends the site's facts now and after each change of the state, until the page's process ends the call.
    async fn send_changes(&self, mut connection: ApiConnection) -> anyhow::Result<()> {
        let PageParts { watch, logins, .. } = &self.parts;
        let mut states = watch.node.state();
        loop {
            states.borrow_and_update();
            let facts = serde_json::to_string(&logins.site.facts(&watch.node, logins)?)?;
            send_reply(&mut connection, Reply::Line(facts)).await?;
            tokio::select! {
                changed = states.changed() => changed?,
                () = sleep(FACTS_INTERVAL) => {}
                _ = connection.next() => return Ok(()),
            }
        }
    }

    async fn status(&self) -> (Arc<State>, HomeStatus) {
        let watch = &self.parts.watch;
        let mut cached = self.status.lock().await;
        let state = watch.node.state().borrow();
        if let Some(cached) = &*cached
            && cached.made.elapsed() < STATUS_TTL
            && Arc::ptr_eq(&cached.state, &state)
        {
            return (state, cached.status.clone());
        }

        // Without a leader, a request for its view would take seconds.
        let is_alone = watch.leaderless.lock().is_some() && watch.node.leadership().borrow().leader.is_none();
        let view = if is_alone { None } else { watch.leader.query_view().await };
        let state = watch.node.state().borrow();
        let status = home_watch::status(watch, &state, view.as_ref());
        *cached = Some(CachedStatus { made: Instant::now(), state: state.clone(), status: status.clone() });
        (state, status)
    }

    async fn handle(
        &self,
        request: PageRequest,
        viewer: Viewer,
        token: &str,
    ) -> Result<EncodedResponse, CommandError> {
        let PageParts { paths, watch, logins, mail, specs, .. } = &self.parts;
        let node = &watch.node;
        let history = (paths.data.as_path(), &watch.heat);
        let state = node.state().borrow();
        match request {
            PageRequest::Sign { message, reply } => reply.with(logins.site.sign(&message)?.into()),
            PageRequest::Glance(reply) => {
                let (state, status) = self.status().await;
                reply.with(HomeSummary::of(&status, &AppFacts::of_home(&state, unix_ms()), unix_ms()))
            }
            PageRequest::PeekLink { secret, reply } => reply.with(logins.link(&secret)?),
            PageRequest::UseLink { secret, device, reply } => {
                reply.with(logins.use_link(&secret, device, viewer.is_secure).await?)
            }
            PageRequest::SparePath { client, reply } => reply.with(logins.spare_path(client)),
            PageRequest::ExchangeCookie { cookie, client, reply } => {
                reply.with(logins.exchange(&cookie, client).await?)
            }
            PageRequest::LogOut(reply) => reply.with(logins.log_out(token).await?),
            PageRequest::WhoAmI(reply) => reply.with(viewer),
            PageRequest::View(reply) => {
                let (state, status) = self.status().await;
                let view = HomeView::of(&state, status, viewer, state.name_of(node.id()), unix_ms());
                let own_login = logins.login(token).map(|login| login.number);
                reply.with(Box::new(HomeView { own_login, ..view }))
            }
            PageRequest::Curve { radiator, from_ms, until_ms, step_ms, reply } => {
                let is_step = step_ms >= STEP_MS && step_ms.is_multiple_of(STEP_MS);
                if !is_step || until_ms.saturating_sub(from_ms) / step_ms > POINTS_MAX {
                    let text = format!(
                        "the step must be a multiple of 5 minutes, and give at most {POINTS_MAX} points"
                    );
                    return Err(Problem::new(ProblemCode::Usage, text).into());
                }

                let _lock = self.one_curve.lock().await;
                reply.with(curve(node, history, radiator, from_ms..until_ms, step_ms).await?)
            }
            PageRequest::LastDay(reply) => {
                let until_ms = (unix_ms() / STEP_MS + 1) * STEP_MS;
                let radiators = state.members.values().filter(|member| member.role == Role::Radiator);
                let curves = radiators.map(|member| async move {
                    let span = until_ms.saturating_sub(CURVE_MS)..until_ms;
                    let points = curve(node, history, member.name.clone(), span, STEP_MS).await;
                    points.map(|points| (member.name.to_string(), points))
                });
                reply.with(try_join_all(curves).await?.into_iter().collect())
            }
            PageRequest::Mailboxes(reply) => reply.with(mailboxes::of_viewer(mail, &state, &viewer).await?),
            PageRequest::OwnMailbox { form, reply } => {
                reply.with(thermidor_mail::change_own_mailbox(mail, form).await)
            }
            PageRequest::Invite { person, reply } => {
                let made = logins.invite(person.clone(), PageRole::Family, INVITATION_S).await?;
                actions::record(node, PageEvent::Invited { by: viewer.person, person });
                reply.with(made)
            }
            PageRequest::HomeYaml(reply) => {
                let declared = specs.sealed.opened_state(&state).declared;
                let (revision, text) = declared.map(|it| (it.revision, it.text)).unwrap_or_default();
                let text = if text.is_empty() { Ok(text) } else { thermidor_yaml::text_for_page(&text) };
                reply.with(YamlDraft {
                    revision,
                    text: text.map_err(|error| CommandError::new(error.to_string()))?,
                })
            }
            PageRequest::Act { action, reply } => {
                let permits =
                    if action.needs() == Right::Heat { &self.family_commands } else { &self.other_commands };
                let permit = permits.clone().try_acquire_owned().map_err(|_| actions::too_many())?;
                reply.with(actions::run(node, paths, viewer, action, permit).await?)
            }
            PageRequest::Changes(_) | PageRequest::Relay { .. } => {
                Err(CommandError::new("this call has several answers"))
            }
        }
    }
}
