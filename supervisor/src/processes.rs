//! Starts the processes of a radiator (daemon, guard, ingress, volumes, vault) and connects each to the home.

use crate::daemon::{self, RunOptions};
use futures::FutureExt;
use rustix::fs::{FlockOperation, flock};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_backup::vault_process;
use thermidor_cli::TieOutcome;
use thermidor_cli::apps::compose_project::engine_socket;
use thermidor_cli::arguments::refused;
use thermidor_cli::machines::listen_address::saved_address;
use thermidor_cli::machines::waiting_daemon::{HOME_POLL_INTERVAL, waiting_file};
use thermidor_cli::process_commands::{ProcessCommand, RunArgs, VolumeArgs};
use thermidor_fence::peer_tls::PeerTls;
use thermidor_friends::tie_breaker::{LastClaim, claim_without_daemon};
use thermidor_heat::filler;
use thermidor_host::paths::{HOME_PORT, Paths, TUNNEL_PORT};
use thermidor_host::{confinement, descriptors, memory_cgroup, priority, slowness};
use thermidor_ingress::IngressOptions;
use thermidor_machine::guard::GuardOptions;
use thermidor_machine::replaced_program::{terminate, write_pid_file};
use thermidor_machine::{guard, membership, systemd, upgrade};
use thermidor_model::scrub::Pace;
use thermidor_model::telemetry::LeaseRequest;
use thermidor_radiator::member_call::{Body, MemberCall};
use thermidor_radiator::volumes::write_back_process;
use thermidor_raft::{ClientError, HomeClient, Identity, listening_ip};
use thermidor_volume::process::VolumeOptions;
use thermidor_volume::{process as volume_process, watchdog};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a change of a volume's in-sync set may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a volume frees the disk space that its file system does not use.
const TRIM_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// How often a process checks for the list of members while its radiator's daemon has never run.
const MEMBERS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a process that fails waits before it exits: systemd restarts it at once, for ever.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// How long a guard or an ingress waits for a predecessor that is just ending, and how often it checks.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(1);
const PREDECESSOR_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs one of the radiator's processes until it ends.
pub fn run(paths: &Paths, process: ProcessCommand) -> Result<(), CommandError> {
    match process {
        ProcessCommand::Run(args) => delay_failure(run_daemon(paths, args)),
        ProcessCommand::Guard => delay_failure(run_guard(paths)),
        ProcessCommand::Ingress => delay_failure(run_ingress(paths)),
        ProcessCommand::Switch => upgrade::switcher::run(paths).map_err(refused),
        ProcessCommand::Replay => thermidor_raft::version::replay_main().map_err(refused),
        ProcessCommand::VolumeProcess(args) => volume(paths, args),
        ProcessCommand::VaultProcess => vault(),
        ProcessCommand::PageProcess => page(paths),
        ProcessCommand::WriteBackProcess => write_back_process::run().map_err(refused),
        ProcessCommand::VolumeWatchdog { arguments } => volume_watchdog(&arguments),
        ProcessCommand::Filler { load } => filler::process::run(load).map_err(refused),
    }
}

/// Loads this member's identity, and fits the process to the speed of the home's machines.
fn identity(paths: &Paths) -> Result<Identity, CommandError> {
    paths.create().map_err(anyhow::Error::new)?;
    let identity = Identity::load(&paths.data)?;
    slowness::set(identity.own.timing.slowness());
    Ok(identity)
}

/// Waits until this machine belongs to a home: its units may run before `init` or `join`.
fn wait_for_home(paths: &Paths) {
    if Identity::exists(&paths.data) {
        return;
    }

    tracing::info!("{} has no home: waiting for `thermidor init` or `thermidor join`", paths.data.display());
    systemd::notify("READY=1\nSTATUS=waits for `thermidor init` or `thermidor join`");

    let interval = systemd::watchdog_interval();
    let mut last_notified = Instant::now();
    while !Identity::exists(&paths.data) {
        if last_notified.elapsed() >= interval {
            systemd::notify("WATCHDOG=1");
            last_notified = Instant::now();
        }
        std::thread::sleep(HOME_POLL_INTERVAL);
    }
}

/// Loads an identity that follows its files, which the daemon rewrites when members or keys change.
fn followed_identity(paths: &Paths) -> Result<Arc<Identity>, CommandError> {
    let identity = identity(paths)?;
    identity.follow_files(&paths.data).map_err(refused)?;
    Ok(Arc::new(identity))
}

