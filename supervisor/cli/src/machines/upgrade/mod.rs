//! `thermidor upgrade`: stages a package on every member that is on, and shows how the home switches to it. The members
//! do that by themselves, so the command keeps no state and may be interrupted.

mod plan;

use self::plan::{Outcome, UpgradeAction};
use crate::arguments::{duration_s, refused};
use crate::console::question::ensure_confirmed;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::status::HomeStatus;
use thermidor_api::upgrade::{Inspect, Install, NO_ANSWER, Receive, Software, UpgradeStep};
use thermidor_api::{CommandError, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched_less;
use thermidor_machine::upgrade::dpkg::PackageFile;
use thermidor_machine::upgrade::{dpkg, record};
use thermidor_model::RadiatorName;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const RETRIES: u32 = 3;

/// How long apt may take on a member, with the wait for another apt.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// How long the command waits beyond `--timeout`: the members give up by themselves, and then report why.
const RESULT_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// Debian package of the new version; one for each architecture in the home. Without one, the command follows the
    /// switch to a version that is installed already.
    #[arg(value_name = "FILE.deb")]
    packages: Vec<PathBuf>,
    /// How long the services may take to stop, and how long the command waits without progress.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    timeout: String,
    /// Switch without a voter that does not answer, and without the members that can't get the package.
    #[arg(long)]
    force: bool,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

/// A member that is being upgraded.
struct UpgradedMember<'a> {
    paths: &'a Paths,
    name: RadiatorName,
}

type UpgradeSteps<'a> = Vec<(UpgradedMember<'a>, UpgradeAction<'a>)>;

pub fn main(paths: &Paths, args: &UpgradeArgs) -> Result<(), CommandError> {
    let timeout = Duration::from_secs(duration_s(&args.timeout)?);
    let packages = read_packages(&args.packages)?;
    let home: HomeStatus = client::call(paths, request::Status)?;

    let steps = survey(paths, &home, &packages, args.force)?;
    steps.iter().for_each(|(member, action)| println!("{}: {}", member.name, action.describe()));
    let left_out = left_out(&home, &steps, args.force)?;
    if args.dry_run {
        return Ok(());
    }

    if let Some((member, _)) = steps.iter().find(|(_, action)| *action == UpgradeAction::Lacking) {
        return Err(CommandError::new(format!(
            "the home does not switch yet: {} lacks the new version",
            member.name
        ))
        .with_hint("install it there, or give this command the package"));
    }

    if steps.iter().any(|(_, action)| matches!(action, UpgradeAction::Stage { .. })) {
        confirm(args)?;
    }
    // The members get the package one after another, so that a package which does not work reaches only the first.
    for (member, action) in &steps {
        if let UpgradeAction::Stage { package, .. } = action {
            member.stage(package, timeout, &left_out)?;
        }
    }

    let switching = steps.iter().filter(|(_, action)| action.switches()).map(|(member, _)| member);
    follow(paths, &switching.collect::<Vec<_>>(), timeout)?;

    let behind = steps.iter().filter(|(_, action)| action.stays_behind());
    let behind: Vec<&str> = behind.map(|(member, _)| member.name.as_str()).collect();
    let but = if behind.is_empty() { String::new() } else { format!(" but {}", behind.join(", ")) };
    match packages.first() {
        Some(package) => eprintln!("Every member{but} runs version {}.", package.version),
        None => eprintln!("Every member{but} runs the version that is installed on it."),
    }
    Ok(())
}

