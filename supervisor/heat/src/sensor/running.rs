//! Reads a sensor in a task of its own. A sensor that hangs must not delay the radiator's reports: without them the
//! home would start no service there, not even after a failure.

use super::doubts::ReadingDoubts;
use super::error::{Flaw, SensorError};
use super::external::{self, RESPONSE_BYTES_MAX};
use super::latest::{LatestReading, ReceivedMessage, since_boot};
use super::payload::{ParsedValue, PayloadReader};
use super::quantity::{Conversion, Quantity, SensorValue};
use super::sysfs;
use crate::mqtt::{Broker, Link, Login, MESSAGE_MAX, Message};
use reqwest::header::HeaderMap;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::Backoff;
use thermidor_model::heat::Diagnosis;
use thermidor_model::spec::SensorSpec;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The time between two readings of a file with a temperature. No sensor is polled more often.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two readings of another file, or of the kernel.
const LOCAL_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a reading of the kernel counts.
const KERNEL_STALE_S: u64 = 30;

/// So many bytes of the last message are kept for `thermidor sensor test`.
const KEPT_MAX: usize = 4096;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

const PRICE_BACKOFF: Backoff = Backoff::from_secs(15, 3600);

/// A response's stamp may be this old whatever `stale` is, because a server repeats a device's last change.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(2 * 3600);

/// A sensor's declaration with its secrets opened. The sensor is restarted when this changes.
#[derive(Clone, PartialEq)]
pub(super) struct SensorSetup {
    /// The source, which is neither converted nor simulated.
    pub(super) source: SensorSpec,
    pub(super) conversions: Vec<Conversion>,
    pub(super) headers: HeaderMap,
    pub(super) login: Option<Login>,
}

impl SensorSetup {
    /// Returns the source as messages name it, and how long its readings count.
    fn name_and_stale(&self) -> (String, Duration) {
        let (name, stale_s) = match &self.source {
            SensorSpec::Http { url, stale_s, .. } => (external::shown_url(url), *stale_s),
            SensorSpec::Command { argv, stale_s } => (external::shown_command(argv), *stale_s),
            SensorSpec::File { path, stale_s } => (path.clone(), *stale_s),
            SensorSpec::Mqtt { topic, stale_s, .. } => (format!("the topic {topic}"), *stale_s),
            SensorSpec::Hwmon { chip, .. } => (format!("the chip {chip}"), KERNEL_STALE_S),
            SensorSpec::Thermal { zone } => (format!("the thermal zone {zone}"), KERNEL_STALE_S),
            SensorSpec::Converted { .. } | SensorSpec::Simulated { .. } => ("the sensor".into(), 0),
        };
        (name, Duration::from_secs(stale_s))
    }
}

/// A sensor that is read until this is dropped.
pub(super) struct RunningSensor {
    setup: SensorSetup,
    latest: watch::Receiver<LatestReading>,
    link: Option<watch::Receiver<Link>>,
    started: Duration,
    task: JoinHandle<()>,
}

impl RunningSensor {
    /// Starts to read a sensor. A URL or a command is polled after `interval` at most. A topic needs its `broker`.
    pub(super) fn start(
        setup: SensorSetup,
        quantity: Quantity,
        interval: Duration,
        broker: Option<Broker>,
        sysfs: PathBuf,
    ) -> Self {
        let (sender, latest) = watch::channel(LatestReading::default());
        let (path, topic) = match &setup.source {
            SensorSpec::Http { path, .. } => (path.clone(), String::new()),
            SensorSpec::Mqtt { topic, path, .. } => (path.clone(), topic.clone()),
            _ => (String::new(), String::new()),
        };
        let reader = PayloadReader { quantity, path, topic, conversions: setup.conversions.clone() };
        let (from, stale) = setup.name_and_stale();
        let task = SensorTask { reader, setup: setup.clone(), from, stale, sender };

        let link = broker.as_ref().map(Broker::link);
        let task = match broker {
            Some(broker) => thermidor_worker::spawn(task.listen(broker)),
            None => thermidor_worker::spawn(task.poll(interval, sysfs)),
        };
        Self { setup, latest, link, started: since_boot(), task }
    }

    pub(super) fn setup(&self) -> &SensorSetup {
        &self.setup
    }

    /// Waits for the first reading or failure.
    pub(super) async fn wait_for_first(&self) {
        let mut latest = self.latest.clone();
        if latest.wait_for(LatestReading::has_result).await.is_err() {
            tracing::warn!("a sensor's task has ended");
        }
    }

    /// Returns the value and the error. Both are `None` while the first reading is under way.
    pub(super) fn latest(&self) -> (Option<SensorValue>, Option<Diagnosis>) {
        let latest = self.latest.borrow();
        let now = since_boot();
        let (value, error) = latest.at(now);
        if value.is_some() {
            return (value, error);
        }

        let (from, stale) = self.setup.name_and_stale();
        let error = match self.link.as_ref().map(|link| link.borrow().clone()) {
            Some(Link::Down(reason)) => Some(reason),
            _ if error.is_some() => error,
            _ if latest.has_result() => {
                Some(SensorError::Stale { from, stale_s: stale.as_secs() }.diagnosis())
            }
            Some(_) if now > self.started + stale => Some(Diagnosis::new(
                format!("{from} has had no message"),
                "check its name, and let the device retain its messages",
            )),
            Some(Link::Up(_)) => {
                Some(format!("waiting for the first message of {from}, which has no retained one").into())
            }
            _ => None,
        };
        (None, error)
    }