fn runtime(threads: usize) -> Result<tokio::runtime::Runtime, CommandError> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().map_err(refused)
}

/// A runtime on one thread needs less memory, and no thread has to wake another one for each event.
fn small_runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(refused)
}

/// Returns the TLS configuration for connections between the home's processes.
fn peer_tls(identity: &Identity) -> Result<PeerTls, CommandError> {
    let credentials = identity.credentials().clone();
    Ok(PeerTls {
        until_refused: Arc::new(move |certificate| credentials.until_refused(certificate)),
        node: identity.node(),
        server: identity.server_config(false).map_err(refused)?,
        client: identity.client_config().map_err(refused)?,
        server_name: thermidor_raft::identity::server_name(),
        peer_of: Arc::new(|certificate| thermidor_raft::identity::peer_of(certificate).map(|(node, _)| node)),
    })
}

/// Returns the address that was given to `init` or `join`, or else the default one.
fn listen_address(paths: &Paths, identity: &Identity) -> SocketAddr {
    saved_address(paths).unwrap_or((identity.own.advertise_ip, HOME_PORT).into())
}

/// Claims the tie-breaker for `rescue`. If this radiator wins it, the home needs no rescue.
pub fn claim_tie_breaker(paths: &Paths) -> Result<TieOutcome, CommandError> {
    // `rescue` itself explains a machine without a home.
    let Ok(identity) = Identity::load(&paths.data) else { return Ok(TieOutcome::NoHelp) };
    // `rescue` also explains that a running daemon has to be stopped. Until then that daemon claims for itself.
    if std::os::unix::net::UnixStream::connect(paths.api_socket()).is_ok() {
        return Ok(TieOutcome::NoHelp);
    }

    match runtime(2)?.block_on(claim_without_daemon(paths, listen_address(paths, &identity))) {
        Ok(LastClaim::Won) => return Ok(TieOutcome::Won),
        Ok(LastClaim::Failed { place, error }) => {
            eprintln!("warning: can't claim the tie-breaker {place}: {error:#}");
            return Ok(TieOutcome::Unanswered(place));
        }
        Ok(LastClaim::NotPossible) => {}
        Ok(LastClaim::Lost) => eprintln!(
            "warning: this radiator has lost the tie-breaker. The other one may have gone on alone, and may have later data."
        ),
        Err(e) => eprintln!("warning: can't claim the tie-breaker: {e:#}"),
    }
    Ok(TieOutcome::NoHelp)
}

fn run_daemon(paths: &Paths, args: RunArgs) -> Result<(), CommandError> {
    daemon::allocator::configure();
    // A restore writes to volumes. In a memory group of its own the daemon can't block the volume processes.
    if let Err(e) = memory_cgroup::enter_own_group("daemon") {
        tracing::warn!(
            "the daemon has no control group of its own: a restore may hang when memory is short: {e}"
        );
    }
    priority::raise(priority::OTHERS);

    membership::hold(paths).map_err(refused)?;
    if !Identity::exists(&paths.data) {
        let waiting = std::fs::File::create(waiting_file(paths)).map_err(refused)?;
        flock(&waiting, FlockOperation::LockExclusive).map_err(refused)?;
        wait_for_home(paths);
    }

    let identity = identity(paths)?;
    let engine_socket = engine_socket(args.docker.as_deref());
    let listen = args.listen.unwrap_or_else(|| listen_address(paths, &identity));
    let advertise = args.listen.filter(|given| !given.ip().is_unspecified());
    let options = RunOptions { paths: paths.clone(), listen, advertise, engine_socket };
    runtime(2)?.block_on(daemon::run(options)).map_err(CommandError::from)
}

/// Returns a client of the home, once the daemon has stored the members' addresses.
async fn home_client(paths: &Paths, identity: &Arc<Identity>) -> Result<HomeClient, CommandError> {
    loop {
        let client = HomeClient::with_identity(identity.clone(), &paths.data).map_err(refused)?;
        if !client.members().is_empty() {
            return Ok(client);
        }
        tokio::time::sleep(MEMBERS_POLL_INTERVAL).await;
    }
}

