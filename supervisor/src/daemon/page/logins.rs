//! Makes, recognises and ends the web page's logins, and the invitation links from which they are made. Both are in
//! the home's state. Without a majority this radiator keeps *local* ones in memory, which only have the right to read.

use super::clients::may_be_app;
use super::site::Site;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::page::logins::{INVITATION_S, LoginList, PageInvitation};
use thermidor_host::clock::unix_ms;
use thermidor_model::page::{
    DEVICE_TOKEN_PREFIX, PageChange, PageLink, PageLogin, PageRecords, PageRole, secret_hash,
};
use thermidor_model::refusal::PageRefusal;
use thermidor_model::spec::{PAGE_PORT, unknown_name};
use thermidor_model::state::Role;
use thermidor_model::{Command, Refusal, State};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::home_keys;
use thermidor_radiator::ingress::web_config::{authority, ensure_authority};
use thermidor_radiator::leader::Leader;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::{Semaphore, watch};
use tracing::debug;

/// How long a change may take to arrive in this member's copy of the state.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The page's logins and links: the home's, and this radiator's own. Cheap to clone.
#[derive(Clone)]
pub struct Logins {
    node: Node,
    leader: Leader,
    pub(super) local: watch::Sender<PageRecords>,
    pub(super) site: Arc<Site>,
    /// Lets only one task at a time record that a login was used.
    recording_use: Arc<Semaphore>,
}

fn encode(secret: [u8; 32]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(secret)
}

fn new_secret() -> String {
    encode(rand::random())
}

fn new_device_token() -> String {
    format!("{DEVICE_TOKEN_PREFIX}{}", new_secret())
}

fn refused(error: PageRefusal) -> CommandError {
    Refusal::from(error).into()
}

impl Logins {
    pub fn new(node: Node, leader: Leader) -> Self {
        Self {
            node,
            leader,
            local: Default::default(),
            site: Arc::default(),
            recording_use: Arc::new(Semaphore::new(1)),
        }
    }

    pub(super) fn port(&self, state: &State) -> Option<u16> {
        let is_declared = state.spec().is_some_and(|spec| spec.page.is_some());
        let is_open_locally = !is_declared && self.local.borrow().was_opened;
        state.page_port().or(is_open_locally.then_some(PAGE_PORT))
    }

    pub(super) fn login(&self, token: &str) -> Option<PageLogin> {
        let hash = secret_hash(token);
        let now = unix_ms();
        let state = self.node.state().borrow();
        let Some(login) = state.page.login(&hash, now) else {
            return self.local.borrow().login(&hash, now).cloned();
        };
        if login.is_exposed(token) {
            return None;
        }

        if login.is_unseen_today(now)
            && let Ok(permit) = self.recording_use.clone().try_acquire_owned()
        {
            let logins = self.clone();
            thermidor_worker::spawn(async move {
                if let Err(error) = logins.propose(PageChange::Seen { hash }).await {
                    debug!("can't note the use of a login: {error}");
                }
                drop(permit);
            });
        }
        Some(login.clone())
    }

    pub(super) fn link(&self, secret: &str) -> Result<PageLink, CommandError> {
        let hash = secret_hash(secret);
        let now = unix_ms();
        let state = self.node.state().borrow();
        let link =
            state.page.link(&hash, now).cloned().or_else(|| self.local.borrow().link(&hash, now).cloned());
        link.ok_or_else(|| refused(PageRefusal::NoLink))
    }

    /// Turns a link into a login, and returns the device's token.
    pub(super) async fn use_link(
        &self,
        secret: &str,
        device: String,
        over_tls: bool,
    ) -> Result<String, CommandError> {
        // A stranger must not write to the home's log.
        self.link(secret)?;

        let link_hash = secret_hash(secret);
        let token = new_device_token();
        let is_local = self.local.borrow().links.contains_key(&link_hash);
        let change = PageChange::UseLink { link_hash, hash: secret_hash(&token), device, over_tls };
        if is_local {
            self.change_locally(&change)?;
        } else {
            self.propose(change).await?;
        }
        Ok(token)
    }