/// Asks every member what it has, and decides what it gets.
fn survey<'a>(
    paths: &'a Paths,
    home: &HomeStatus,
    packages: &'a [PackageFile],
    force: bool,
) -> Result<UpgradeSteps<'a>, CommandError> {
    if !home.quorum && !packages.is_empty() {
        return Err(CommandError::no_quorum("the home has no majority")
            .with_hint("`thermidor status` shows which members are missing"));
    }

    let mut responses = Vec::new();
    for line in home.radiators.iter().filter(|line| line.address.is_some()) {
        let member = UpgradedMember { paths, name: line.name.parse().map_err(refused)? };
        let response = with_retries(|| member.request(Inspect));
        responses.push((line, member, response));
    }

    let mut switches = responses.iter().filter_map(|(_, _, response)| response.as_ref().ok()?.progress());
    let waiting = switches.find(|progress| packages.is_empty() && !progress.phase.is_over());

    let mut steps = Vec::new();
    for (line, member, response) in responses {
        let action = match response {
            Ok(software) => match (plan::action(&software, packages, force), &waiting) {
                (UpgradeAction::UpToDate, Some(waiting)) => plan::beside_staged(&software, &waiting.release),
                (action, _) => action,
            },
            Err(e) => plan::without_answer(line, e.to_string()),
        };
        refuse_downgrade(&line.name, &action)?;
        steps.push((member, action));
    }
    Ok(steps)
}

/// Retries a request that can be repeated. A busy member may miss one, which must not end the upgrade halfway.
fn with_retries<T>(mut request: impl FnMut() -> Result<T, CommandError>) -> Result<T, CommandError> {
    for _ in 0..RETRIES {
        match request() {
            Err(e) if e.text == NO_ANSWER => std::thread::sleep(CHECK_INTERVAL),
            response => return response,
        }
    }
    request()
}

/// Returns the members without which the home switches. Leaving any out takes `--force`.
fn left_out(
    home: &HomeStatus,
    steps: &UpgradeSteps<'_>,
    force: bool,
) -> Result<BTreeSet<String>, CommandError> {
    let blocking = steps.iter().filter(|(_, action)| matches!(action, UpgradeAction::Block(_)));
    let names: BTreeSet<String> = blocking.map(|(member, _)| member.name.to_string()).collect();
    let can_force = plan::has_majority(&home.radiators, &names);
    if names.is_empty() || (force && can_force) {
        return Ok(names);
    }

    let hint = if can_force {
        "the list above says why. `--force` switches the other members; one that is left out takes no part in the home \
         until it has the new version"
    } else {
        "the list above says why. The other members have too few votes to switch alone"
    };
    let names = Vec::from_iter(names).join(", ");
    Err(CommandError::new(format!("the home is not upgraded, because of {names}; nothing was changed"))
        .with_hint(hint))
}

fn read_packages(files: &[PathBuf]) -> Result<Vec<PackageFile>, CommandError> {
    let read = |file: &PathBuf| {
        PackageFile::read(file).map_err(|e| {
            CommandError::new(format!("can't use {} as a package of Thermidor: {e:#}", file.display()))
                .with_hint("`make package` builds one, in target/package/")
        })
    };
    let packages = files.iter().map(read).collect::<Result<Vec<_>, _>>()?;

    if let Some([one, other]) = packages.windows(2).find(|pair| pair[0].version != pair[1].version) {
        let first = one.path.display();
        let second = other.path.display();
        return Err(CommandError::new(format!(
            "{first} has version {}, and {second} has {}",
            one.version, other.version
        ))
        .with_hint("give the packages of one version"));
    }
    Ok(packages)
}

fn refuse_downgrade(member: &str, action: &UpgradeAction<'_>) -> Result<(), CommandError> {
    let UpgradeAction::Stage { package, previous } = action else { return Ok(()) };
    if !dpkg::is_older(&package.version, previous).map_err(refused)? {
        return Ok(());
    }
    Err(CommandError::new(format!(
        "{member} runs version {previous}, which is newer than {}; nothing was changed",
        package.version
    ))
    .with_hint(format!(
        "an older version may not read what a newer one has stored: give the package of {previous} or later"
    )))
}

fn confirm(args: &UpgradeArgs) -> Result<(), CommandError> {
    eprintln!("All services stop while the home switches, usually for less than half a minute.");
    if !args.yes {
        ensure_confirmed("Upgrade?", None)?;
    }
    eprintln!("Once every member has the package, the home goes on without this command.");
    Ok(())
}