/// Exits when a member reports a higher generation than this process's identity has. The restarted process reads the
/// new identity, or keeps failing until the radiator joins again.
fn exit_when_outdated(client: &HomeClient) {
    let mut generation = client.generation();
    let own = client.identity().generation;
    let earliest_exit = Instant::now() + EXIT_DELAY;

    thermidor_worker::spawn(async move {
        while *generation.borrow_and_update() <= own {
            if generation.changed().await.is_err() {
                return;
            }
        }

        tracing::warn!("the home has a newer generation than this process: exiting, to be restarted with it");
        tokio::time::sleep_until(earliest_exit).await;
        terminate();
    });
}

/// Locks a file, so that no second `thermidor VERB` takes this one's socket and files.
fn lock_process(paths: &Paths, verb: &str) -> Result<std::fs::File, CommandError> {
    let lock = membership::lock_file(paths, &format!("{verb}.lock")).map_err(refused)?;
    let began = Instant::now();
    while !membership::try_exclusive(&lock).map_err(refused)? {
        if began.elapsed() > PREDECESSOR_TIMEOUT {
            return Err(CommandError::new(format!("this radiator's {verb} runs already"))
                .with_hint(format!("`systemctl status thermidor-{verb}` shows it")));
        }
        std::thread::sleep(PREDECESSOR_POLL_INTERVAL);
    }
    Ok(lock)
}

/// Delays the exit after a failure by [`EXIT_DELAY`].
fn delay_failure(ended: Result<(), CommandError>) -> Result<(), CommandError> {
    ended.inspect_err(|_| std::thread::sleep(EXIT_DELAY))
}

fn run_guard(paths: &Paths) -> Result<(), CommandError> {
    let _lock = lock_process(paths, "guard")?;
    membership::hold(paths).map_err(refused)?;
    wait_for_home(paths);

    let identity = followed_identity(paths)?;
    let options = GuardOptions {
        node: identity.node(),
        run_dir: paths.run.clone(),
        timing: identity.own.timing,
        raise: true,
    };

    small_runtime()?.block_on(async {
        let client = Arc::new(home_client(paths, &identity).await?);
        exit_when_outdated(&client);
        let ending = ending();
        write_pid_file(paths, "guard").map_err(refused)?;

        let request_timeout = options.request_timeout();
        let request_lease = move |request| request_lease(client.clone(), request, request_timeout).boxed();
        guard::run(options, request_lease, ending).await.map_err(refused)
    })
}

async fn request_lease(
    client: Arc<HomeClient>,
    request: LeaseRequest,
    timeout: Duration,
) -> Result<<LeaseRequest as MemberCall>::Response, String> {
    let body = request.to_bytes().map_err(|e| e.to_string())?;
    let response = client.call_leader(LeaseRequest::NAME, body, Instant::now() + timeout).await;
    let response = response.map_err(|e| match e {
        // The guard itself adds that no leader answers.
        ClientError::NoLeader(reason) => reason,
        e => e.to_string(),
    })?;

    let grant = <LeaseRequest as MemberCall>::Response::from_bytes(response)
        .map_err(|e| format!("can't read the leader's answer: {e}"))?;
    client.set_members(grant.members.clone());
    Ok(grant)
}

fn run_ingress(paths: &Paths) -> Result<(), CommandError> {
    let _lock = lock_process(paths, "ingress")?;
    membership::hold(paths).map_err(refused)?;
    wait_for_home(paths);
    priority::raise(priority::OTHERS);

    let identity = followed_identity(paths)?;
    let tunnel = SocketAddr::new(listening_ip(identity.own.advertise_ip), TUNNEL_PORT);
    let mut options = IngressOptions::new(&paths.run, &paths.lease_page(), peer_tls(&identity)?, tunnel);
    options.listen = usable_addresses(&options.listen, listening_ip(Ipv4Addr::UNSPECIFIED.into()));

    write_pid_file(paths, "ingress").map_err(refused)?;
    runtime(1)?.block_on(async { thermidor_ingress::run(options, ending()).await });
    Ok(())
}

/// Leaves IPv6 out if the machine's address for "all addresses" is IPv4, or every port would be reported as not open.
fn usable_addresses(wanted: &[IpAddr], all: IpAddr) -> Vec<IpAddr> {
    wanted.iter().copied().filter(|ip| ip.is_ipv4() || all.is_ipv6()).collect()
}

