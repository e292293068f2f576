//! `recover`: recreates the home on a bare machine, from the recovery kit and a backup.

mod paper;
mod places;
mod search;
mod shares;

pub(crate) use paper::read_paper;
pub(crate) use places::connect_to_place;

use crate::arguments::{listen_address, refused};
use crate::backups::place_login::PlaceLogin;
use crate::backups::restore::mail_devices;
use crate::console::output::print_line;
use crate::console::server_certificate::ServerConsent;
use crate::machines::waiting_daemon::{daemon_is_waiting, wait_for_daemon};
use clap::Args;
use search::{ExportSearch, FoundExport};
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_api::format::listed;
use thermidor_app_data::context_files::ContextFiles;
use thermidor_backup::recovery_kit::{EnteredKit, Friend, Kit};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::backup::Subject;
use thermidor_model::fingerprint::Fingerprint;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceAddress;
use thermidor_model::spec::VolumeDriver;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;
use thermidor_model::{RadiatorName, ServiceName, State};
use thermidor_raft::{ExportedKeys, RecoverOptions};

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// File with the recovery kit's page or words; `-` reads them from the terminal or standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "share")]
    kit: Option<PathBuf>,
    /// File with a share of a split recovery kit, instead of --kit; repeat for each share, or use `-`.
    #[arg(long, value_name = "FILE", conflicts_with = "kit")]
    share: Vec<PathBuf>,
    /// Address of a place with the backups, as for `add backup --to`, or the folder of a friend's vault; repeat for
    /// several. A password or a private key is read from standard input.
    #[arg(long, value_name = "ADDRESS")]
    from: Vec<String>,
    /// SHA-256 fingerprint of a place's self-signed certificate, to trust it without a question; repeat for several.
    #[arg(long, value_name = "FINGERPRINT", requires = "from")]
    certificate: Vec<Fingerprint>,
    /// Address of a friend who keeps the backups; repeat for several. Friends on the kit's page are asked too.
    #[arg(long, value_name = "HOST[:PORT]")]
    friend: Vec<String>,
    /// Name of this radiator.
    #[arg(long, value_name = "NAME")]
    radiator: RadiatorName,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// Use the backups as they were at this time: a date like 2026-11-25, or a duration ago like 3d.
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// Confirm that no radiator of the old home runs, and that none will return as it was. Without it, this is a
    /// rehearsal: it opens the newest backup, and changes nothing.
    #[arg(long)]
    others_are_unplugged: bool,
    /// Accept the newest backup that is available, even if an unreachable place or friend may have a newer one.
    #[arg(long)]
    accept_older: bool,
    /// Do not ask about an SSH server's keys, or about the mail that phones will drop.
    #[arg(long, short)]
    yes: bool,
}