/// Shows the members' phases until all have a result. Daemons restart meanwhile, this machine's too.
fn follow(paths: &Paths, members: &[&UpgradedMember<'_>], timeout: Duration) -> Result<(), CommandError> {
    let mut known = BTreeMap::new();
    let mut last_change = Instant::now();
    loop {
        for member in members {
            let Some(progress) = member.request(Inspect).ok().as_ref().and_then(plan::progress) else {
                continue;
            };
            let name = member.name.as_str();
            let line = plan::describe(name, &progress);
            if known.insert(name, progress).is_none_or(|before| plan::describe(name, &before) != line) {
                eprintln!("  {line}");
                last_change = Instant::now();
            }
        }

        match plan::outcome(members.len(), &known) {
            Outcome::Done => return Ok(()),
            Outcome::Failed(reason) => return Err(failed(paths, reason)),
            Outcome::Building => last_change = Instant::now(),
            Outcome::Open if last_change.elapsed() > timeout + stretched_less(RESULT_TIMEOUT) => {
                return Err(CommandError::new("the upgrade makes no progress").with_hint(
                    "the members go on by themselves; `thermidor status` shows what they wait for",
                ));
            }
            Outcome::Open => {}
        }
        std::thread::sleep(stretched_less(CHECK_INTERVAL));
    }
}

fn failed(paths: &Paths, reason: String) -> CommandError {
    CommandError::new(reason).with_hint(format!(
        "the home runs its previous version. On that member, `journalctl -u 'thermidor*'` and {} show more. \
         `apt install --reinstall ./FILE.deb` tries again, on each member where it has failed",
        record::log(paths).display()
    ))
}

impl UpgradedMember<'_> {
    fn request<A: TypedRequest<Table = UpgradeStep>>(&self, step: A) -> Result<A::Response, CommandError> {
        client::call(self.paths, request::Upgrade { radiator: Some(self.name.clone()), step })
    }

    fn stage(
        &self,
        package: &PackageFile,
        timeout: Duration,
        left_out: &BTreeSet<String>,
    ) -> Result<(), CommandError> {
        let name = &self.name;
        let stopped = |reason: String| {
            failed(self.paths, format!("version {} failed on {name} ({reason})", package.version))
        };

        eprintln!("  sending the package to {name}");
        let mut offset = 0;
        while offset < package.bytes {
            let receive = || self.request(Receive { file: package.path.clone(), offset });
            let next = with_retries(receive).map_err(|e| stopped(e.to_string()))?;
            if next == offset {
                return Err(stopped(format!("{} was changed meanwhile", package.path.display())));
            }
            offset = next;
        }

        let hash = package.hash.clone();
        let left_out = left_out.clone();
        self.request(Install { hash, stop_timeout_s: timeout.as_secs(), left_out })
            .map_err(|e| stopped(e.to_string()))?;
        let software = self.wait_for_apt().ok_or_else(|| stopped("apt does not end".into()))?;
        match plan::failure(&software) {
            Some(reason) => Err(stopped(reason)),
            None => Ok(()),
        }
    }

    fn wait_for_apt(&self) -> Option<Software> {
        let began = Instant::now();
        while began.elapsed() < INSTALL_TIMEOUT {
            match self.request(Inspect) {
                Ok(software) if !software.is_installing() => return Some(software),
                _ => std::thread::sleep(stretched_less(CHECK_INTERVAL)),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_request_is_repeated_and_a_refused_one_is_not() {
        let after = |error: &str| {
            let mut responses = [Err(CommandError::new(error)), Ok(())].into_iter();
            with_retries(|| responses.next().unwrap())
        };
        assert_eq!(after(NO_ANSWER), Ok(()));
        assert!(after("its disk is full").is_err());
        assert!(with_retries::<()>(|| Err(CommandError::new(NO_ANSWER))).is_err());
    }
}
