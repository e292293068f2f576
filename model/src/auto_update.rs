//! Security updates of the images of mail and the web server: when an image was last rebuilt, which new image waits to
//! be used, and which packages have failed.

use crate::command::{Command, Refusal};
use crate::event::{NamedPackages, SecurityUpdateEvent};
use crate::mail::MailChange;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::MailRefusal;
use crate::state::State;
use crate::update::{Update, UpdateEnd, VersionChange, WHOLE_SERVICE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DAY_MS: u64 = 24 * 3_600_000;

/// The image is built again at most this often.
pub const REBUILD_INTERVAL_MS: u64 = 7 * DAY_MS;

/// The bounds of the time for which a new image must stay healthy.
const WAIT_MIN_S: u64 = 60;
const WAIT_MAX_S: u64 = 600;

/// The most packages that an event names.
const NAMED_PACKAGES_MAX: usize = 8;

/// Versions by package.
pub type Packages = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoUpdateRecord {
    /// When a radiator last began to build.
    pub begun_ms: Option<UnixMs>,
    /// Whether that radiator has yet to report the result of its build.
    pub is_building: bool,
    pub prepared: Option<PreparedImage>,
    /// The packages that differed in the last image that was rolled back.
    pub failed: Packages,
}

/// An image with newer packages that waits for a quiet moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedImage {
    pub change: VersionChange,
    /// The packages whose versions differ from those of the running image.
    pub packages: Packages,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AutoUpdateChange {
    /// Claims the next build. The home accepts this from only one radiator, which then builds.
    Begin,
    /// The build has succeeded. The image is prepared unless no package differs, or the same packages have failed.
    Built(PreparedImage),
    NotBuilt {
        radiator: String,
        error: String,
    },
    /// The prepared image has been tried, or no longer fits the image that runs.
    Close,
}

impl State {
    /// Returns the services that get security updates automatically, each with the number of seconds for which its new
    /// image must stay healthy.
    pub fn auto_updated_services(&self) -> BTreeMap<ServiceName, u64> {
        let mail = self.mail_services().filter(|(_, settings)| !settings.features.auto_update_off);
        let two_probes = |interval_s: u64| (2 * interval_s).clamp(WAIT_MIN_S, WAIT_MAX_S);
        let mail = mail.map(|(name, settings)| (name.clone(), two_probes(settings.probe_interval_s)));

        let web = self.spec().and_then(|spec| spec.web_server());
        let web = web.filter(|(.., web)| !web.auto_update_off);
        mail.chain(web.map(|(name, ..)| (name.clone(), WAIT_MIN_S))).collect()
    }

    pub fn auto_update_record(&self, service: &ServiceName) -> AutoUpdateRecord {
        if self.is_web_server(service) {
            self.web_auto_update.clone()
        } else {
            self.mail.get(service).map(|records| records.auto_update.clone()).unwrap_or_default()
        }
    }

    /// The command that changes [`Self::auto_update_record`].
    pub fn auto_update_command(&self, service: &ServiceName, change: AutoUpdateChange) -> Command {
        if self.is_web_server(service) {
            Command::WebAutoUpdate { service: service.clone(), change }
        } else {
            Command::Mail { service: service.clone(), change: Box::new(MailChange::AutoUpdate(change)) }
        }
    }

    /// Whether a failed update rolls back only the image. Every build of mail or of the web server reads the data of
    /// the other builds, and accepted mail or a new certificate must not be lost.
    pub fn keeps_data_in_update(&self, service: &ServiceName) -> bool {
        self.mail_settings(service).is_some() || self.is_web_server(service)
    }

    pub(crate) fn is_web_server(&self, service: &ServiceName) -> bool {
        self.spec().and_then(|spec| spec.web_server()).is_some_and(|(name, ..)| name == service)
    }
}

impl AutoUpdateRecord {
    pub fn is_due(&self, now_ms: UnixMs) -> bool {
        // A build that a power cut has ended does not count for the week.
        let delay_ms = if self.is_building { DAY_MS } else { REBUILD_INTERVAL_MS };
        self.prepared.is_none() && self.begun_ms.is_none_or(|begun| now_ms.abs_diff(begun) >= delay_ms)
    }

    /// Applies a change, and returns the event that it causes. `state` is the home's state before the change.
    pub(crate) fn change(
        &mut self,
        state: &State,
        at: UnixMs,
        service: &ServiceName,
        change: &AutoUpdateChange,
    ) -> Result<Option<SecurityUpdateEvent>, Refusal> {
        let is_expected = match change {
            AutoUpdateChange::Begin => state.auto_updated_services().contains_key(service) && self.is_due(at),
            AutoUpdateChange::Built(_) | AutoUpdateChange::NotBuilt { .. } => self.is_building,
            AutoUpdateChange::Close => self.prepared.is_some(),
        };
        if !is_expected {
            return Err(MailRefusal::Outdated.into());
        }

        self.is_building = *change == AutoUpdateChange::Begin;

        Ok(match change {
            AutoUpdateChange::Begin => {
                self.begun_ms = Some(at);
                None
            }
            AutoUpdateChange::Built(built) => Some(self.offer(built)),
            AutoUpdateChange::NotBuilt { radiator, error } => {
                Some(SecurityUpdateEvent::NotBuilt { radiator: radiator.clone(), error: error.clone() })
            }
            AutoUpdateChange::Close => self.close(state.updates.get(service)),
        })
    }

    fn offer(&mut self, built: &PreparedImage) -> SecurityUpdateEvent {
        let named = NamedPackages {
            first: built.packages.keys().take(NAMED_PACKAGES_MAX).cloned().collect(),
            has_more: built.packages.len() > NAMED_PACKAGES_MAX,
        };

        if built.packages.is_empty() {
            SecurityUpdateEvent::UpToDate
        } else if built.packages == self.failed {
            SecurityUpdateEvent::AwaitsNewer(named)
        } else {
            self.prepared = Some(built.clone());
            SecurityUpdateEvent::Prepared(named)
        }
    }

    /// Returns an event if the prepared image was not even tried. An update that has failed has an event of its own.
    fn close(&mut self, last: Option<&Update>) -> Option<SecurityUpdateEvent> {
        let prepared = self.prepared.take()?;
        let update = last.filter(|update| prepared.is_installed_by(update))?;
        match update.stage.end()? {
            UpdateEnd::Unchanged => {
                return Some(SecurityUpdateEvent::NotTried { causes: update.causes.clone() });
            }
            UpdateEnd::WentBack => self.failed = prepared.packages,
            UpdateEnd::Good | UpdateEnd::StaysNew => self.failed.clear(),
        }
        None
    }
}

impl PreparedImage {
    /// Whether this is the image that `update` installs.
    pub fn is_installed_by(&self, update: &Update) -> bool {
        update.options.changes.get(WHOLE_SERVICE) == Some(&self.change)
    }
}

/// The packages that dpkg's file `status` lists as installed.
pub fn installed_packages(status: &str) -> Packages {
    let package = |entry: &str| {
        let field = |name: &str| entry.lines().find_map(|line| line.strip_prefix(name));
        if !field("Status: ")?.ends_with(" installed") {
            return None;
        }

        // Debian adds `+b1` where it has only compiled a package again, for one architecture.
        let version = field("Version: ")?;
        let source_version = match version.rsplit_once("+b") {
            Some((source, count)) if count.parse::<u32>().is_ok() => source,
            _ => version,
        };
        Some((field("Package: ")?.to_string(), source_version.to_string()))
    };
    status.split("\n\n").filter_map(package).collect()
}

/// Returns the packages of `built` that have another version in `running`. A package that only one of the images has
/// is ignored, because it may belong to that image's architecture.
pub fn changed_packages(running: &Packages, mut built: Packages) -> Packages {
    built.retain(|name, version| running.get(name).is_some_and(|running_version| running_version != version));
    built
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Outcome, Proposal};
    use crate::event::{Fact, MailEvent, MailEventKind, Weight};
    use crate::spec::{RecipeSpec, WebSpec};
    use crate::testing::{box_volume, last_fact, mail, mail_on, serving_home};
    use crate::update::{FIRST_BUILD, StageResult, UpdateOptions, UpdateOrder, UpdateStage};

    const IMAGE: &str = "thermidor/mail:1";

    fn home() -> State {
        let mut state = serving_home(3, 1);
        let recipe = mail_on(box_volume()).recipe;
        state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().recipe = recipe;
        state
    }

    fn is_accepted(state: &mut State, day: u64, command: Command) -> bool {
        state.apply(&Proposal { at_ms: day * DAY_MS, command }) == Outcome::Done
    }

    fn step(state: &mut State, day: u64, change: AutoUpdateChange) -> bool {
        let command = state.auto_update_command(&mail(), change);
        is_accepted(state, day, command)
    }

    /// Builds an image in which these packages differ; returns it if it is to be tried.
    fn build(state: &mut State, day: u64, packages: &[(&str, &str)]) -> Option<PreparedImage> {
        let image = if state.is_web_server(&mail()) { "thermidor/web:1" } else { IMAGE };
        let old = state.agreed_version(&mail(), WHOLE_SERVICE, image).map(str::to_owned);
        let change = VersionChange { image: image.into(), old, new: day.to_string() };
        let packages =
            packages.iter().map(|(name, version)| (name.to_string(), version.to_string())).collect();

        assert!(step(state, day, AutoUpdateChange::Begin));
        assert!(step(state, day, AutoUpdateChange::Built(PreparedImage { change, packages })));
        state.auto_update_record(&mail()).prepared
    }

    /// Runs the update to an image, with these results of its stages, and closes it.
    fn try_image(state: &mut State, day: u64, prepared: PreparedImage, results: &[StageResult]) {
        let changes = [(WHOLE_SERVICE.to_owned(), prepared.change)].into();
        let begin = UpdateOrder::Begin { options: UpdateOptions { changes, wait_s: 60, timeout_s: 600 } };
        assert!(is_accepted(state, day, Command::Update { service: mail(), order: begin }));

        for result in results {
            let Update { number, stage, .. } = state.updates[&mail()];
            let order = UpdateOrder::Report { number, epoch: 1, stage, result: result.clone() };
            assert!(is_accepted(state, day, Command::Update { service: mail(), order }));
        }
        assert!(step(state, day, AutoUpdateChange::Close));
    }

    fn fact(event: SecurityUpdateEvent) -> Fact {
        MailEvent::new(&mail(), MailEventKind::SecurityUpdate(event)).into()
    }

    #[test]
    fn one_radiator_builds_once_a_week_and_nothing_restarts_for_the_same_packages() {
        let mut state = home();
        assert_eq!(build(&mut state, 10, &[]), None);
        assert!(!step(&mut state, 16, AutoUpdateChange::Begin));

        assert!(step(&mut state, 17, AutoUpdateChange::Begin));
        assert!(!step(&mut state, 17, AutoUpdateChange::Begin), "another radiator builds");
        assert!(step(&mut state, 18, AutoUpdateChange::Begin), "that one has lost its power");

        let failure = AutoUpdateChange::NotBuilt { radiator: "cave".into(), error: "no route".into() };
        assert!(step(&mut state, 18, failure));
        let expected =
            fact(SecurityUpdateEvent::NotBuilt { radiator: "cave".into(), error: "no route".into() });
        assert_eq!((last_fact(&state), expected.weight()), (&expected, Weight::Mail));
        assert!(!step(&mut state, 19, AutoUpdateChange::Begin));
    }

    #[test]
    fn only_the_image_goes_back_and_the_same_packages_are_not_tried_again() {
        for verdict in [StageResult::Failed("no greeting".into()), StageResult::Unjudged("no engine".into())]
        {
            let mut state = home();
            let prepared = build(&mut state, 10, &[("postfix", "2")]).unwrap();

            let before = state.clone();
            let done = StageResult::Done;
            try_image(&mut state, 11, prepared, &[done.clone(), done.clone(), verdict, done]);
            assert_eq!(state.updates[&mail()].stage, UpdateStage::Over(UpdateEnd::WentBack));
            assert_eq!(state.agreed_version(&mail(), WHOLE_SERVICE, IMAGE), Some(FIRST_BUILD));
            assert!(!state.has_swapped_since(&before, &mail()));
            assert!(state.updates[&mail()].keeps_data);
            assert_eq!(last_fact(&state).weight(), Weight::Mail);

            assert_eq!(build(&mut state, 17, &[("postfix", "2")]), None);
            assert!(build(&mut state, 24, &[("postfix", "3")]).is_some());
        }
    }

    #[test]
    fn an_image_that_a_radiator_could_not_get_is_told_of_and_tried_next_week() {
        let mut state = home();
        let prepared = build(&mut state, 10, &[("postfix", "2")]).unwrap();
        try_image(
            &mut state,
            11,
            prepared,
            &[StageResult::Failed("bureau: disk full".into()), StageResult::Done],
        );

        let expected = fact(SecurityUpdateEvent::NotTried {
            causes: state.updates.values().next().unwrap().causes.clone(),
        });
        assert_eq!((last_fact(&state), expected.weight()), (&expected, Weight::Mail));
        assert!(build(&mut state, 17, &[("postfix", "2")]).is_some());
    }

    /// A home whose only service, whatever its name, is the web server.
    fn web_home(auto_update_off: bool) -> State {
        let mut state = serving_home(3, 1);
        let recipe = Some(RecipeSpec::Web(WebSpec { auto_update_off, ..WebSpec::default() }));
        state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().recipe = recipe;
        state
    }

    #[test]
    fn the_web_server_is_updated_without_a_setting_and_keeps_its_certificates() {
        let mut state = web_home(false);
        let prepared = build(&mut state, 10, &[("caddy", "2")]).unwrap();

        let done = StageResult::Done;
        let failed = StageResult::Failed("no handshake".into());
        try_image(&mut state, 11, prepared, &[done.clone(), done.clone(), failed, done]);
        assert_eq!(state.updates[&mail()].stage, UpdateStage::Over(UpdateEnd::WentBack));
        assert!(state.updates[&mail()].keeps_data);
        assert_eq!(last_fact(&state).weight(), Weight::Mail);

        assert_eq!(build(&mut state, 17, &[("caddy", "2")]), None);
        assert!(state.mail.is_empty());
    }

    #[test]
    fn the_web_server_is_left_alone_if_home_yaml_says_so() {
        let mut state = web_home(true);
        assert!(state.auto_updated_services().is_empty());
        assert!(!step(&mut state, 10, AutoUpdateChange::Begin));
    }

    #[test]
    fn only_another_version_of_the_source_is_a_change() {
        let entry = |name: &str, status: &str, version: &str| {
            format!("Package: {name}\nStatus: {status}\nVersion: {version}\nDescription: x\n Version: 9\n\n")
        };
        let ok = "install ok installed";
        let running = [entry("bash", ok, "5.2-2+b7"), entry("postfix", ok, "3.7"), entry("old", ok, "1")];
        let built = [
            entry("bash", ok, "5.2-2+b8"),
            entry("postfix", ok, "3.7+deb12u1"),
            entry("old", "deinstall ok config-files", "2"),
            entry("only-on-arm", ok, "1"),
        ];

        let changed =
            changed_packages(&installed_packages(&running.concat()), installed_packages(&built.concat()));
        assert_eq!(changed, Packages::from([("postfix".into(), "3.7+deb12u1".into())]));
    }
}
