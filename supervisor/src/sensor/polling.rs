//! Reads a sensor in a task of its own. A sensor that hangs must not delay the radiator's reports: without them the home
//! would start no service there, not even after a failure.

use super::{Kind, Sensor};
use crate::clock::tick;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Pause between two readings of a file, and the shortest of all.
const FILE_EVERY: Duration = Duration::from_millis(500);

/// Pause between two readings of a URL or a command: rooms change slowly.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// How long to wait for the first reading, which decides where new services start.
const FIRST_MAX: Duration = Duration::from_millis(500);

/// A temperature in °C, or why there is none.
type Outcome = Result<f64, String>;

/// A sensor that is read until this is dropped.
pub struct PolledSensor {
    latest: watch::Receiver<Option<Outcome>>,
    task: JoinHandle<()>,
}

impl PolledSensor {
    pub async fn start(mut sensor: Sensor) -> Self {
        let every = match sensor.kind {
            Kind::File { .. } => FILE_EVERY,
            _ => (sensor.stale / 2).clamp(FILE_EVERY, ASK_EVERY),
        };
        let (sender, mut latest) = watch::channel(None);
        let task = tokio::spawn(async move {
            loop {
                let read = sensor.read(0.0).await.map_err(|e| format!("{:#}", anyhow::Error::new(e)));
                sender.send_replace(Some(read.map(|reading| reading.celsius)));
                match sensor.kind {
                    Kind::File { .. } => tick(every).await,
                    // One that is slow to answer gets its whole pause.
                    _ => tokio::time::sleep(every).await,
                }
            }
        });
        if tokio::time::timeout(FIRST_MAX, latest.changed()).await.is_err() {
            tracing::debug!("the sensor has not answered yet");
        }
        Self { latest, task }
    }

    /// `None`: the first reading is under way.
    pub fn latest(&self) -> Option<Outcome> {
        self.latest.borrow().clone()
    }
}

impl Drop for PolledSensor {
    fn drop(&mut self) {
        self.task.abort();
    }
}