    fn may_be_app(&self, client: IpAddr) -> bool {
        may_be_app(&self.node.state().borrow(), self.node.address().ip(), client)
    }

    /// Returns the secret path of the cookie that has a spare copy of a login, in case the browser empties its
    /// storage. A client that may be an app gets `None`. The path is the same on all radiators, since the floating
    /// address moves.
    pub(super) fn spare_path(&self, client: IpAddr) -> Option<String> {
        if self.may_be_app(client) {
            return None;
        }
        let secret = home_keys::derive(&self.node, "path of the page's spare cookie");
        // A radiator that still waits for the home's new keys serves the page all the same.
        secret.inspect_err(|error| debug!("logins get no spare copy: {error:#}")).ok().map(encode)
    }

    /// Replaces a token that apps may know. Returns the new one.
    pub(super) async fn exchange(
        &self,
        cookie: &str,
        client: IpAddr,
    ) -> Result<Option<String>, CommandError> {
        let hash_was = secret_hash(cookie);
        let state = self.node.state().borrow();
        let is_exposed = state.page.login(&hash_was, unix_ms()).is_some_and(|login| login.is_exposed(cookie));
        if !is_exposed || self.may_be_app(client) {
            return Ok(None);
        }

        let token = new_device_token();
        self.propose(PageChange::Exchange { hash_was, hash: secret_hash(&token) }).await?;
        Ok(Some(token))
    }

    pub async fn invite(
        &self,
        person: String,
        role: PageRole,
        ttl_s: u64,
    ) -> Result<PageInvitation, CommandError> {
        self.ensure_possible()?;
        let is_local = self.leader.query_view().await.is_none();
        let role = if is_local { PageRole::Read } else { role };

        let secret = new_secret();
        let expires_ms = unix_ms() + 1000 * ttl_s.min(INVITATION_S);
        let change =
            PageChange::AddLink { hash: secret_hash(&secret), link: PageLink { person, role, expires_ms } };
        if is_local {
            self.change_locally(&change)?;
        } else {
            self.open_with(change).await?;
        }

        let mut site = self.site.facts(&self.node, self)?;
        if is_local {
            site.addresses = vec![self.node.address().ip()];
        }
        Ok(PageInvitation { secret, role, expires_ms: Some(expires_ms), is_local, site })
    }

    pub async fn add_token(&self, name: String, role: PageRole) -> Result<PageInvitation, CommandError> {
        self.ensure_possible()?;
        let secret = new_secret();
        self.open_with(PageChange::AddToken { hash: secret_hash(&secret), name, role }).await?;
        Ok(PageInvitation {
            secret,
            role,
            expires_ms: None,
            is_local: false,
            site: self.site.facts(&self.node, self)?,
        })
    }

    fn ensure_possible(&self) -> Result<(), CommandError> {
        let state = self.node.state().borrow();
        if self.node.identity().own.role == Role::Witness {
            return Err(CommandError::new("a witness serves no page").with_hint("run this on a radiator"));
        }
        if state.spec().and_then(|spec| spec.page.as_ref()).is_some_and(|page| page.is_closed) {
            return Err(CommandError::new("home.yaml closes the page")
                .with_hint("remove `page: false` with `thermidor edit`"));
        }
        Ok(())
    }

    /// Makes the change, and the home's root certificate if there is none yet.
    async fn open_with(&self, change: PageChange) -> Result<(), CommandError> {
        self.propose(change).await?;
        let state = self.node.state().borrow();
        let made = match authority(&self.node, &state) {
            Ok(None) => ensure_authority(&self.node, &state, &BTreeSet::new()).await,
            present => present.map(drop),
        };
        made.map_err(|error| CommandError::new(format!("the page has no certificate: {error:#}")))
    }

    pub fn list(&self) -> LoginList {
        let state = self.node.state().borrow();
        let local = self.local.borrow().clone();
        login_list([&state.page, &local].map(|records| (records, hashes_of(records, |_, _| true))))
    }

