//! The files of the web server, and the authority that signs the names of the LAN and mail's.

use crate::command_support::{COMMAND_TIMEOUT, record};
use crate::home_keys;
use anyhow::Context as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::event::RadiatorEvent;
use thermidor_model::mail::caa::ACCOUNT_SECRET;
use thermidor_model::mail::{checks, sts};
use thermidor_model::site_dns::certificate_secret;
use thermidor_model::spec::SecretName;
use thermidor_model::state::Sealed;
use thermidor_model::{Backoff, Command, Outcome, State};
use thermidor_raft::{Node, StateWatch};
use thermidor_services::docker::trust::write_trusted_roots;
use thermidor_services::recipe::certificate::ChainAndKey;
use thermidor_services::recipe::web_authority::{AUTHORITY_SECRET, WebAuthority};
use thermidor_services::recipe::web_config;
use thermidor_services::recipe::web_config::AcmeAccount;
use thermidor_worker::{Stopped, Worker};
use tracing::{info, warn};

/// The time limit for recording the authority, and the delay after a failure.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

pub fn write(node: &Node, state: &State, folder: &Path) -> anyhow::Result<()> {
    let home = state.spec().context("no home.yaml was applied")?;
    let awaiting = state.mail_services().filter(|(name, _)| checks::certificate_awaits_records(state, name));
    let way_in = state.gateway_offer.as_ref().filter(|_| state.gateway_passes_web() == Some(true));
    let facts = web_config::WebFacts {
        certificates: site_certificates(node, state),
        policies: state.mail_services().map(|(name, _)| (name.clone(), sts::policy(state, name))).collect(),
        awaiting_records: awaiting.map(|(name, _)| name.clone()).collect(),
        way_in: way_in.map(|offer| (offer.via.clone(), offer.generation)),
        former_hosts: state
            .mail_services()
            .flat_map(|(name, _)| state.former_acme_hosts(name))
            .cloned()
            .collect(),
    };

    // Only a theft replaces the home key.
    let thefts = state.keys.sealed_under;
    let written = web_config::write(
        folder,
        home,
        authority(node, state)?.as_ref(),
        &facts,
        acme_account(node, state)?.as_ref(),
        thefts,
    );
    if written.with_context(|| format!("can't write {}", folder.display()))? {
        info!("the sites of the web server have changed");
    }
    Ok(())
}

/// Returns the certificates of the sites. A secret that is no certificate is left out, and the daemon then obtains a
/// new one.
fn site_certificates(node: &Node, state: &State) -> BTreeMap<String, ChainAndKey> {
    let server = state.spec().and_then(|home| home.web_server());
    let certificate = |site: &String| {
        let secret = home_keys::open_if_set(node, state, &SecretName(certificate_secret(site)))?;
        Some((site.clone(), ChainAndKey::from_secret(&secret)?))
    };
    server.into_iter().flat_map(|(.., web)| &web.closed_names).filter_map(certificate).collect()
}

/// The home's copy of the web server's ACME account.
pub fn acme_account(node: &Node, state: &State) -> anyhow::Result<Option<AcmeAccount>> {
    let Some(sealed) = state.secrets.get(ACCOUNT_SECRET) else { return Ok(None) };
    let read = serde_json::from_str(&home_keys::open(node, ACCOUNT_SECRET, sealed)?);
    read.map(Some).map_err(|_| {
        anyhow::anyhow!("{ACCOUNT_SECRET} is no account: run `thermidor secret rm {ACCOUNT_SECRET}`")
    })
}

/// Returns the home's authority, or `None` until the web server or mail has needed it, or `thermidor page` was run.
pub fn authority(node: &Node, state: &State) -> anyhow::Result<Option<WebAuthority>> {
    let Some(sealed) = state.secrets.get(AUTHORITY_SECRET) else { return Ok(None) };
    let read = WebAuthority::read(&home_keys::open(node, AUTHORITY_SECRET, sealed)?);
    read.map(Some).with_context(|| format!("`thermidor secret rm {AUTHORITY_SECRET}` makes a new authority"))
}

pub fn root_pem(node: &Node, state: &State) -> Result<Option<String>, CommandError> {
    let found = authority(node, state).map_err(|e| CommandError::new(format!("{e:#}")))?;
    Ok(found.map(|authority| authority.root.pem))
}

/// The folder of [`roots_for_parts`], with the authority for which it was written.
#[derive(Default)]
pub(crate) struct WrittenRoots(Option<(Option<Sealed>, PathBuf)>);

