//! The socket of the page's process: checks each call's token, and answers it.

use super::{PageParts, deeds, mailboxes};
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
use thermidor_api::page::view::{AppFacts, HomeGlance, HomeView};
use thermidor_api::page::{
    CALL_MAX, POINTS_MAX, PageCall, PageRequest, Right, SOCKET, Viewer, YamlDraft, no_login,
};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, EncodedAnswer, Reply};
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
const ASK_MAX: Duration = Duration::from_secs(5);

/// All open pages share a status for so long, unless the state changes.
const STATUS_KEPT: Duration = Duration::from_secs(1);

/// How often the login of a call that lasts is checked again.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The LAN's prefixes and the certificate also change without the state.
const FACTS_EVERY: Duration = Duration::from_secs(60);

/// Home's curves show a day, and the hour that it begins in.
const CURVE_MS: u64 = 25 * 3_600_000;

struct Answers {
    parts: PageParts,
    status: Mutex<Option<(Instant, Arc<State>, HomeStatus)>>,
    /// For the others, and for the family.
    commands: [Arc<Semaphore>; 2],
    /// A year of points takes a while to read, and consensus must not wait behind many of them.
    one_curve: Mutex<()>,
}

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

pub(super) async fn answer_all(parts: &PageParts, listener: UnixListener) -> anyhow::Result<Infallible> {
    let answers = Arc::new(Answers {
        parts: parts.clone(),
        status: Mutex::default(),
        commands: [(); 2].map(|()| Arc::new(Semaphore::new(deeds::RUNNING_MAX))),
        one_curve: Mutex::default(),
    });
    let mut calls = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if calls.len() < CALLS_MAX => {
                let (stream, _) = accepted.context("the socket for its process")?;
                calls.spawn(answers.clone().converse(stream).in_current_span());
            }
            Some(ended) = calls.join_next() => if let Ok(Err(why)) = ended {
                debug!("a call of the page has ended early: {why:#}");
            },
        }
    }
}

impl Answers {
    async fn converse(self: Arc<Self>, stream: UnixStream) -> anyhow::Result<()> {
        let mut line = Framed::new(stream, LinesCodec::new_with_max_length(CALL_MAX));
        let text = timeout(ASK_MAX, line.next()).await?.context("it has sent nothing")??;
        let PageCall { token, is_secure, ask } = serde_json::from_str(&text)?;
        let token = token.unwrap_or_default();
        let needs = ask.needs();
        let viewer = match self.viewer(&token, is_secure, needs) {
            Ok(viewer) => viewer,
            Err(refused) => return send_reply(&mut line, Reply::Refused(refused)).await,
        };
        match ask {
            PageRequest::Changes(_) => self.send_changes(line).await,
            PageRequest::Relay { request } => {
                let revoked = async {
                    while self.viewer(&token, is_secure, needs).is_ok() {
                        sleep(CHECK_EVERY).await;
                    }
                };
                tokio::select! {
                    ended = (self.parts.respond)(line, *request) => ended,
                    () = revoked => Ok(()),
                }
            }
            ask => {
                let answer = self.answer(ask, viewer, &token).await;
                send_reply(&mut line, answer.map_or_else(Reply::Refused, Reply::Ok)).await
            }
        }
    }

    /// Who asks, if they have that right.
    fn viewer(&self, token: &str, is_secure: bool, needs: Right) -> Result<Viewer, CommandError> {
        if needs == Right::Visit {
            return Ok(Viewer { person: String::new(), role: PageRole::Read, is_secure });
        }
        // The home would no longer tell this machine of a revoked login.
        let login = self.parts.logins.login(token).filter(|_| self.parts.watch.node.refusal().is_none());
        let login = login.ok_or_else(no_login)?;
        let viewer =
            Viewer { person: login.person, role: login.role, is_secure: is_secure && login.over_tls };
        viewer.ensure(needs).map(|()| viewer)
    }

    async fn send_changes(&self, mut line: ApiConnection) -> anyhow::Result<()> {
        let PageParts { watch, logins, .. } = &self.parts;
        let mut applied = watch.node.state();
        loop {
            applied.borrow_and_update();
            let facts = serde_json::to_string(&logins.site.facts(&watch.node, logins)?)?;
            send_reply(&mut line, Reply::Line(facts)).await?;
            tokio::select! {
                changed = applied.changed() => changed?,
                () = sleep(FACTS_EVERY) => {}
                _ = line.next() => return Ok(()),
            }
        }
    }

    async fn status(&self) -> (Arc<State>, HomeStatus) {
        let watch = &self.parts.watch;
        let mut kept = self.status.lock().await;
        let state = watch.node.state().borrow();
        if let Some((_, _, status)) =
            kept.as_ref().filter(|(at, of, _)| at.elapsed() < STATUS_KEPT && Arc::ptr_eq(of, &state))
        {
            return (state, status.clone());
        }
        // Asking would take seconds.
        let is_alone = watch.leaderless.lock().is_some() && watch.node.leadership().borrow().leader.is_none();
        let view = if is_alone { None } else { watch.leader.ask_view().await };
        let state = watch.node.state().borrow();
        let status = home_watch::status(watch, &state, view.as_ref());
        *kept = Some((Instant::now(), state.clone(), status.clone()));
        (state, status)
    }

    async fn answer(
        &self,
        ask: PageRequest,
        viewer: Viewer,
        token: &str,
    ) -> Result<EncodedAnswer, CommandError> {
        let PageParts { paths, watch, logins, mail, specs, .. } = &self.parts;
        let node = &watch.node;
        let history = (paths.data.as_path(), &watch.heat);
        let state = node.state().borrow();
        match ask {
            PageRequest::Sign { message, reply } => reply.with(logins.site.sign(&message)?.into()),
            PageRequest::Glance(reply) => {
                let (state, status) = self.status().await;
                reply.with(HomeGlance::of(&status, &AppFacts::of_home(&state, unix_ms()), unix_ms()))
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
                let _turn = self.one_curve.lock().await;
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
                deeds::record(node, PageEvent::Invited { by: viewer.person, person });
                reply.with(made)
            }
            PageRequest::HomeYaml(reply) => {
                let declared = specs.sealed.opened_state(&state).declared;
                let (revision, text) = declared.map(|it| (it.revision, it.text)).unwrap_or_default();
                let text = if text.is_empty() { Ok(text) } else { thermidor_yaml::text_for_page(&text) };
                reply.with(YamlDraft {
                    revision,
                    text: text.map_err(|why| CommandError::new(why.to_string()))?,
                })
            }
            PageRequest::Act { deed, reply } => {
                let turns = &self.commands[usize::from(deed.needs() == Right::Heat)];
                let turn = turns.clone().try_acquire_owned().map_err(|_| deeds::too_many())?;
                reply.with(deeds::run(node, paths, viewer, deed, turn).await?)
            }
            PageRequest::Changes(_) | PageRequest::Relay { .. } => {
                Err(CommandError::new("this call has several answers"))
            }
        }
    }
}
