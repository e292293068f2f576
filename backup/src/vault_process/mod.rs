//! The process in the vault's container. It reads its friends from a file that the daemon writes, and again when that
//! changes; serves connections with a friend's key; passes connections for pairing on to the daemon; and reports the
//! status of the friends' spaces.

mod authorization;
mod config;
mod listeners;
mod purge;
mod status;

pub use authorization::{Access, RECOVERING_GENERATION, authorize};
pub use config::{ConfigError, FriendConfig, VaultConfig};
pub use status::{AnnouncedStatus, FriendStatus, Status, StatusError};

use crate::vault::{OpenError, Terms, Vault, VaultSettings};
use config::ConfigWatcher;
use futures::future::OptionFuture;
use listeners::Listeners;
use purge::RemovedData;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_gateway::Gateway;
use thermidor_host::error_chain::chain;
use thermidor_model::gateway::PASSED_PORT;
use thermidor_model::name::HomeName;
use thermidor_transport::{Acceptor, OwnCertificate, OwnCertificateError, Pins};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Socket in the run folder at which the daemon accepts connections for pairing.
pub const PAIRING_SOCKET: &str = "pairing.sock";
/// Where the daemon takes friends that work on its jobs. The first line of a connection is the name of the friend.
pub const WORK_SOCKET: &str = "work.sock";
/// Socket in the run folder at which this process reports its status.
pub const STATUS_SOCKET: &str = "vault.sock";

/// How often the configuration is checked for changes.
const LOOK: Duration = Duration::from_secs(1);
/// How often due deletions are carried out.
const TEND: Duration = Duration::from_secs(180);
/// How long a caller may take for the handshake.
const PATIENCE: Duration = Duration::from_secs(10);

/// Paths and address of the process.
#[derive(Debug, Clone)]
pub struct ProcessPaths {
    /// Written by the daemon, read-only here.
    pub config: PathBuf,
    pub data: PathBuf,
    pub run: PathBuf,
    /// Address for friends.
    pub listen: SocketAddr,
    /// Address for the clients of closed homes; `None`: no ports are passed on.
    pub passed: Option<SocketAddr>,
}