pub fn main(paths: &Paths, args: &RecoverArgs) -> Result<(), CommandError> {
    if thermidor_raft::Identity::exists(&paths.data) {
        return Err(thermidor_raft::RecoverError::Already(paths.data.clone()).into());
    }

    let listen = listen_address(args.listen.as_deref())?;
    let as_of = args.as_of.as_deref().map(crate::backups::restore::moment_s).transpose()?;
    let addresses: Vec<_> = args.from.iter().map(|it| place_address(it)).collect::<Result<_, _>>()?;

    let paper = match &args.kit {
        Some(kit) => EnteredKit::read(&read_paper(kit)?).map_err(|error| error.problem())?,
        None => shares::read_kit(&args.share, paper::typed)?,
    };
    if addresses.is_empty() && args.friend.is_empty() && paper.friends.is_empty() {
        return Err(refused("no address of a place or friend that keeps the backups is known")
            .with_hint("give one with `--from ADDRESS` or `--friend HOST[:PORT]`"));
    }

    paths.create().map_err(|e| refused(format!("can't create {}: {e}", paths.data.display())))?;
    let consent = if args.yes {
        ServerConsent::ForCertificatesAndHostKeys(&args.certificate)
    } else {
        ServerConsent::ForCertificates(&args.certificate)
    };
    let goal = RecoverGoal {
        kit: paper.kit,
        friends: args.friend.iter().map(|address| vec![address.clone()]).collect(),
        listed: paper.friends,
        places: addresses.into_iter().map(|it| PlaceLogin::ask_for(it, consent)).collect::<Result<_, _>>()?,
        as_of,
        accept_older: args.accept_older,
        radiator: args.radiator.clone(),
        listen,
        needs_consent: !args.yes,
    };

    if !args.others_are_unplugged {
        print_line(&crate::arguments::runtime()?.block_on(rehearse(paths, &goal))?);
        return Err(refused("this was a rehearsal: nothing was changed, here or at any place or friend").with_hint(
            "if the home is lost, unplug all old radiators, then add `--others-are-unplugged`. That shuts the old \
             home out of its backups",
        ));
    }

    let awaited = daemon_is_waiting(paths);
    crate::machines::listen_address::save_listen_address(paths, listen)?;
    let report = crate::arguments::runtime()?.block_on(recover(paths, goal))?;
    print_line(&report);

    let next_step = "run `thermidor invite` for each further machine";
    match wait_for_daemon(paths, awaited, next_step) {
        Some(message) => eprintln!("{message}"),
        None => eprintln!("It is running. Next: {next_step}."),
    }
    Ok(())
}

struct RecoverGoal {
    kit: Kit,
    /// Addresses of friends whose names are not known yet.
    friends: Vec<Vec<String>>,
    /// Friends that the kit's page names.
    listed: Vec<Friend>,
    places: Vec<PlaceLogin>,
    as_of: Option<u64>,
    accept_older: bool,
    radiator: RadiatorName,
    listen: SocketAddr,
    /// Whether a loss needs a person's consent.
    needs_consent: bool,
}

/// Finds the home's export, and writes nothing where it looks. The export gets the highest generation that was seen,
/// because an export from before an earlier recovery must not found that generation a second time.
async fn find_export(paths: &Paths, goal: &RecoverGoal) -> Result<FoundExport, CommandError> {
    let search = ExportSearch {
        dir: paths.data.join("recover"),
        kit: &goal.kit,
        as_of: goal.as_of,
        accept_older: goal.accept_older,
        last_generation: Cell::new(0),
    };
    let found = search.find(&goal.places, &goal.friends, &goal.listed).await;

    // The folder holds the home's state unencrypted.
    let cleaned = std::fs::remove_dir_all(&search.dir);
    let mut found = found?;
    if let Err(e) = cleaned {
        eprintln!(
            "warning: can't delete {}, which holds the home's secrets; delete it by hand: {e}",
            search.dir.display()
        );
    }

    found.home.state.generation = found.home.state.generation.max(search.last_generation.get());
    Ok(found)
}

/// Describes what a recovery would bring back.
async fn rehearse(paths: &Paths, goal: &RecoverGoal) -> Result<String, CommandError> {
    let FoundExport { home, from, .. } = find_export(paths, goal).await?;
    let name = home.state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut lines = vec![format!("The kit opens the backup of {name} at {from}.")];
    for service in home.state.spec().into_iter().flat_map(|spec| spec.services_with_data()) {
        lines.push(format!("{service} {}.", recovery_outlook(&home.state, service)));
    }
    Ok(lines.join("\n"))
}

/// Describes what a recovery would do about a service's data.
fn recovery_outlook(state: &State, service: &ServiceName) -> String {
    if !state.is_backed_up(service) {
        return "has no backup".into();
    }
    let mut message = String::from("would be restored");
    let missing = state.declared_service(service).map(|spec| spec.missing_from_backup()).unwrap_or_default();
    if !missing.is_empty() {
        message += &format!(" without {}", listed(&missing));
    }

    // The home's own backup may be older than the service's first.
    let records = state.backups.get(&Subject::Service(service.clone()));
    if !records.is_some_and(|records| records.values().any(|record| record.made.is_some())) {
        message += ", if it has been backed up since the home's settings were";
    }
    message
}

