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
use std::path::{Path, PathBuf};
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
/// Socket at which the daemon accepts friends that work on its jobs. A connection's first line is the friend's name.
pub const WORK_SOCKET: &str = "work.sock";
/// Socket in the run folder at which this process reports its status.
pub const STATUS_SOCKET: &str = "vault.sock";

/// How often the configuration is checked for changes.
const CONFIG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often due deletions are carried out.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(180);
/// How long a caller may take for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Paths and address of the process.
#[derive(Debug, Clone)]
pub struct ProcessPaths {
    /// The folder of the configuration, which the daemon writes and this process only reads.
    pub config: PathBuf,
    pub data: PathBuf,
    pub run: PathBuf,
    /// Address for friends.
    pub listen: SocketAddr,
    /// Address for the clients of closed homes, or `None` if no ports are passed on.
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

/// Runs until `shutdown` completes.
pub async fn run(paths: ProcessPaths, shutdown: impl Future<Output = ()>) -> Result<(), ProcessError> {
    tokio::pin!(shutdown);
    let listen_error = |what: String| move |e| ProcessError::Listen(what, e);
    let status = listeners::bind(&paths.run.join(STATUS_SOCKET))
        .map_err(listen_error(paths.run.join(STATUS_SOCKET).display().to_string()))?;

    let mut watcher = ConfigWatcher::default();
    // The vault's statements contain the home's name, so it can't be opened without a configuration.
    let Some(first) = wait_for_config(&mut watcher, &paths.config, &mut shutdown).await else {
        return Ok(());
    };

    thermidor_host::time_zone::load(&paths.config);
    let settings = VaultSettings::new(first.home.clone());
    let listener = TcpListener::bind(paths.listen).await.map_err(listen_error(paths.listen.to_string()))?;
    let passed = match paths.passed {
        Some(at) => Some(TcpListener::bind(at).await.map_err(listen_error(at.to_string()))?),
        None => None,
    };

    let vault = Vault::open(&paths.data, settings)?;
    let rate_limit = {
        let vault = vault.clone();
        move |friend: &_, direction, bytes| vault.gateway_delay(friend, direction, bytes)
    };
    let gateway = Arc::new(Gateway::new(&paths.data, rate_limit));
    let pins = Pins::default();
    let (active, active_receiver) = watch::channel(None);
    let removed_data = RemovedData::default();
    let listeners = Arc::new(Listeners::new(
        vault.clone(),
        gateway.clone(),
        active_receiver,
        removed_data.clone(),
        paths.run.clone(),
    ));

    apply_config(&vault, &gateway, &pins, &active, first).await;
    removed_data.request_purge();
    tracing::info!(at = %paths.listen, "the vault accepts connections");

    let mut maintenance = tokio::time::interval(MAINTENANCE_INTERVAL);
    let mut config_poll = tokio::time::interval(CONFIG_POLL_INTERVAL);
    let serving = listeners.clone().serve(listener);
    let serving_status = listeners.clone().serve_status(status);
    let purging = removed_data.clone().run(vault.clone());
    let passing = OptionFuture::from(passed.map(|passed| listeners.clone().serve_passed(passed)));
    tokio::pin!(serving, serving_status, purging, passing);

    loop {
        tokio::select! {
            () = &mut shutdown => break,
            () = &mut serving => {}
            Some(()) = &mut passing => {}
            () = &mut serving_status => {}
            () = &mut purging => {}
            _ = config_poll.tick() => match watcher.read_if_changed(&paths.config) {
                Ok(Some(config)) => {
                    apply_config(&vault, &gateway, &pins, &active, config).await;
                    removed_data.request_purge();
                }
                Ok(None) => {}
                Err(error) => tracing::warn!("the new configuration is ignored: {}", chain(&error)),
            },
            _ = maintenance.tick() => {
                thermidor_host::time_zone::load(&paths.config);
                run_due_deletions(&vault).await;
                let gone = active.borrow().as_ref().map(|current| current.config.gone.clone()).unwrap_or_default();
                if remove_friend_data(&vault, gone).await {
                    removed_data.request_purge();
                }
            }
        }
    }
    tracing::info!("the vault has stopped");
    Ok(())
}

/// Waits for a valid configuration in `folder`. Returns `None` if `shutdown` completes first.
async fn wait_for_config(
    watcher: &mut ConfigWatcher,
    folder: &Path,
    mut shutdown: impl Future<Output = ()> + Unpin,
) -> Option<VaultConfig> {
    loop {
        match watcher.read_if_changed(folder) {
            Ok(Some(config)) => return Some(config),
            Ok(None) => {}
            Err(error) => tracing::warn!("{}", chain(&error)),
        }

        tokio::select! {
            () = &mut shutdown => return None,
            () = tokio::time::sleep(CONFIG_POLL_INTERVAL) => {}
        }
    }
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
/// longer in it are closed by `Listeners`, which watches `active`.
async fn apply_config(
    vault: &Vault,
    gateway: &Gateway,
    pins: &Pins,
    active: &watch::Sender<Option<Arc<ActiveConfig>>>,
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
        let before = active.borrow();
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
        // `lend` blocks on the disk while it counts what is there.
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
    active.send_replace(Some(Arc::new(ActiveConfig { config, acceptor })));
    tracing::info!("the vault uses its new configuration");
    remove_friend_data(vault, gone).await;
}

/// Moves the folders of removed homes out of the way. Returns whether there is anything to delete or to try again.
async fn remove_friend_data(vault: &Vault, gone: BTreeSet<HomeName>) -> bool {
    let mut has_work = false;
    for friend in gone {
        let vault = vault.clone();
        let name = friend.clone();
        match tokio::task::spawn_blocking(move || vault.remove_friend_data(&name)).await {
            Ok(Ok(false)) => continue,
            Ok(Ok(true)) => tracing::warn!(%friend, "deleting this home's data, as ordered by command"),
            Ok(Err(error)) => tracing::error!(%friend, "can't delete this home's data: {}", chain(&error)),
            Err(error) => tracing::error!(%friend, %error, "can't delete this home's data"),
        }
        has_work = true;
    }
    has_work
}

fn acceptor(config: &VaultConfig, pins: &Pins) -> Result<Acceptor, ActivateConfigError> {
    let keys = config.transports().ok_or(ActivateConfigError::Key)?;
    let own =
        keys.iter().map(|key| OwnCertificate::new(key, config.generation)).collect::<Result<Vec<_>, _>>()?;
    Ok(Acceptor::new(&own, pins.clone(), HANDSHAKE_TIMEOUT)?)
}