impl ProcessPaths {
    /// The paths inside the container.
    pub fn in_container() -> Self {
        Self {
            config: "/etc/thermidor".into(),
            data: "/srv/vault".into(),
            run: "/run/thermidor".into(),
            listen: (Ipv4Addr::UNSPECIFIED, thermidor_transport::PORT).into(),
            passed: Some((Ipv4Addr::UNSPECIFIED, PASSED_PORT).into()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("can't listen on {0}")]
    Listen(String, #[source] io::Error),
}

/// The configuration in use, with this home's certificates for it.
struct ActiveConfig {
    config: VaultConfig,
    acceptor: Acceptor,
}

#[derive(Debug, thiserror::Error)]
enum ActivateConfigError {
    #[error(transparent)]
    Certificate(#[from] OwnCertificateError),
    #[error("can't set up TLS")]
    Tls(#[from] rustls::Error),
    #[error("the transport key is invalid")]
    Key,
}

/// Runs until `ending` completes.
pub async fn run(places: ProcessPaths, ending: impl Future<Output = ()>) -> Result<(), ProcessError> {
    tokio::pin!(ending);
    let listening = |what: String| move |e| ProcessError::Listen(what, e);
    let status = listeners::bind(&places.run.join(STATUS_SOCKET))
        .map_err(listening(places.run.join(STATUS_SOCKET).display().to_string()))?;
    let mut seen = ConfigWatcher::default();
    // The vault's statements contain the home's name, so it can't be opened without a configuration.
    let first = loop {
        match seen.read_if_changed(&places.config) {
            Ok(Some(config)) => break config,
            Ok(None) => {}
            Err(error) => tracing::warn!("{}", chain(&error)),
        }
        tokio::select! {
            () = &mut ending => return Ok(()),
            () = tokio::time::sleep(LOOK) => {}
        }
    };
    thermidor_host::time_zone::load(&places.config);
    let settings = VaultSettings::new(first.home.clone());
    let listener = TcpListener::bind(places.listen).await.map_err(listening(places.listen.to_string()))?;
    let passed = match places.passed {
        Some(at) => Some(TcpListener::bind(at).await.map_err(listening(at.to_string()))?),
        None => None,
    };
    let vault = Vault::open(&places.data, settings)?;
    let rate_limit = {
        let vault = vault.clone();
        move |friend: &_, direction, bytes| vault.gateway_delay(friend, direction, bytes)
    };
    let gateway = Arc::new(Gateway::new(&places.data, rate_limit));
    let pins = Pins::default();
    let (present, watching) = watch::channel(None);
    let left = RemovedData::default();
    let listeners =
        Arc::new(Listeners::new(vault.clone(), gateway.clone(), watching, left.clone(), places.run.clone()));
    apply_config(&vault, &gateway, &pins, &present, first).await;
    left.request_purge();
    tracing::info!(at = %places.listen, "the vault accepts connections");
    let mut tending = tokio::time::interval(TEND);
    let mut looking = tokio::time::interval(LOOK);
    let serving = listeners.clone().serve(listener);
    let telling = listeners.clone().serve_status(status);
    let leaving = left.clone().run(vault.clone());
    let passing = OptionFuture::from(passed.map(|passed| listeners.clone().serve_passed(passed)));
    tokio::pin!(serving, telling, leaving, passing);
    loop {
        tokio::select! {
            () = &mut ending => break,
            () = &mut serving => {}
            Some(()) = &mut passing => {}
            () = &mut telling => {}
            () = &mut leaving => {}
            _ = looking.tick() => match seen.read_if_changed(&places.config) {
                Ok(Some(config)) => {
                    apply_config(&vault, &gateway, &pins, &present, config).await;
                    left.request_purge();
                }
                Ok(None) => {}
                Err(error) => tracing::warn!("the new configuration is ignored: {}", chain(&error)),
            },
            _ = tending.tick() => {
                thermidor_host::time_zone::load(&places.config);
                run_due_deletions(&vault).await;
                let gone = present.borrow().as_ref().map(|it| it.config.gone.clone()).unwrap_or_default();
                if remove_friend_data(&vault, gone).await {
                    left.request_purge();
                }
            }
        }
    }
    tracing::info!("the vault has stopped");
    Ok(())
}

async fn run_due_deletions(vault: &Vault) {
    let vault = vault.clone();
    let done = tokio::task::spawn_blocking(move || vault.run_due_deletions()).await;
    let done = done.inspect_err(|error| tracing::error!(%error, "the due deletions have failed"));
    for (friend, done) in done.unwrap_or_default() {
        if let Err(error) = done {
            tracing::warn!(%friend, %error, "can't carry out the due deletions: trying again in 3 minutes");
        }
    }
}

/// Applies a configuration: lends space to its friends and accepts their keys. Connections of friends that are no
/// longer in it are closed by `Listeners`, which watches `present`.
async fn apply_config(
    vault: &Vault,
    gateway: &Gateway,
    pins: &Pins,
    present: &watch::Sender<Option<Arc<ActiveConfig>>>,
    config: VaultConfig,
) {
    let acceptor = match acceptor(&config, pins) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!("the configuration is ignored: {}", chain(&error)),
    };
    // The home's own daemon connects too, to test the vault. It gets a refusal that proves that the vault works.
    let own = config.transport().map(|key| key.public());
    pins.set(config.friends.values().map(|friend| friend.transport).chain(own).collect());
    let before: Vec<HomeName> = {
        let before = present.borrow();
        before.iter().flat_map(|before| before.config.friends.keys().cloned()).collect()
    };
    for gone in before.iter().filter(|friend| !config.friends.contains_key(*friend)) {
        vault.close(gone);
        tracing::info!(friend = %gone, "this home is no longer lent any space");
    }
    for (friend, agreed) in &config.friends {
        let terms = Terms { hold_offer: config.hold_offers.get(friend).cloned(), ..agreed.terms() };
        let vault = vault.clone();
        let name = friend.clone();
        // Blocks on the disk while it counts what is there.
        let lent = tokio::task::spawn_blocking(move || vault.lend(&name, terms)).await;
        match lent {
            Ok(Ok(())) if !before.contains(friend) => tracing::info!(%friend, "this home is lent space"),
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%friend, "can't open this friend's space: {}", chain(&error)),
            Err(error) => tracing::error!(%friend, %error, "can't open this friend's space"),
        }
    }
    gateway.set_terms(config.passed_terms());
    let gone = config.gone.clone();
    present.send_replace(Some(Arc::new(ActiveConfig { config, acceptor })));
    tracing::info!("the vault uses its new configuration");
    remove_friend_data(vault, gone).await;
}

/// Moves the folders of removed homes out of the way. Returns whether there is anything to delete or to try again.
async fn remove_friend_data(vault: &Vault, gone: BTreeSet<HomeName>) -> bool {
    let mut any = false;
    for friend in gone {
        let vault = vault.clone();
        let name = friend.clone();
        match tokio::task::spawn_blocking(move || vault.remove_friend_data(&name)).await {
            Ok(Ok(false)) => continue,
            Ok(Ok(true)) => tracing::warn!(%friend, "deleting this home's data, as ordered by command"),
            Ok(Err(error)) => tracing::error!(%friend, "can't delete this home's data: {}", chain(&error)),
            Err(error) => tracing::error!(%friend, %error, "can't delete this home's data"),
        }
        any = true;
    }
    any
}

fn acceptor(config: &VaultConfig, pins: &Pins) -> Result<Acceptor, ActivateConfigError> {
    let keys = config.transports().ok_or(ActivateConfigError::Key)?;
    let own =
        keys.iter().map(|key| OwnCertificate::new(key, config.generation)).collect::<Result<Vec<_>, _>>()?;
    Ok(Acceptor::new(&own, pins.clone(), PATIENCE)?)
}
