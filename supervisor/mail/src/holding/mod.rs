//! Agrees with friends on holding mail while a home is off the net. The mail itself passes between the containers.

mod by_friends;
mod for_friends;

pub(super) use by_friends::HoldRequester;
pub(super) use for_friends::HoldRequestReceiver;

use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::mail::holding::HoldOrder;
use thermidor_model::name::HomeName;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The longest delay between two checks of an order that is not settled.
const UNSETTLED_DELAY_MAX: Duration = Duration::from_secs(600);
const SETTLED_INTERVAL: Duration = Duration::from_secs(3600);

struct LastCheck {
    order: HoldOrder,
    /// How many checks in a row have found the order unsettled.
    unsettled: u32,
    next: Instant,
}

/// When to check an order again: at once if it is new, ever more seldom while it is not settled, then hourly.
#[derive(Default)]
struct OrderPace(BTreeMap<(ServiceName, HomeName), LastCheck>);

impl OrderPace {
    fn is_due(&self, key: &(ServiceName, HomeName), order: &HoldOrder) -> bool {
        self.0.get(key).is_none_or(|last| last.order != *order || Instant::now() >= last.next)
    }

    /// Records a check. Returns how many checks in a row have found the order unsettled.
    fn record_check(&mut self, key: (ServiceName, HomeName), order: HoldOrder, is_settled: bool) -> u32 {
        let before = self.0.get(&key).filter(|last| last.order == order).map_or(0, |last| last.unsettled);
        let unsettled = if is_settled { 0 } else { before + 1 };
        let delay = if is_settled {
            SETTLED_INTERVAL
        } else {
            POLL_INTERVAL.saturating_mul(unsettled).min(UNSETTLED_DELAY_MAX)
        };
        self.0.insert(key, LastCheck { order, unsettled, next: Instant::now() + delay });
        unsettled
    }

    fn forget(&mut self, key: &(ServiceName, HomeName)) {
        self.0.remove(key);
    }
}