    pub async fn revoke(&self, who: &str) -> Result<LoginList, CommandError> {
        let state = self.node.state().borrow();
        let local = self.local.borrow().clone();
        let is_meant = |person: &str, id: &str| person == who || id == who;
        let meant = [&state.page, &local].map(|records| (records, hashes_of(records, is_meant)));

        let ended = login_list(meant.clone());
        if ended.logins.is_empty() && ended.links.is_empty() {
            let known = state.page.logins.values().map(|login| login.person.as_str());
            let unknown = unknown_name("login", who, known).with_hint("`thermidor page ls` lists them");
            return Err(unknown.into());
        }

        let [(_, of_home), (_, of_radiator)] = meant;
        self.end(of_home, of_radiator).await?;
        Ok(ended)
    }

    pub(super) async fn log_out(&self, token: &str) -> Result<(), CommandError> {
        let hash = secret_hash(token);
        let is_local = self.local.borrow().logins.contains_key(&hash);
        if is_local { self.end(Vec::new(), vec![hash]).await } else { self.end(vec![hash], Vec::new()).await }
    }

    async fn end(&self, of_home: Vec<String>, of_radiator: Vec<String>) -> Result<(), CommandError> {
        if !of_radiator.is_empty() {
            self.change_locally(&PageChange::Revoke { hashes: of_radiator })?;
        }
        if of_home.is_empty() { Ok(()) } else { self.propose(PageChange::Revoke { hashes: of_home }).await }
    }

    fn change_locally(&self, change: &PageChange) -> Result<(), CommandError> {
        let mut changed = Ok(None);
        let made = self.node.state().borrow().page.logins_made;
        self.local.send_modify(|records| {
            // The numbers of local logins stay far from those of the home's logins.
            records.logins_made = records.logins_made.max(made + 1000);
            changed = records.change(unix_ms(), change);
        });
        changed.map(drop).map_err(refused)
    }

    /// Returns once this radiator knows of the change, because the next request may come at once.
    async fn propose(&self, change: PageChange) -> Result<(), CommandError> {
        let mut states = self.node.state();
        let before = states.borrow_and_update();
        propose_command(&self.node, Command::Page { change: change.clone() }).await?;

        let has_arrived = states.wait_for(|state| match &change {
            PageChange::UseLink { hash, .. } | PageChange::Exchange { hash, .. } => {
                state.page.logins.contains_key(hash)
            }
            _ => state.page != before.page,
        });
        if tokio::time::timeout(ARRIVAL_TIMEOUT, has_arrived).await.is_err() {
            debug!("this radiator does not show a change of the page's logins yet");
        }
        Ok(())
    }
}

/// Ends this radiator's own logins after a theft, just as the home's logins end.
pub(super) struct TheftWatcher {
    logins: Logins,
    states: StateWatch,
    /// The number of the home's keys, which a theft changes.
    key_number: u64,
}

impl TheftWatcher {
    pub fn new(logins: Logins) -> Self {
        let mut states = logins.node.state();
        let key_number = states.borrow_and_update().keys.number;
        Self { logins, states, key_number }
    }
}

impl Worker for TheftWatcher {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "page-logins"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.logins.local.send_modify(PageRecords::end_all);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let state = self.states.wait_for(|state| state.keys.number != self.key_number).await?;
        self.key_number = state.keys.number;
        Ok(())
    }
}

/// Returns the hashes of the logins and links for whose person and id (a login's number) `is_meant` holds.
fn hashes_of(records: &PageRecords, is_meant: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let logins = records
        .logins
        .iter()
        .filter(|(_, it)| is_meant(&it.person, &it.number.to_string()))
        .map(|(hash, _)| hash);
    let links = records.links.iter().filter(|(_, it)| is_meant(&it.person, &it.id())).map(|(hash, _)| hash);
    logins.chain(links).cloned().collect()
}

fn login_list(all: [(&PageRecords, Vec<String>); 2]) -> LoginList {
    let mut list = LoginList::default();
    for (records, hashes) in all {
        list.logins.extend(hashes.iter().filter_map(|hash| records.login(hash, unix_ms())).cloned());
        list.links.extend(hashes.iter().filter_map(|hash| records.link(hash, unix_ms())).cloned());
    }
    list.logins.sort_by_key(|login| login.number);
    list
}
