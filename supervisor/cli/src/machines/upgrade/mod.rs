//! `thermidor upgrade`: gives a new version to every member, one after another, and stops at the first on which it
//! fails.

mod plan;

use self::plan::UpgradeAction;
use crate::arguments::{duration_s, refused};
use crate::console::output::ensure_confirmed;
use clap::Args;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;
use thermidor_api::status::HomeStatus;
use thermidor_api::upgrade::{
    Inspect, Install, InstallationStage, NO_ANSWER, Receive, RestartOutdated, Software, UpgradeStep,
};
use thermidor_api::{Ask, CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_machine::upgrade::dpkg::PackageFile;
use thermidor_machine::upgrade::health::MemberHealth;
use thermidor_machine::upgrade::{dpkg, installer, record};
use thermidor_model::RadiatorName;

const CHECK_EVERY: Duration = Duration::from_millis(500);

const RETRIES: u32 = 3;

/// How long a member may be silent, beyond its trials of the new and the previous version: apt may take that long.
const SILENT_MAX: Duration = Duration::from_secs(20 * 60);

#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// Debian package of the new version; one for each architecture in the home. Without one, processes that still run
    /// the previous version after `apt upgrade` are restarted.
    #[arg(value_name = "FILE.deb")]
    packages: Vec<PathBuf>,
    /// How long a member may take to become healthy before its previous version is put back.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    timeout: String,
    /// Go on although a voter does not answer, or this version has failed on a member.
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
    patience: Duration,
}

pub fn main(paths: &Paths, args: &UpgradeArgs) -> Result<(), CommandError> {
    let patience = Duration::from_secs(duration_s(&args.timeout)?);
    let packages = read_packages(&args.packages)?;
    let (home, mut steps) = survey(paths, &packages, patience, args.force)?;
    steps.iter().for_each(|(member, action)| println!("{}: {}", member.name, action.describe()));
    refuse_if_blocked(&steps, args.force)?;
    if args.dry_run {
        return ensure_none_left_out(&steps);
    }
    if steps.iter().any(|(_, action)| action.is_work()) {
        confirm(args, &home)?;
    }
    // One member at a time, also beside an earlier or a second command: so all are asked again after each.
    loop {
        let running = steps.iter().find(|(_, action)| matches!(action, UpgradeAction::Wait(_)));
        match running.or_else(|| steps.iter().find(|(_, action)| action.is_work())) {
            None => break,
            Some((member, UpgradeAction::Install { package, .. })) => member.install(package)?,
            Some((member, UpgradeAction::Wait(_))) => member.wait_for_installer()?,
            Some((member, UpgradeAction::AwaitImages(_))) => member.wait_for_images()?,
            Some((member, _)) => member.restart_outdated()?,
        }
        let (_, next) = survey(paths, &packages, patience, args.force)?;
        print_newly_left_out(&steps, &next);
        steps = next;
        refuse_if_blocked(&steps, args.force)?;
    }
    ensure_none_left_out(&steps)?;
    match packages.first() {
        Some(package) => eprintln!("Every member runs version {}.", package.version),
        None => eprintln!("Every member runs the version that is installed on it."),
    }
    Ok(())
}

type UpgradeSteps<'a> = Vec<(UpgradedMember<'a>, UpgradeAction<'a>)>;

/// Asks every member what it has, and decides what it gets.
fn survey<'a>(
    paths: &'a Paths,
    packages: &'a [PackageFile],
    patience: Duration,
    force: bool,
) -> Result<(HomeStatus, UpgradeSteps<'a>), CommandError> {
    let home: HomeStatus = client::ask(paths, request::Status)?;
    if !home.quorum {
        return Err(CommandError::no_quorum("the home has no quorum")
            .with_hint("`thermidor status` shows which members are missing; apt upgrades a single machine"));
    }
    let mut steps = Vec::new();
    for name in plan::order(&home) {
        let member = UpgradedMember { paths, name: name.parse().map_err(refused)?, patience };
        let action = match with_retries(|| member.ask(Inspect)) {
            Ok(software) => plan::action(software, packages, force),
            Err(e) => plan::without_answer(&home, name, e.text),
        };
        refuse_downgrade(name, &action)?;
        steps.push((member, action));
    }
    Ok((home, steps))
}

