//! After an upgrade, a recipe's new image is on trial on each radiator until it has worked there. This is what a
//! radiator stores about that, and how it decides between the new image and the previous one.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::durable_file::{read_if_there, write_atomic};
use thermidor_host::paths::Paths;
use thermidor_model::{Backoff, ServiceName};
use thermidor_services::docker::ImageSource;
use tracing::warn;

/// How long the new image stays after both have failed. It doubles with each such round.
const BACKOFF: Backoff = Backoff::from_secs(600, u64::MAX);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageTrial {
    /// The new image's name, without a version.
    pub image: String,
    pub previous_id: String,
    failure: Option<ImageFailure>,
    /// How often the previous image has failed as well.
    undecided_rounds: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ImageFailure {
    /// The image's name with its version, so that another build gets its own chance.
    reference: String,
    #[serde(rename = "why")]
    reason: String,
    /// Whether the previous image has worked since.
    is_confirmed: bool,
}

/// What a container has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialFinding {
    Works,
    Fails(String),
}

impl ImageTrial {
    pub fn new(image: String, previous_id: String) -> Self {
        Self { image, previous_id, failure: None, undecided_rounds: 0 }
    }

    /// Returns why the previous image runs in place of the wanted one, or `None` if it does not.
    pub fn rejection_reason(&self, wanted: &ImageSource) -> Option<&str> {
        let failure = self.failure.as_ref().filter(|failure| failure.reference == wanted.reference());
        failure.map(|failure| failure.reason.as_str())
    }

    /// Returns the trial after a finding about a container that has been watched for so long, or `None` if the new
    /// image has passed.
    pub fn after(mut self, wanted: &ImageSource, finding: TrialFinding, watched: Duration) -> Option<Self> {
        let reference = wanted.reference();
        match (self.failure.clone().filter(|failure| failure.reference == reference), finding) {
            (None, TrialFinding::Works) => return None,
            (None, TrialFinding::Fails(reason)) if watched >= self.retry_delay() => {
                self.failure = Some(ImageFailure { reference, reason, is_confirmed: false });
            }
            (Some(failure), TrialFinding::Works) => {
                self.failure = Some(ImageFailure { is_confirmed: true, ..failure });
            }
            // The cause is elsewhere: a full volume, for example.
            (Some(failure), TrialFinding::Fails(_)) if !failure.is_confirmed => {
                self.failure = None;
                self.undecided_rounds += 1;
            }
            (_, TrialFinding::Fails(_)) => {}
        }
        Some(self)
    }

    fn retry_delay(&self) -> Duration {
        match self.undecided_rounds {
            0 => Duration::ZERO,
            rounds => BACKOFF.delay(rounds),
        }
    }
}

/// The trials on this radiator, each in a file that is read once. An error with a file must not keep a service down,
/// so it is only logged.
pub struct ImageTrials {
    paths: Paths,
    known: Mutex<BTreeMap<ServiceName, Option<ImageTrial>>>,
}

impl ImageTrials {
    pub fn new(paths: Paths) -> Self {
        Self { paths, known: Mutex::default() }
    }

    pub fn get(&self, service: &ServiceName) -> Option<ImageTrial> {
        let read = || {
            self.read(service).unwrap_or_else(|e| {
                warn!(%service, "can't read which image it had before the upgrade: {e}");
                None
            })
        };
        self.known.lock().entry(service.clone()).or_insert_with(read).clone()
    }

    /// Stores or ends a service's trial. Blocks.
    pub fn set(&self, service: &ServiceName, trial: Option<ImageTrial>) {
        if let Err(e) = self.write(service, trial.as_ref()) {
            warn!(%service, "can't store the trial of its new image, so a restart forgets it: {e}");
        }
        self.known.lock().insert(service.clone(), trial);
    }

    fn file(&self, service: &ServiceName) -> PathBuf {
        self.paths.service(service.as_str()).join("image-trial.json")
    }

    fn read(&self, service: &ServiceName) -> io::Result<Option<ImageTrial>> {
        let Some(bytes) = read_if_there(&self.file(service))? else { return Ok(None) };
        Ok(serde_json::from_slice(&bytes)?)
    }

    fn write(&self, service: &ServiceName, trial: Option<&ImageTrial>) -> io::Result<()> {
        write_atomic(&self.file(service), &serde_json::to_vec(&trial)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::update::FIRST_BUILD;
    use thermidor_services::recipe::mail::mail_image;

    fn new_trial() -> ImageTrial {
        ImageTrial::new(mail_image().name(), "sha256:old".into())
    }

    fn fails(trial: ImageTrial, minutes: u64) -> ImageTrial {
        let watched = Duration::from_secs(60 * minutes);
        trial.after(&mail_image(), TrialFinding::Fails("no IMAP".into()), watched).unwrap()
    }

    fn works(trial: ImageTrial, image: &ImageSource) -> Option<ImageTrial> {
        trial.after(image, TrialFinding::Works, Duration::ZERO)
    }

    #[test]
    fn a_previous_image_that_has_worked_stays_until_there_is_another_build() {
        let rolled_back = works(fails(new_trial(), 0), &mail_image()).unwrap();
        assert_eq!(rolled_back.rejection_reason(&mail_image()), Some("no IMAP"));
        assert_eq!(fails(rolled_back.clone(), 1000), rolled_back);
        assert!(rolled_back.rejection_reason(&mail_image().at_version(Some(FIRST_BUILD.into()))).is_some());

        let rebuilt = mail_image().at_version(Some("7".into()));
        assert_eq!(rolled_back.rejection_reason(&rebuilt), None);
        assert_eq!(works(rolled_back, &rebuilt), None);
    }

    #[test]
    fn while_both_images_fail_the_new_one_stays_for_longer_each_time() {
        let mut trial = fails(fails(new_trial(), 0), 0);
        for minutes in [10, 20, 40] {
            assert_eq!(fails(trial.clone(), minutes - 1).rejection_reason(&mail_image()), None);
            let rolled_back = fails(trial, minutes);
            assert!(rolled_back.rejection_reason(&mail_image()).is_some());
            trial = fails(rolled_back, 0);
        }
        assert_eq!(works(trial, &mail_image()), None);
    }
}
