//! What `thermidor upgrade` does with each member, and what their answers mean.

use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::states::RadiatorState;
use thermidor_api::status::RadiatorLine;
use thermidor_api::upgrade::{InstallationStage, NO_ANSWER, Phase, Progress, Release, Software};
use thermidor_machine::upgrade::dpkg::PackageFile;

#[derive(Debug, PartialEq, Eq)]
pub enum UpgradeAction<'a> {
    Stage {
        package: &'a PackageFile,
        previous: String,
    },
    /// The member has staged this version, or has tried it.
    Follow(Progress),
    /// apt has installed the version that the others have staged, and its switcher is about to say so.
    Staging,
    /// The others have staged a version that the member does not have.
    Lacking,
    UpToDate,
    /// The member is off, and the others upgrade it when it returns.
    Off,
    /// The member can't get the package, for this reason. The home switches without it only if it is forced to.
    Block(String),
}

/// How far the members that switch are, taken together.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Open,
    /// An image is being built, which has a time limit of its own.
    Building,
    Done,
    Failed(String),
}

/// Decides what to do with a member that does not report what it has.
pub fn without_answer<'a>(member: &RadiatorLine, reason: String) -> UpgradeAction<'a> {
    if reason != NO_ANSWER {
        return UpgradeAction::Block(reason);
    }
    if member.votes && member.state != RadiatorState::PoweredOff {
        return UpgradeAction::Block("it votes, and does not answer".into());
    }
    UpgradeAction::Off
}

/// Returns a member's last switch, unless apt is about to begin the next one.
pub fn progress(software: &Software) -> Option<Progress> {
    let progress = software.progress()?;
    if software.is_installing() { None } else { Some(progress) }
}

/// Returns the reason if the package that a member has just installed has failed there.
pub fn failure(software: &Software) -> Option<String> {
    match software.installation.as_ref().map(|installation| &installation.stage) {
        Some(InstallationStage::RolledBack { reason } | InstallationStage::Failed { reason, .. }) => {
            Some(reason.clone())
        }
        _ => software.progress()?.phase.failure().map(str::to_owned),
    }
}

/// Decides what to do with a member. All packages have the same version.
pub fn action<'a>(software: &Software, packages: &'a [PackageFile], force: bool) -> UpgradeAction<'a> {
    let switch = software.progress().filter(|it| it.phase != Phase::Done);
    let Some(version) = packages.first().map(|package| &package.version) else {
        return switch.map_or(UpgradeAction::UpToDate, UpgradeAction::Follow);
    };

    let pending = switch.clone().filter(|it| !it.phase.is_over());
    let Some(installed) = &software.package else {
        let advice = "its Thermidor does not come from the package: run the new program's `thermidor system install` there";
        return pending.map_or_else(|| UpgradeAction::Block(advice.into()), UpgradeAction::Follow);
    };

    // Staging records who is left out, so it is repeated if that may have changed.
    let may_differ = |it: &Progress| (force || !it.left_out.is_empty()) && !it.phase.is_under_way();
    let is_staged = |it: &Progress| it.release.package.as_ref() == Some(version) && !may_differ(it);
    if let Some(progress) = pending.clone().filter(is_staged) {
        return UpgradeAction::Follow(progress);
    }

    // 0.2.0 does not say what it runs, which is older than any program that has staged itself.
    let running = match &software.running {
        Some(running) => running.package.clone().unwrap_or_default(),
        None if switch.is_some() => "0.2.0".to_owned(),
        None => installed.version.clone(),
    };
    if running == *version && installed.version == *version && installed.complete && pending.is_none() {
        return UpgradeAction::UpToDate;
    }

    match packages.iter().find(|package| package.architecture == installed.architecture) {
        _ if installed.held => UpgradeAction::Block("`apt-mark hold` keeps its version".into()),
        None => UpgradeAction::Block(format!(
            "it needs the package for {}: give that file too",
            installed.architecture
        )),
        Some(package) => UpgradeAction::Stage { package, previous: running },
    }
}

/// Decides what a command without packages does with a member that has staged nothing, while others have staged
/// `release`.
pub fn beside_staged<'a>(software: &Software, release: &Release) -> UpgradeAction<'a> {
    let installed = software.package.as_ref().map(|package| &package.version);
    if software.running.as_ref().is_some_and(|running| running.matches(release)) {
        UpgradeAction::UpToDate
    } else if installed.is_some() && installed == release.package.as_ref() {
        UpgradeAction::Staging
    } else {
        UpgradeAction::Lacking
    }
}

/// Whether the members that are not left out have most of the votes.
pub fn has_majority(members: &[RadiatorLine], left_out: &BTreeSet<String>) -> bool {
    let voters = || members.iter().filter(|member| member.votes);
    2 * voters().filter(|voter| !left_out.contains(&voter.name)).count() > voters().count()
}

/// Sums up the switch of so many `members`. `known` has the last progress of each member that has reported one.
pub fn outcome(members: usize, known: &BTreeMap<&str, Progress>) -> Outcome {
    let any = |is_it: fn(&Phase) -> bool| known.values().any(|progress| is_it(&progress.phase));
    let failure = known.iter().find_map(|(name, progress)| match &progress.phase {
        Phase::Failed { reason } => Some(format!("version {} failed on {name} ({reason})", progress.release)),
        _ => None,
    });

    match failure {
        // A member that goes back ends only when the old version has a quorum again, which settles it for all.
        Some(reason) => Outcome::Failed(reason),
        None if any(|phase| *phase == Phase::Rehearsing) => Outcome::Building,
        None if known.len() < members || any(|phase| *phase != Phase::Done) => Outcome::Open,
        None => Outcome::Done,
    }
}