/// For a request that can be repeated. A busy member may miss one, which must not end the upgrade halfway.
fn with_retries<T>(mut ask: impl FnMut() -> Result<T, CommandError>) -> Result<T, CommandError> {
    for _ in 0..RETRIES {
        match ask() {
            Err(e) if e.text == NO_ANSWER => std::thread::sleep(CHECK_EVERY),
            answer => return answer,
        }
    }
    ask()
}

/// A build may fail only after the first list was printed.
fn print_newly_left_out(before: &UpgradeSteps<'_>, now: &UpgradeSteps<'_>) {
    let is_left_out = |action: &UpgradeAction<'_>| matches!(action, UpgradeAction::Skip(_));
    for (member, action) in now.iter().filter(|(_, action)| is_left_out(action)) {
        if !before.iter().any(|(same, action)| same.name == member.name && is_left_out(action)) {
            println!("{}: {}", member.name, action.describe());
        }
    }
}

fn ensure_none_left_out(steps: &UpgradeSteps<'_>) -> Result<(), CommandError> {
    let skipped =
        steps.iter().filter(|(_, action)| matches!(action, UpgradeAction::Skip(_) | UpgradeAction::Block(_)));
    let skipped: Vec<&str> = skipped.map(|(member, _)| member.name.as_str()).collect();
    if !skipped.is_empty() {
        return Err(CommandError::new(format!("not upgraded: {}", skipped.join(", ")))
            .with_hint("the list above says why; run this command again when that is fixed"));
    }
    Ok(())
}

fn refuse_if_blocked(steps: &UpgradeSteps<'_>, force: bool) -> Result<(), CommandError> {
    match steps.iter().find(|(_, action)| matches!(action, UpgradeAction::Block(_))) {
        Some((member, UpgradeAction::Block(why))) if !force => {
            let name = &member.name;
            Err(CommandError::new(format!("no further member is upgraded, because of {name}: {why}")).with_hint(format!(
                "if {name} is trying a new version, wait until it has put the previous one back. `--force` goes on \
                 anyway; a version that fails then stops the home for some minutes"
            )))
        }
        _ => Ok(()),
    }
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
        let (first, second) = (one.path.display(), other.path.display());
        return Err(CommandError::new(format!(
            "{first} has version {}, and {second} has {}",
            one.version, other.version
        ))
        .with_hint("give the packages of one version"));
    }
    Ok(packages)
}

