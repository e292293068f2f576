//! What `thermidor upgrade` does with each member, and in which order.

use thermidor_api::states::RadiatorState;
use thermidor_api::status::HomeStatus;
use thermidor_api::upgrade::{Installation, InstallationStage, NO_ANSWER, Software};
use thermidor_machine::upgrade::dpkg::PackageFile;
use thermidor_model::sentences::reasons::without_last_output;

#[derive(Debug, PartialEq, Eq)]
pub enum UpgradeAction<'a> {
    Install {
        package: &'a PackageFile,
        previous: String,
    },
    /// An earlier command has begun this.
    Wait(Installation),
    /// The program is installed, and the member is getting the new images of these services.
    AwaitImages(Vec<String>),
    /// The program is installed, and these still run the previous one.
    Restart(Vec<String>),
    UpToDate,
    /// It can't be upgraded from here, for this reason.
    Skip(String),
    /// Upgrading other members now could stop the home, for this reason.
    Block(String),
}

/// The members, those without services first: a version that does not work shows that where it does the least harm.
/// A sole voter comes last, because no service runs anywhere without its daemon.
pub fn order(home: &HomeStatus) -> Vec<&str> {
    let mut names: Vec<&str> =
        home.radiators.iter().filter(|r| r.address.is_some()).map(|r| r.name.as_str()).collect();
    let voters: Vec<&str> = home.radiators.iter().filter(|r| r.votes).map(|r| r.name.as_str()).collect();
    names.sort_by_key(|name| {
        let services = home.services.iter().filter(|service| service.active.as_deref() == Some(name));
        (voters == [*name], services.count(), home.leader.as_deref() == Some(name))
    });
    names
}

/// What to do with a member that does not say what it has. A voter may be trying a version that does not start.
pub fn without_answer<'a>(home: &HomeStatus, member: &str, why: String) -> UpgradeAction<'a> {
    let is_needed =
        home.radiators.iter().any(|r| r.name == member && r.votes && r.state != RadiatorState::PoweredOff);
    match is_needed && why == NO_ANSWER {
        true => UpgradeAction::Block("it votes, and does not answer".into()),
        false => UpgradeAction::Skip(why),
    }
}

/// Why the last installation failed, if the previous version is not back. Where it is back and was not healthy either,
/// the cause may have been something else.
fn failure_without_rollback<'a>(software: &'a Software, packages: &[PackageFile]) -> Option<&'a str> {
    let Installation { version, previous, stage } = software.installation.as_ref()?;
    let InstallationStage::Failed { why, .. } = stage else { return None };
    let is_back = software
        .package
        .as_ref()
        .is_some_and(|p| p.complete && p.version == *previous && p.version != *version);
    (!is_back && packages.iter().any(|new| new.version == *version)).then_some(why.as_str())
}

/// What to do with a member. All packages have the same version.
pub fn action(software: Software, packages: &[PackageFile], force: bool) -> UpgradeAction<'_> {
    if let Some(running) = software.installation.as_ref().filter(|last| !last.is_over()) {
        return UpgradeAction::Wait(running.clone());
    }
    let has_failed = match failure_without_rollback(&software, packages) {
        Some(why) if !force => return UpgradeAction::Block(format!("this version has failed there ({why})")),
        failure => failure.is_some(),
    };
    let is_wanted = |new: &PackageFile| {
        has_failed || software.package.as_ref().is_none_or(|p| !p.complete || p.version != new.version)
    };
    if !packages.iter().any(is_wanted) {
        return after_installation(&software);
    }
    let Some(installed) = software.package else {
        return UpgradeAction::Skip(
            "its Thermidor does not come from the package: run the new program's `thermidor system install` there".into(),
        );
    };
    match packages.iter().find(|package| package.architecture == installed.architecture) {
        _ if installed.held => UpgradeAction::Skip("`apt-mark hold` keeps its version".into()),
        None => UpgradeAction::Skip(format!(
            "it needs the package for {}: give that file too",
            installed.architecture
        )),
        Some(package) => UpgradeAction::Install { package, previous: installed.version },
    }
}

/// What is left to do on a member that has the wanted program.
fn after_installation<'a>(software: &Software) -> UpgradeAction<'a> {
    let awaited: Vec<String> = software.preparing().map(|(service, _)| service.clone()).collect();
    if !awaited.is_empty() {
        return UpgradeAction::AwaitImages(awaited);
    }
    if !software.outdated.is_empty() {
        return UpgradeAction::Restart(software.outdated.clone());
    }
    match software.failed().next() {
        Some((service, why)) => UpgradeAction::Skip(format!(
            "{service} stays as it is, because its replacement is not ready: {}",
            without_last_output(why)
        )),
        None => UpgradeAction::UpToDate,
    }
}