fn volume(paths: &Paths, args: VolumeArgs) -> Result<(), CommandError> {
    for warning in volume_process::prepare(&args.name) {
        tracing::warn!("{warning}");
    }
    // After `prepare` the process has a session of its own, and the kernel weighs priorities only within a session.
    priority::raise(priority::OTHERS);

    let identity = followed_identity(paths)?;
    runtime(2)?.block_on(async {
        let client = Arc::new(home_client(paths, &identity).await?);
        exit_when_outdated(&client);

        let propose = move |command| {
            let client = client.clone();
            async move {
                // After any error the outcome is unknown, and a replica being added then counts as in the set.
                let proposed =
                    client.propose(command, Instant::now() + slowness::stretched(PROPOSE_TIMEOUT)).await;
                proposed.map_err(|e| {
                    tracing::warn!("no confirmed result for a change of the in-sync set: {e}");
                    thermidor_volume::Unknown
                })
            }
            .boxed()
        };

        let options = VolumeOptions {
            dir: paths.volume(args.name.as_str()),
            name: args.name,
            run_dir: paths.run.clone(),
            node: identity.node(),
            link: peer_tls(&identity)?,
            listen: listening_ip(identity.own.advertise_ip),
            propose: Arc::new(propose),
            lease_page: paths.lease_page(),
            watchdog: vec![std::env::current_exe().map_err(refused)?.into(), "volume-watchdog".into()],
            replica_timeout: Duration::from_millis(identity.own.timing.replica_timeout_ms),
            lease: Duration::from_millis(identity.own.timing.lease_ms),
            pace: Pace::default(),
            trim_interval: TRIM_INTERVAL,
        };
        volume_process::run(options).await.map_err(refused)
    })
}

/// Runs the vault, inside its container.
fn vault() -> Result<(), CommandError> {
    descriptors::raise_file_limit();
    runtime(2)?.block_on(async {
        vault_process::run(vault_process::ProcessPaths::in_container(), ending().cancelled_owned())
            .await
            .map_err(refused)
    })
}

/// Serves the web page on the listening socket that is its standard input.
fn page(paths: &Paths) -> Result<(), CommandError> {
    let listener = std::io::stdin().as_fd().try_clone_to_owned().map_err(refused)?;
    thermidor_host::time_zone::load(&paths.run);
    let zone = thermidor_host::time_zone::get();

    rustix::thread::set_name(c"thermidor").map_err(refused)?;
    confinement::confine_to(&paths.page())
        .map_err(|e| CommandError::new(format!("the page's process can't give up its privileges: {e}")))?;

    let socket = std::path::Path::new("/").join(thermidor_api::page::SOCKET);
    small_runtime()?.block_on(thermidor_page::serve(listener.into(), socket, zone)).map_err(refused)
}

/// Aborts a volume's FUSE connection when its process hangs or its lease has long ended.
fn volume_watchdog(arguments: &[std::ffi::OsString]) -> Result<(), CommandError> {
    let watch = watchdog::Watch::from_arguments(arguments).ok_or_else(|| CommandError {
        exit: 2,
        ..CommandError::new("only volume processes run this command")
    })?;
    watchdog::run(&watch, std::io::stdin()).map(drop).map_err(refused)
}

/// Returns a token that SIGTERM or Ctrl-C cancels.
fn ending() -> CancellationToken {
    use tokio::signal::unix::{SignalKind, signal};
    let token = CancellationToken::new();
    let ended = token.clone();
    thermidor_worker::spawn(async move {
        if let Ok(mut terminate) = signal(SignalKind::terminate()) {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = tokio::signal::ctrl_c() => {}
            }
            ended.cancel();
        }
    });
    token
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_guard_is_refused_until_the_first_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let first = lock_process(&paths, "guard").unwrap();
        let _beside = lock_process(&paths, "ingress").unwrap();
        assert_eq!(
            lock_process(&paths, "guard").unwrap_err().to_string(),
            "this radiator's guard runs already"
        );
        drop(first);
        lock_process(&paths, "guard").unwrap();
    }

    #[test]
    fn the_ingress_listens_on_ipv4_alone_where_there_is_no_ipv6() {
        let v4 = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        let v6 = IpAddr::from(std::net::Ipv6Addr::UNSPECIFIED);
        assert_eq!(usable_addresses(&[v4, v6], v4), [v4]);
        assert_eq!(usable_addresses(&[v4, v6], v6), [v4, v6]);
    }
}
