//! What bob's daemon does for a backup or a restore, in a process of its own, so that its memory can be told apart.

use crate::vault;
use crate::vault::{ALICE, BOB, GENERATION};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::job::{FrozenFiles, VaultJob};
use thermidor_backup::place::{OwnPlace, PlaceServer, Store, Writer};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::{Progress, Restic, ResticSettings};
use thermidor_backup::restore::{Contents, FetchProgress, Selection};
use thermidor_backup::vault::VaultClient;
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::spec::BackupPlaceSpec;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The command with which this program runs as that process.
pub const COMMAND: &str = "backup-home";
/// The service, and its folder in the vault.
pub(super) const SERVICE: &str = "mail";

const VAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Backups are dated a minute apart from a midnight on, so that no run meets the deeper proof of a new day.
const FIRST_BACKUP_MS: UnixMs = 20_000 * 24 * 3_600_000;
const BACKUP_INTERVAL_MS: u64 = 60_000;
/// A stand-in for the positions of the service's volumes.
const CONTENT: &str = "nothing was written";

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum HomeStep {
    Init,
    Backup,
    /// A backup while the replicas show that nothing was written.
    Unchanged,
    Restore,
}

/// The arguments of that process.
#[derive(Debug, clap::Args)]
pub struct HomeOrders {
    step: HomeStep,
    /// The address of a vault, or the folder of a place.
    to: String,
    /// The folder for caches and records.
    state: PathBuf,
    /// The folder to back up, or to restore into.
    files: PathBuf,
}

/// Does one step, and prints the most memory that this process has had, in MiB.
pub fn run(orders: &HomeOrders) -> Result<()> {
    vault::runtime()?.block_on(take_step(orders))?;
    println!("{}", vault::peak_mib(std::process::id())?);
    Ok(())
}

async fn take_step(orders: &HomeOrders) -> Result<()> {
    let HomeOrders { step, state, files, .. } = orders;
    // A restore has nothing of what the backup has cached.
    let cache = state.join(format!("cache-{step:?}"));
    std::fs::create_dir_all(&cache).with_context(|| cache.display().to_string())?;

    let kit = vault::bobs_kit()?;
    let is_place = orders.to.starts_with('/');
    let (server, forwarder);
    let address = if is_place {
        server = open_place(orders, &kit).await?;
        server.address()
    } else {
        forwarder = vault::forwarder(orders.to.parse()?).await?;
        forwarder.at()
    };

    let settings = match step {
        HomeStep::Init | HomeStep::Backup | HomeStep::Unchanged => ResticSettings::new(cache),
        HomeStep::Restore => ResticSettings::for_restore(cache),
    };
    let restic = Restic::find(settings).await?;
    let job = VaultJob {
        restic: &restic,
        address,
        kit: &kit,
        home: HomeName::new(BOB)?,
        generation: GENERATION,
        vault: HomeName::new(ALICE)?,
        is_place,
        subject: Subject::Service(ServiceName::new(SERVICE)?),
        folder_name: SERVICE.into(),
        challenges: state.join("challenges.json"),
    };

    let record_file = state.join("record.json");
    match step {
        HomeStep::Init => Ok(restic.init(&job.repository(None)?).await?),
        HomeStep::Backup => back_up(&job, files, &record_file).await,
        HomeStep::Unchanged => confirm_unchanged(&job, &record_file).await,
        HomeStep::Restore => restore(&job, files, &state.join("contents")).await,
    }
}

async fn open_place(orders: &HomeOrders, kit: &Kit) -> Result<PlaceServer> {
    let spec = BackupPlaceSpec::at(orders.to.parse()?);
    let store = Store::of(&spec, None).await?;
    let writer = Writer { generation: GENERATION, since: 0 };
    let place = if let HomeStep::Init = orders.step {
        std::fs::create_dir_all(Path::new(&orders.to).join("thermidor"))?;
        OwnPlace::prepare(store, kit, &HomeName::new(BOB)?, &HomeName::new(ALICE)?, writer).await?
    } else {
        OwnPlace::open(store, std::slice::from_ref(kit)).await?
    };
    Ok(PlaceServer::open(place, Some(writer), None).await?)
}

/// Runs a whole job, which compares, backs up, signs and proves.
async fn back_up(job: &VaultJob<'_>, files: &Path, record_file: &Path) -> Result<()> {
    let previous = read_record(record_file)?;
    let taken = next_time(&previous);
    let progress = watch::Sender::new(Progress::default());
    let frozen = FrozenFiles {
        dir: files,
        taken,
        order: None,
        by: 1,
        is_scheduled: true,
        progress: &progress,
        positions: &[],
        images: &[],
        exclude: &[],
    };
    let record = job.back_up_files(&frozen, &previous, || taken).await;

    // The daemon records the content, and has deleted old backups earlier that day.
    let record = BackupRecord { content: Some(CONTENT.into()), tidied: Some(FIRST_BACKUP_MS - 1), ..record };
    write_record(record_file, &record)
}

async fn confirm_unchanged(job: &VaultJob<'_>, record_file: &Path) -> Result<()> {
    let previous = read_record(record_file)?;
    let taken = next_time(&previous);
    let record = job.confirm_unchanged(CONTENT, taken, &previous, || taken).await;
    write_record(record_file, &record.context("the backup was not skipped")?)
}

fn next_time(previous: &BackupRecord) -> UnixMs {
    previous.proven.map_or(FIRST_BACKUP_MS, |proven| proven + BACKUP_INTERVAL_MS)
}

fn read_record(file: &Path) -> Result<BackupRecord> {
    if !file.exists() {
        return Ok(BackupRecord::default());
    }
    Ok(serde_json::from_slice(&std::fs::read(file)?)?)
}

/// Fails unless the record is that of a proved backup.
fn write_record(file: &Path, record: &BackupRecord) -> Result<()> {
    if let Some(failure) = &record.failure {
        bail!("the backup failed: {}", failure.error);
    }
    ensure!(record.made.is_some() && record.made <= record.proven, "the backup was not proved");
    Ok(std::fs::write(file, serde_json::to_vec(record)?)?)
}

/// Lists the snapshots, asks which are complete, computes the space that the last one needs, and fetches it.
pub(crate) async fn restore(job: &VaultJob<'_>, target: &Path, cache: &Path) -> Result<()> {
    let repository = job.repository(None)?;
    let snapshots = job.restic.snapshots(&repository).await?;

    let stream = TcpStream::connect(job.address).await?;
    let mut client =
        VaultClient::handshake(stream, job.home.clone(), job.vault.clone(), VAULT_TIMEOUT).await?;
    if !client.unsigned_snapshots(&repository.folder, &job.kit.signer()?.public()).await?.is_empty() {
        bail!("a snapshot is incomplete");
    }

    let tree = snapshots.last().and_then(|snapshot| snapshot.tree).context("there is no snapshot")?;
    let contents = Contents::new(job.restic.open(&repository, cache).await?);
    let all = Selection { trees: vec![tree], path: String::new(), present: None };
    contents.needed_space(&all).await?;
    Ok(contents.fetch(&all, target, &Arc::new(FetchProgress::default())).await?)
}