pub fn describe(member: &str, progress: &Progress) -> String {
    match &progress.obstacle {
        Some(obstacle) => format!("{member} waits, because {obstacle}"),
        None => format!("{member} {}", progress.phase),
    }
}

impl UpgradeAction<'_> {
    pub fn describe(&self) -> String {
        match self {
            Self::Stage { package, previous } => format!("{previous} -> {}", package.version),
            Self::Follow(progress) => format!("has {} already, and {}", progress.release, progress.phase),
            Self::Staging => "has the new package".into(),
            Self::Lacking => "lacks the new version".into(),
            Self::UpToDate => "up to date".into(),
            Self::Off => "off; the others upgrade it when it returns".into(),
            Self::Block(reason) => format!("left out: {reason}"),
        }
    }

    pub fn switches(&self) -> bool {
        matches!(self, Self::Stage { .. } | Self::Follow(_) | Self::Staging)
    }

    pub fn stays_behind(&self) -> bool {
        matches!(self, Self::Off | Self::Block(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::status::HomeStatus;
    use thermidor_api::upgrade::InstalledPackage;
    use thermidor_model::testing::serving_home;

    fn package(architecture: &str) -> PackageFile {
        let path = format!("/{architecture}.deb").into();
        let hash = String::new();
        PackageFile { path, version: "2".into(), architecture: architecture.into(), bytes: 1, hash }
    }

    fn release(version: &str) -> Release {
        Release { commit: "abc".into(), package: Some(version.into()) }
    }

    fn in_phase(version: &str, phase: Phase) -> Progress {
        Progress { release: release(version), phase, left_out: Default::default(), obstacle: None }
    }

    fn software(running: &str, switch: Option<Progress>) -> Software {
        let version = switch.as_ref().map_or(running.to_owned(), |it| it.release.to_string());
        let package = InstalledPackage { version, architecture: "amd64".into(), held: false, complete: true };
        Software { package: Some(package), running: Some(release(running)), installation: None, switch }
    }

    #[test]
    fn each_member_gets_the_package_of_its_architecture_or_a_reason() {
        let both = [package("arm64"), package("amd64")];
        let stage = UpgradeAction::Stage { package: &both[1], previous: "1".into() };
        assert_eq!(action(&software("1", None), &both, false), stage);
        let description = |software| action(&software, &both[..1], false).describe();
        assert_eq!(
            description(software("1", None)),
            "left out: it needs the package for amd64: give that file too"
        );
        assert_eq!(description(software("2", None)), "up to date");
        assert!(description(Software::default()).contains("`thermidor system install`"));
        let mut held = software("1", None);
        held.package.as_mut().unwrap().held = true;
        assert_eq!(description(held), "left out: `apt-mark hold` keeps its version");
    }

    #[test]
    fn a_staged_version_is_followed_and_a_failed_one_is_staged_again() {
        let packages = [package("amd64")];
        let description = |running, staged, phase, force| {
            action(&software(running, Some(in_phase(staged, phase))), &packages, force).describe()
        };
        assert_eq!(description("1", "2", Phase::Ready, false), "has 2 already, and is ready");
        assert_eq!(description("1", "2", Phase::Ready, true), "1 -> 2");
        assert_eq!(description("1", "2", Phase::Failed { reason: "x".into() }, false), "1 -> 2");
        assert_eq!(description("2", "2", Phase::Done, false), "up to date");
        assert_eq!(description("2", "3", Phase::Ready, false), "2 -> 2", "this withdraws the staged one");
    }

    #[test]
    fn a_version_that_was_staged_without_some_members_is_staged_again() {
        let forced = Progress { left_out: ["cave".into()].into(), ..in_phase("2", Phase::Ready) };
        assert_eq!(action(&software("1", Some(forced)), &[package("amd64")], false).describe(), "1 -> 2");
    }

    #[test]
    fn a_member_lacks_a_staged_version_only_without_its_package() {
        let installed = |version| Software { running: None, ..software(version, None) };
        assert_eq!(beside_staged(&installed("1"), &release("2")), UpgradeAction::Lacking);
        assert_eq!(beside_staged(&installed("2"), &release("2")), UpgradeAction::Staging);
        assert_eq!(beside_staged(&software("2", None), &release("2")), UpgradeAction::UpToDate);
    }

    #[test]
    fn the_only_voter_is_never_left_out() {
        let mut members = HomeStatus::of(&serving_home(2, 1), None).radiators;
        members[0].votes = true;
        members[1].votes = false;
        let without = |index: usize| has_majority(&members, &[members[index].name.clone()].into());
        assert!(!without(0) && without(1));
    }

    #[test]
    fn only_a_silent_voter_blocks_the_upgrade() {
        let mut line = HomeStatus::of(&serving_home(3, 1), None).radiators.remove(0);
        line.votes = false;
        assert_eq!(without_answer(&line, NO_ANSWER.into()), UpgradeAction::Off);
        line.votes = true;
        assert!(matches!(without_answer(&line, NO_ANSWER.into()), UpgradeAction::Block(_)));
    }

    #[test]
    fn the_command_ends_when_all_are_done_or_one_has_failed() {
        let with = |phase| {
            outcome(2, &[("salon", in_phase("2", Phase::Done)), ("cave", in_phase("2", phase))].into())
        };
        assert_eq!(with(Phase::Done), Outcome::Done);
        assert_eq!(with(Phase::Returning { reason: "x".into() }), Outcome::Open);
        assert_eq!(
            with(Phase::Failed { reason: "x".into() }),
            Outcome::Failed("version 2 failed on cave (x)".into())
        );
        assert_eq!(outcome(1, &BTreeMap::new()), Outcome::Open);
    }
}