    /// Returns the source as messages name it, and its last message.
    pub(super) fn last_message(&self) -> (String, Option<ReceivedMessage>) {
        (self.setup.name_and_stale().0, self.latest.borrow().received.clone())
    }

    /// Returns a temperature that is too high to be believed, if one has come since the last good reading.
    pub(super) fn too_hot_c(&self) -> Option<f64> {
        self.latest.borrow().too_hot_c
    }

    pub(super) fn doubts(&self) -> ReadingDoubts {
        self.latest.borrow().doubts.clone()
    }

    /// Whether the sensor is a topic whose first value may still come in time.
    pub(super) fn is_awaited(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.borrow().is_up())
            && self.latest.borrow().has_had_no_value()
            && since_boot() <= self.started + self.setup.name_and_stale().1
    }
}

impl Drop for RunningSensor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct SensorTask {
    reader: PayloadReader,
    setup: SensorSetup,
    from: String,
    stale: Duration,
    sender: watch::Sender<LatestReading>,
}

/// A value, and how long it counts from now.
type CountingValue = (SensorValue, Duration);

impl SensorTask {
    async fn poll(self, interval_max: Duration, sysfs: PathBuf) {
        let is_external = matches!(self.setup.source, SensorSpec::Http { .. } | SensorSpec::Command { .. });
        let interval_max = match (&self.setup.source, self.reader.quantity) {
            _ if is_external => interval_max,
            (SensorSpec::File { .. }, Quantity::Temperature) => FILE_POLL_INTERVAL,
            _ => LOCAL_POLL_INTERVAL,
        };
        let usual = (self.stale / 2).min(interval_max).max(FILE_POLL_INTERVAL);

        let mut client = None;
        let mut retry_delay = PRICE_BACKOFF.first;
        loop {
            let outcome = self.read_once(&mut client, &sysfs).await;
            // Public servers of prices limit how often they are asked.
            let interval = match &outcome {
                Ok((SensorValue::Slots(_), _)) if !is_external => MINUTE,
                Ok((SensorValue::Slots(_), remaining)) if *remaining > HOUR * 12 => HOUR * 3,
                Ok((SensorValue::Slots(_), remaining)) => (*remaining).clamp(MINUTE * 15, HOUR),
                Err(_) if is_external && self.reader.quantity == Quantity::Price => retry_delay,
                _ => usual,
            };
            retry_delay =
                if outcome.is_ok() { PRICE_BACKOFF.first } else { PRICE_BACKOFF.after(retry_delay) };
            self.record(outcome);

            if is_external {
                // A source that is slow to respond still gets its whole delay.
                tokio::time::sleep(interval).await;
            } else {
                tick(interval).await;
            }
        }
    }

    async fn read_once(
        &self,
        client: &mut Option<reqwest::Client>,
        root: &Path,
    ) -> Result<CountingValue, SensorError> {
        let max_bytes =
            if self.reader.quantity == Quantity::Price { MESSAGE_MAX } else { RESPONSE_BYTES_MAX };
        let (bytes, age) = match &self.setup.source {
            SensorSpec::Http { url, .. } => {
                let client = match client {
                    Some(client) => client,
                    None => client.insert(external::client(&self.setup.headers)?),
                };
                (external::http(client, url, max_bytes).await?, Duration::ZERO)
            }
            SensorSpec::Command { argv, .. } => {
                let output = external::command(argv, max_bytes).await;
                (output.inspect_err(|error| self.keep_stderr(error))?, Duration::ZERO)
            }
            SensorSpec::File { path, .. } => external::file(path, max_bytes).await?,
            source => {
                let root = root.to_owned();
                let source = source.clone();
                let quantity = self.reader.quantity;
                let text =
                    external::blocking(&self.from, move || sysfs::read(&root, &source, quantity)).await?;
                (text.into_bytes(), Duration::ZERO)
            }
        };

        let parsed = self.parse(&bytes, &mut BTreeMap::new()).map_err(|flaw| self.unusable(flaw))?;
        if let Some(stamped) = parsed.age {
            self.remaining(stamped, self.stale.max(RESPONSE_AGE_MAX))?;
        }
        self.with_lifetime(parsed.value, age)
    }

    /// Keeps what a failed command wrote to standard error, in place of its last message.
    fn keep_stderr(&self, error: &SensorError) {
        let SensorError::Ended { stderr, .. } = error else { return };
        let text = String::from_utf8_lossy(&stderr[..stderr.len().min(KEPT_MAX)]).into_owned();
        let place = Err(Flaw::Absent("the command has failed".into()));
        self.sender.send_if_modified(|latest| {
            latest.received = Some(ReceivedMessage { text, at: since_boot(), place });
            false
        });
    }