/// Finds the home's export and recreates the home here. Returns the report for the user.
async fn recover(paths: &Paths, goal: RecoverGoal) -> Result<String, CommandError> {
    let FoundExport { home: mut found, from, now, logins } = find_export(paths, &goal).await?;
    let RecoverGoal { radiator, listen, needs_consent, .. } = goal;
    if unix_ms().saturating_sub(now) > CLOCKS_APART_MAX_MS {
        eprintln!(
            "warning: this machine's clock is more than a day ahead of the friends', so theirs was used: check it"
        );
    }

    if found.state.mail_volumes().next().is_some() {
        mail_devices::warn(&mail_devices::before_loss("the last backup"), needs_consent)?;
    }

    move_contexts_to_files(paths, &mut found.state);
    let mut notes = Vec::new();
    for (name, login) in &logins {
        notes.extend(
            places::adopt(&mut found, &paths.data, name, login).map_err(|e| refused(format!("{e:#}")))?,
        );
    }

    let options = RecoverOptions {
        data: paths.data.clone(),
        keys: ExportedKeys { authority_key_pem: found.authority_key_pem, home_keys: found.home_keys },
        state: found.state,
        radiator: radiator.clone(),
        address: listen,
    };
    let state = thermidor_raft::recover_at(options, now).await?;
    Ok([vec![recovery_report(&state, &radiator, &from)], notes].concat().join("\n"))
}

/// Parses the address of a place. A folder may be given by a relative path.
pub(crate) fn place_address(given: &str) -> Result<PlaceAddress, CommandError> {
    let path = Path::new(given);
    let folder = if path.is_relative() { path.canonicalize().ok() } else { None };
    folder.as_deref().and_then(Path::to_str).unwrap_or(given).parse().map_err(refused)
}

/// Moves the build contexts out of an export's state. A context that can't be stored as a file stays in the state, and
/// works as well.
fn move_contexts_to_files(paths: &Paths, state: &mut State) {
    let files = ContextFiles::of(paths);
    state.contexts.retain(|hash, bytes| files.write(hash, &bytes[..]).is_err());
}

/// The report for the user: what was recovered, and what to do next.
fn recovery_report(state: &State, radiator: &RadiatorName, from: &HomeName) -> String {
    let home = state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut lines = vec![format!("{home} is recovered from {from}: {radiator} is now its only radiator.")];
    for service in state.services.keys() {
        let is_own_volume =
            |(_, v): (_, &thermidor_model::state::Volume)| !matches!(v.driver, VolumeDriver::Shared { .. });
        if state.blocked_by_restore(service).is_some() && !state.is_backed_up(service) {
            lines.push(format!(
                "{service} had no backup, and waits: `thermidor restore {service} --cancel` starts it empty."
            ));
        } else if state.blocked_by_restore(service).is_some() {
            lines.push(format!(
                "{service} starts once its data is restored; `thermidor status` shows the progress."
            ));
        } else if state.volumes_of(service).any(is_own_volume) {
            lines.push(format!("{service} was never backed up: it starts with empty volumes."));
        }
        for folder in state.declared_service(service).into_iter().flat_map(|it| it.backed_up_folders()) {
            lines.push(format!(
                "{service} needs {folder}. If that is lost too, mount an empty one and run \
                 `thermidor service accept-folders {service}`: it is then restored with the rest."
            ));
        }
    }

    for friend in state.friends.keys() {
        let there = state.name_at(friend).map(ToString::to_string).unwrap_or_default();
        lines.push(format!(
            "Backups at {friend} continue once its admin has run `thermidor friend confirm {there}` there."
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