impl WrittenRoots {
    /// Calls `write` only for another authority, or after a failure: a failover must not wait for the disk.
    pub(crate) fn folder(
        &mut self,
        state: &State,
        write: impl FnOnce() -> Option<PathBuf>,
    ) -> Option<PathBuf> {
        let authority = state.secrets.get(AUTHORITY_SECRET);
        if self.0.as_ref().is_none_or(|(written, _)| written.as_ref() != authority) {
            self.0 = write().map(|folder| (authority.cloned(), folder));
        }
        self.0.as_ref().map(|(_, folder)| folder.clone())
    }
}

/// Updates the folder with the certificates that parts trust. A failure must not keep apps from starting.
pub(crate) fn roots_for_parts(node: &Node, state: &State, paths: &Paths) -> Option<PathBuf> {
    let folder = paths.data.join("trusted-roots");
    let pem = authority(node, state).map(|found| found.map(|it| it.root.pem).unwrap_or_default());
    match pem.and_then(|pem| Ok(write_trusted_roots(&folder, &pem)?)) {
        Ok(is_usable) => is_usable.then_some(folder),
        Err(e) => {
            warn!("can't give apps the home's root certificate: {e:#}");
            None
        }
    }
}

/// Creates the authority, and extends it to new names, while the web server is active here. It wakes only when the
/// state changes.
pub struct AuthorityKeeper {
    node: Node,
    states: StateWatch,
}

impl AuthorityKeeper {
    pub fn new(node: Node) -> Self {
        Self { states: node.state(), node }
    }
}

impl Worker for AuthorityKeeper {
    fn name(&self) -> &'static str {
        "web-authority"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(RECORD_TIMEOUT))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        renew(&self.node, &state).await.context("can't record the authority for the names of the LAN yet")
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.states.changed().await?)
    }
}

async fn renew(node: &Node, state: &State) -> anyhow::Result<()> {
    let Some(home) = state.spec() else { return Ok(()) };
    let Some((server, _, settings)) = home.web_server() else { return Ok(()) };
    if !state.is_active_on(server, node.id()) {
        return Ok(());
    }
    ensure_authority(node, state, &settings.home_names).await
}

/// Creates the authority, or extends it to these names.
pub async fn ensure_authority(node: &Node, state: &State, names: &BTreeSet<String>) -> anyhow::Result<()> {
    let (new, event) = match authority(node, state)? {
        None => (
            WebAuthority::create(state.home.as_ref().context("the home has no name yet")?.as_str(), names)?,
            RadiatorEvent::RootCertificateCreated,
        ),
        Some(present) => match present.extended(names)? {
            Some(extended) => (extended, RadiatorEvent::RootCertificateExtended),
            None => return Ok(()),
        },
    };

    let command = Command::ReplaceSecret {
        name: AUTHORITY_SECRET.into(),
        was: state.secrets.get(AUTHORITY_SECRET).cloned(),
        sealed: home_keys::seal(node, AUTHORITY_SECRET, new.to_secret().as_bytes())?,
    };
    if record_unless_stale(node, command).await? {
        record(node, Command::Record { fact: Box::new(event.into()) }).await?;
    }

    // Wait for the new authority to be applied, or the next round would not see it and create another.
    let mut applied = node.state();
    let is_there =
        applied.wait_for(|now| now.secrets.get(AUTHORITY_SECRET) != state.secrets.get(AUTHORITY_SECRET));
    tokio::time::timeout(RECORD_TIMEOUT, is_there).await?.map(drop).context("the daemon is ending")
}

/// Proposes a certificate that another radiator may have made first. Returns whether this one counts.
pub async fn record_unless_stale(node: &Node, command: Command) -> anyhow::Result<bool> {
    match node.propose(command, within(COMMAND_TIMEOUT)).await? {
        Outcome::Refused(refusal) if refusal.is_stale() => Ok(false),
        Outcome::Refused(refusal) => anyhow::bail!("{refusal}"),
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roots_are_written_again_only_after_a_failure_or_for_another_authority() {
        let mut roots = WrittenRoots::default();
        let mut state = State::default();
        let first = Some(PathBuf::from("first"));
        let second = Some(PathBuf::from("second"));
        assert_eq!(roots.folder(&state, || None), None);
        assert_eq!(roots.folder(&state, || first.clone()), first);
        assert_eq!(roots.folder(&state, || second.clone()), first);

        state.secrets.insert(
            AUTHORITY_SECRET.into(),
            Sealed { nonce: Default::default(), bytes: Default::default(), key: Default::default() },
        );
        assert_eq!(roots.folder(&state, || second.clone()), second);
    }
}