fn refuse_downgrade(member: &str, action: &UpgradeAction<'_>) -> Result<(), CommandError> {
    let UpgradeAction::Install { package, previous } = action else { return Ok(()) };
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

fn confirm(args: &UpgradeArgs, home: &HomeStatus) -> Result<(), CommandError> {
    let voters = home.radiators.iter().filter(|member| member.votes);
    let spare = voters.clone().filter(|member| member.state != RadiatorState::Silent).count()
        > voters.count() / 2 + 1;
    eprintln!(
        "Each service restarts once, and once more if it gets a new image: open sessions end, and new connections \
         wait meanwhile."
    );
    if !spare {
        eprintln!(
            "warning: the home has no vote to spare, so services may also pause while a voter's daemon restarts"
        );
    }
    // Like `apply`, it asks only in a terminal.
    if !args.yes && std::io::stdin().is_terminal() {
        ensure_confirmed("Upgrade?", None)?;
    }
    eprintln!(
        "After Ctrl-C the current member finishes by itself, and the same command goes on with the others."
    );
    Ok(())
}

impl UpgradedMember<'_> {
    fn ask<A: Ask<Table = UpgradeStep>>(&self, step: A) -> Result<A::Answer, CommandError> {
        client::ask(self.paths, request::Upgrade { radiator: Some(self.name.clone()), step })
    }

    fn stopped(&self, why: String) -> CommandError {
        let (name, log) = (&self.name, record::log(self.paths));
        CommandError::new(why).with_hint(format!(
            "the upgrade has stopped, and the members after {name} are unchanged. On {name}, \
             `journalctl -u 'thermidor*'` and {} show more",
            log.display()
        ))
    }

    fn install(&self, package: &PackageFile) -> Result<(), CommandError> {
        let name = &self.name;
        let failed = |e: CommandError| self.stopped(format!("can't upgrade {name}: {e}"));
        eprintln!("  sending the package to {name}");
        let mut offset = 0;
        while offset < package.bytes {
            let next =
                with_retries(|| self.ask(Receive { file: package.path.clone(), offset })).map_err(failed)?;
            if next == offset {
                return Err(failed(CommandError::new(format!(
                    "{} was changed meanwhile",
                    package.path.display()
                ))));
            }
            offset = next;
        }
        let install = Install { hash: package.hash.clone(), patience_s: self.patience.as_secs() };
        self.ask(install).map_err(failed)?;
        self.wait_for_installer()
    }

    /// Daemons restart meanwhile, this machine's too, so errors count only when they last.
    fn wait_for_installer(&self) -> Result<(), CommandError> {
        let (name, mut heard, mut shown) = (self.name.as_str(), Instant::now(), String::new());
        loop {
            let asked = Instant::now();
            let software = self.ask(Inspect);
            let awaited = software.iter().flat_map(Software::preparing).next();
            let awaited = awaited.map(|(service, what)| format!(" ({service}: {what})")).unwrap_or_default();
            match software.map(|software| software.installation) {
                Ok(None) => return Err(self.stopped(format!("{name} knows of no installation"))),
                Ok(Some(installation)) if installation.stage == InstallationStage::Done => {
                    eprintln!("✓ {}", installation.describe(name));
                    return Ok(());
                }
                Ok(Some(installation)) if installation.is_over() => {
                    return Err(self.stopped(installation.describe(name)));
                }
                Ok(Some(installation)) => {
                    heard = Instant::now();
                    let words = format!("{}{awaited}", installation.describe(name));
                    if words != shown {
                        eprintln!("  {words}");
                        shown = words;
                    }
                }
                Err(e) if heard.elapsed() > self.patience * 2 + SILENT_MAX => {
                    return Err(self.stopped(format!("{name} has not come back from its upgrade: {e}")));
                }
                Err(_) => {}
            }
            std::thread::sleep(installer::pause_after(asked));
        }
    }

    /// Returns once the member has each image, or has failed to get it.
    fn wait_for_images(&self) -> Result<(), CommandError> {
        let (name, began) = (self.name.as_str(), Instant::now());
        loop {
            let asked = Instant::now();
            let problem = match self.ask(Inspect) {
                Ok(software) => match software.preparing().next() {
                    Some((service, what)) => format!("{service} stays as it is for now: {what}"),
                    None => return Ok(()),
                },
                Err(e) => e.text,
            };
            if began.elapsed() > self.patience {
                return Err(CommandError::new(format!("{name} is not ready yet; {problem}")).with_hint(
                    format!(
                        "{name} goes on by itself: run this command again later, or with a longer `--timeout`"
                    ),
                ));
            }
            std::thread::sleep(installer::pause_after(asked));
        }
    }

    fn restart_outdated(&self) -> Result<(), CommandError> {
        let (name, began) = (self.name.as_str(), Instant::now());
        let before = MemberHealth::of(&self.ask(Inspect)?, &client::ask(self.paths, request::Status)?, name);
        let next = || -> Result<Option<String>, CommandError> {
            let software: Software = self.ask(Inspect)?;
            if let Some(problem) =
                before.regression(&software, &client::ask(self.paths, request::Status)?, name)
            {
                return Ok(Some(problem));
            }
            let Some(first) = software.outdated.first() else { return Ok(None) };
            self.ask(RestartOutdated)?;
            Ok(Some(format!("{first} does not restart")))
        };
        while let Some(problem) = next().unwrap_or_else(|e| Some(e.text)) {
            if began.elapsed() > self.patience {
                return Err(self.stopped(format!("{name} is not healthy with its new version: {problem}")));
            }
            std::thread::sleep(CHECK_EVERY);
        }
        let unready: Vec<String> = self.ask(Inspect)?.unready.into_keys().collect();
        match unready.is_empty() {
            true => eprintln!("✓ {name} runs the version that is installed on it"),
            false => eprintln!(
                "  {name} runs the version that is installed on it, except for {}",
                unready.join(", ")
            ),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_request_is_repeated_and_a_refused_one_is_not() {
        let after = |error: &str| {
            let mut answers = [Err(CommandError::new(error)), Ok(())].into_iter();
            with_retries(|| answers.next().unwrap())
        };
        assert_eq!(after(NO_ANSWER), Ok(()));
        assert!(after("its disk is full").is_err());
        assert!(with_retries::<()>(|| Err(CommandError::new(NO_ANSWER))).is_err());
    }
}