impl UpgradeAction<'_> {
    pub fn describe(&self) -> String {
        match self {
            Self::Install { package, previous } => format!("{previous} -> {}", package.version),
            Self::Wait(running) => format!("is installing {} already", running.version),
            Self::AwaitImages(services) => format!("wait for the new image of {}", services.join(", ")),
            Self::Restart(outdated) => format!("restart {}", outdated.join(", ")),
            Self::UpToDate => "up to date".into(),
            Self::Skip(why) | Self::Block(why) => format!("left out: {why}"),
        }
    }

    pub fn is_work(&self) -> bool {
        !matches!(self, Self::UpToDate | Self::Skip(_) | Self::Block(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::upgrade::InstalledPackage;
    use thermidor_model::telemetry::Readiness;
    use thermidor_model::testing::serving_home;

    fn package(architecture: &str) -> PackageFile {
        let (path, hash) = (format!("/{architecture}.deb").into(), String::new());
        PackageFile { path, version: "2".into(), architecture: architecture.into(), bytes: 1, hash }
    }

    fn software(version: &str, architecture: &str) -> Software {
        let package = InstalledPackage {
            version: version.into(),
            architecture: architecture.into(),
            held: false,
            complete: true,
        };
        Software { package: Some(package), ..Software::default() }
    }

    #[test]
    fn the_radiator_with_the_services_comes_last_and_the_leader_before_it() {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        home.leader = Some("bureau".into());
        assert_eq!(order(&home), ["cave", "bureau", "salon"]);
    }

    #[test]
    fn a_sole_voter_comes_last_although_the_services_run_elsewhere() {
        let mut home = HomeStatus::of(&serving_home(2, 1), None);
        home.radiators.iter_mut().for_each(|radiator| radiator.votes = radiator.name == "bureau");
        home.leader = Some("bureau".into());
        assert_eq!(order(&home), ["salon", "bureau"]);
    }

    #[test]
    fn each_member_gets_the_package_of_its_architecture_or_a_reason() {
        let both = [package("amd64"), package("arm64")];
        let install = UpgradeAction::Install { package: &both[1], previous: "1".into() };
        assert_eq!(action(software("1", "arm64"), &both, false), install);
        let words = |software| action(software, &both[..1], false).describe();
        assert_eq!(
            words(software("1", "arm64")),
            "left out: it needs the package for arm64: give that file too"
        );
        assert_eq!(words(software("2", "arm64")), "up to date");
        assert!(words(Software::default()).contains("`thermidor system install`"));
        let mut held = software("1", "amd64");
        held.package.as_mut().unwrap().held = true;
        assert_eq!(words(held), "left out: `apt-mark hold` keeps its version");
    }

    #[test]
    fn an_interrupted_upgrade_goes_on_where_it_was() {
        let packages = [package("amd64")];
        let mut running =
            Installation { version: "2".into(), previous: "1".into(), stage: InstallationStage::Installing };
        let on_trial = Software { installation: Some(running.clone()), ..software("2", "amd64") };
        assert_eq!(action(on_trial, &packages, false), UpgradeAction::Wait(running.clone()));
        running.stage = InstallationStage::RolledBack { why: "x".into() };
        let failed_before = Software { installation: Some(running), ..software("1", "amd64") };
        assert_eq!(action(failed_before, &packages, false).describe(), "1 -> 2");
    }

    #[test]
    fn a_silent_voter_and_a_version_that_failed_for_good_stop_the_upgrade() {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        home.radiators[0].votes = true;
        assert!(matches!(without_answer(&home, "salon", NO_ANSWER.into()), UpgradeAction::Block(_)));
        assert!(matches!(without_answer(&home, "salon", "too old".into()), UpgradeAction::Skip(_)));
        assert!(matches!(without_answer(&home, "cave", NO_ANSWER.into()), UpgradeAction::Skip(_)));
        let stage = InstallationStage::Failed { why: "x".into(), rollback: "y".into() };
        let installation = Some(Installation { version: "2".into(), previous: "1".into(), stage });
        let failed = Software { installation, ..software("2", "amd64") };
        assert!(matches!(action(failed.clone(), &[package("amd64")], false), UpgradeAction::Block(_)));
        let fixed = [PackageFile { version: "3".into(), ..package("amd64") }];
        assert_eq!(action(failed, &fixed, false).describe(), "2 -> 3");
    }

    #[test]
    fn without_a_package_only_outdated_processes_restart() {
        let outdated = Software { outdated: vec!["the guard".into(), "mail".into()], ..Software::default() };
        assert_eq!(action(outdated, &[], false).describe(), "restart the guard, mail");
        assert_eq!(action(software("1", "amd64"), &[], false), UpgradeAction::UpToDate);
    }

    #[test]
    fn a_member_that_lacks_a_new_image_is_not_up_to_date() {
        let words = |ready: Readiness, outdated: &[&str]| {
            let (unready, outdated) =
                ([("mail".into(), ready)].into(), outdated.iter().map(|o| o.to_string()));
            action(Software { unready, outdated: outdated.collect(), ..Software::default() }, &[], false)
                .describe()
        };
        let failed = || Readiness::Failed("no mirror".into());
        assert_eq!(
            words(Readiness::Preparing(String::new()), &["the guard"]),
            "wait for the new image of mail"
        );
        assert_eq!(words(failed(), &["the guard"]), "restart the guard");
        assert_eq!(
            words(failed(), &[]),
            "left out: mail stays as it is, because its replacement is not ready: no mirror"
        );
    }

    #[test]
    fn a_failed_version_is_tried_again_once_the_previous_one_is_back_or_by_force() {
        let packages = [package("amd64")];
        let words = |previous: &str, installed: &str, complete: bool, force: bool| {
            let stage = InstallationStage::Failed { why: "x".into(), rollback: "x".into() };
            let installation = Some(Installation { version: "2".into(), previous: previous.into(), stage });
            let mut failed = Software { installation, ..software(installed, "amd64") };
            failed.package.as_mut().unwrap().complete = complete;
            action(failed, &packages, force).describe()
        };
        let blocked = "left out: this version has failed there (x)";
        assert_eq!(words("1", "1", true, false), "1 -> 2");
        assert_eq!(words("1", "1", false, false), blocked);
        assert_eq!(words("1", "1", false, true), "1 -> 2");
        assert_eq!(words("1", "2", true, true), "2 -> 2");
        assert_eq!(words("2", "2", true, false), blocked, "the forced attempt has failed too");
    }

    #[test]
    fn a_version_that_is_only_unpacked_is_installed_again() {
        let mut unpacked = software("2", "amd64");
        unpacked.package.as_mut().unwrap().complete = false;
        assert_eq!(action(unpacked, &[package("amd64")], false).describe(), "2 -> 2");
    }
}