    async fn listen(self, broker: Broker) {
        let mut messages = broker.subscribe(&self.reader.topic);
        let mut link = broker.link();
        let mut last = None;
        let mut last_retained = None;
        let mut places = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                message = messages.recv() => {
                    let Some(message) = message else { return };
                    let hash = Some(blake3::hash(&message.payload));
                    // Each connection brings the retained message again, which makes no measurement newer.
                    let is_known = message.retained && (hash == last || hash == last_retained);
                    if message.retained {
                        last_retained = hash;
                    }
                    if !is_known || self.reader.quantity.is_truth() {
                        last = hash;
                        let outcome = self.handle_message(&message, &mut places);
                        self.record(outcome);
                    }
                }
                Ok(()) = link.changed() => {
                    let is_up = link.borrow_and_update().is_up();
                    if !is_up && self.reader.quantity.is_truth() {
                        self.sender.send_modify(|latest| latest.limit(since_boot().saturating_add(self.stale)));
                    }
                }
            }
        }
    }

    fn handle_message(
        &self,
        message: &Message,
        places: &mut BTreeMap<String, Duration>,
    ) -> Result<CountingValue, SensorError> {
        if message.oversized {
            return Err(SensorError::Long { from: self.from.clone(), max_bytes: MESSAGE_MAX });
        }

        let parsed = self.parse(&message.payload, places);
        if self.reader.quantity.is_truth() && parsed.is_err() {
            self.sender.send_modify(|latest| latest.limit(since_boot().saturating_add(self.stale)));
        }

        match parsed.map_err(|flaw| self.unusable(flaw))? {
            // Such a value is published when it changes, so it holds for as long as a change would be received.
            ParsedValue { value: value @ SensorValue::Truth(_), age: None, .. } => Ok((value, Duration::MAX)),
            ParsedValue { value, age, .. } => self.with_lifetime(value, age.unwrap_or_default()),
        }
    }

    /// Parses a message, and keeps it as the last one. `places` has where and when recent messages had a temperature,
    /// because all thermometers of a bridge may share a topic.
    fn parse(&self, bytes: &[u8], places: &mut BTreeMap<String, Duration>) -> Result<ParsedValue, Flaw> {
        let parsed = self.reader.read(bytes, unix_ms()).and_then(|parsed| {
            let is_nested = self.reader.quantity == Quantity::Temperature && parsed.place.contains('.');
            places.retain(|_, received| since_boot() < received.saturating_add(self.stale));
            if is_nested && (places.len() < 2 || places.contains_key(&parsed.place)) {
                places.insert(parsed.place.clone(), since_boot());
            }
            let paths: Vec<String> = places.keys().map(|place| place.replace('`', "")).collect();
            if paths.len() > 1 { Err(Flaw::ambiguous("its messages have", paths)) } else { Ok(parsed) }
        });

        let needs_sign = self.reader.quantity == Quantity::Power && self.reader.conversions.is_empty();
        let parsed = parsed.map_err(|flaw| flaw.with_line(&self.setup.source, needs_sign));

        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(KEPT_MAX)]).into_owned();
        let place = parsed.as_ref().map(|parsed| parsed.place.clone()).map_err(Flaw::clone);
        self.sender.send_if_modified(|latest| {
            latest.received = Some(ReceivedMessage { text, at: since_boot(), place });
            if let Ok(parsed) = &parsed {
                latest.doubts.clone_from(&parsed.doubts);
            }
            false
        });
        parsed
    }

    /// Adds how long a value counts: a list of prices until its end, and anything else until it is stale.
    fn with_lifetime(&self, value: SensorValue, age: Duration) -> Result<CountingValue, SensorError> {
        let remaining = match &value {
            SensorValue::Slots(slots) => {
                let remaining_ms = slots.last().and_then(|last| last.until_ms.checked_sub(unix_ms()));
                let ended = || self.unusable(Flaw::Absent("all of its prices are for the past".into()));
                Duration::from_millis(remaining_ms.ok_or_else(ended)?)
            }
            _ => self.remaining(age, self.stale)?,
        };
        Ok((value, remaining))
    }

    fn remaining(&self, age: Duration, age_max: Duration) -> Result<Duration, SensorError> {
        age_max
            .checked_sub(age)
            .ok_or_else(|| SensorError::Stale { from: self.from.clone(), stale_s: age_max.as_secs() })
    }

    fn unusable(&self, flaw: Flaw) -> SensorError {
        SensorError::Unusable { from: self.from.clone(), what: self.reader.quantity.noun(), flaw }
    }

    fn record(&self, outcome: Result<CountingValue, SensorError>) {
        self.sender.send_modify(|latest| match outcome {
            Ok((value, remaining)) => latest.accept(value, since_boot().saturating_add(remaining)),
            Err(error) => latest.fail(error),
        });
    }
}
