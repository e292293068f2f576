//! Decides which rounds of mail's probe deliver a message. A delivery writes about 2 MB on each replica, so the other
//! rounds only log in.
//!
//! A login notices a server that is down, a bad certificate, a full volume, an unwritable queue, and a dead filter or
//! policy service. It misses a refusal of the message itself, and a fault between the queue and the mailboxes. The
//! latter keeps people's mail in the queue, so a new message there brings the delivery forward.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::spec::ServiceSpec;
use thermidor_services::docker::ContainerStatus;
use thermidor_services::probe::mail_queue::queued_messages;
use thermidor_services::recipe::mail::DATA;
use tracing::warn;

/// The longest time between two rounds.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(300);

type QueueIds = BTreeSet<OsString>;

/// Returns the time between two rounds. It divides the time between two deliveries, so that no delivery is late.
pub(super) fn round_interval(delivery_interval: Duration) -> Duration {
    let rounds = delivery_interval.as_secs().div_ceil(ROUND_INTERVAL_MAX.as_secs());
    delivery_interval / u32::try_from(rounds).unwrap_or(u32::MAX).max(1)
}

/// Returns the ids of the queued messages, or `None` if the queue can't be read.
pub(super) async fn read_queue(paths: &Paths, spec: &ServiceSpec) -> Option<QueueIds> {
    let mount = spec.volumes.iter().find(|mount| mount.path.trim_end_matches('/') == DATA)?;
    let volume = paths.volume(mount.volume.as_str()).join("mnt");
    let data = volume.join(mount.subpath.as_deref().unwrap_or_default());
    let ids = blocking(move || queued_messages(&data)).await;
    ids.inspect_err(|e| warn!(volume = %mount.volume, "can't read mail's queue: {e}")).ok()
}

/// The last delivery of each mail service, for as long as every round since has succeeded. Cheap to clone.
#[derive(Clone, Default)]
pub struct Deliveries(Arc<Mutex<BTreeMap<ServiceName, Delivery>>>);

struct Delivery {
    /// The container's epoch and start time.
    instance: (u64, Option<String>),
    began: Instant,
    /// The messages that were waiting then, such as mail for a server that is down.
    queued: QueueIds,
}

/// A round that is under way. Unless it is passed to [`Deliveries::succeed`], the next one delivers.
pub(super) struct MailRound {
    pub delivers: bool,
    last: Delivery,
}

impl Deliveries {
    /// `queue` is only awaited if a login may be enough, because the volume of a failing service may hang.
    pub(super) async fn begin(
        &self,
        instance: &ContainerStatus,
        interval: Duration,
        now: Instant,
        queue: impl Future<Output = Option<QueueIds>>,
    ) -> MailRound {
        let last = self.0.lock().remove(&instance.service);
        let instance = (instance.epoch, instance.started_at.clone());
        let delivering =
            |instance, queued| MailRound { delivers: true, last: Delivery { instance, began: now, queued } };

        let Some(last) = last.filter(|last| last.instance == instance) else {
            return delivering(instance, QueueIds::new());
        };
        if now.duration_since(last.began) >= interval {
            return delivering(instance, last.queued);
        }

        match queue.await {
            Some(queued) if queued.is_subset(&last.queued) => MailRound { delivers: false, last },
            queued => delivering(instance, queued.unwrap_or_default()),
        }
    }

    pub(super) fn succeed(&self, service: &ServiceName, round: MailRound) {
        self.0.lock().insert(service.clone(), round.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use thermidor_model::testing::mail;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A mail service whose rounds follow one another as in the daemon.
    struct ProbedMail {
        deliveries: Deliveries,
        instance: ContainerStatus,
        interval: Duration,
        now: Instant,
    }

    impl ProbedMail {
        fn new(interval: Duration) -> Self {
            let instance = ContainerStatus::new(mail(), "id".into());
            Self { deliveries: Deliveries::default(), instance, interval, now: Instant::now() }
        }

        /// Returns whether the round has delivered.
        fn round(&mut self, queued: Option<&[&str]>, succeeds: bool) -> bool {
            let queue = async { queued.map(|ids| ids.iter().map(OsString::from).collect()) };
            let round = self.deliveries.begin(&self.instance, self.interval, self.now, queue);
            let round = round.now_or_never().unwrap();

            let delivers = round.delivers;
            if succeeds {
                self.deliveries.succeed(&mail(), round);
            }
            self.now += Duration::from_millis(1) + round_interval(self.interval);
            delivers
        }

        fn idle_round(&mut self) -> bool {
            self.round(Some(&[]), true)
        }
    }

    #[test]
    fn an_idle_service_gets_one_message_in_each_interval() {
        for (interval_s, rounds, messages) in
            [(3600, 288, 24), (86_400, 288, 1), (420, 20, 10), (300, 288, 288), (5, 10, 10)]
        {
            let mut probed = ProbedMail::new(Duration::from_secs(interval_s));
            assert_eq!((0..rounds).filter(|_| probed.idle_round()).count(), messages, "{interval_s} s");
        }
        assert_eq!(round_interval(HOUR), ROUND_INTERVAL_MAX);
    }

    #[test]
    fn a_start_a_move_and_each_failure_are_followed_by_a_delivery() {
        let mut probed = ProbedMail::new(HOUR);
        assert!(probed.idle_round() && !probed.idle_round());
        probed.instance.started_at = Some("later".into());
        assert!(probed.idle_round() && !probed.idle_round());
        probed.instance.epoch += 1;
        assert!(probed.idle_round() && !probed.idle_round());

        let failing = [(); 3].map(|()| probed.round(Some(&[]), false));
        assert_eq!(failing, [false, true, true]);
        assert!(probed.idle_round() && !probed.idle_round());
    }

    #[test]
    fn a_new_message_in_the_queue_brings_one_delivery_forward() {
        let mut probed = ProbedMail::new(HOUR);
        probed.idle_round();
        let queues: [&[&str]; 5] = [&["A"], &["A"], &["B"], &["B"], &[]];
        assert_eq!(queues.map(|ids| probed.round(Some(ids), true)), [true, false, true, false, false]);
        assert!(probed.round(None, true), "an unreadable queue may hide anything");
    }
}
