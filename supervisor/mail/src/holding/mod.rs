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

const TURN: Duration = Duration::from_secs(5);
const UNSETTLED_MAX: Duration = Duration::from_secs(600);
const SETTLED: Duration = Duration::from_secs(3600);

struct LastLook {
    order: HoldOrder,
    unsettled: u32,
    next: Instant,
}

/// When to look at an order again: at once if it is new, ever more seldom while it is not settled, then hourly.
#[derive(Default)]
struct OrderPace(BTreeMap<(ServiceName, HomeName), LastLook>);

impl OrderPace {
    fn is_due(&self, whose: &(ServiceName, HomeName), order: &HoldOrder) -> bool {
        self.0.get(whose).is_none_or(|last| last.order != *order || Instant::now() >= last.next)
    }

    /// Returns how many looks in a row have found it unsettled.
    fn looked(&mut self, whose: (ServiceName, HomeName), order: HoldOrder, is_settled: bool) -> u32 {
        let before = self.0.get(&whose).filter(|last| last.order == order).map_or(0, |last| last.unsettled);
        let (unsettled, pause) = if is_settled {
            (0, SETTLED)
        } else {
            (before + 1, TURN.saturating_mul(before + 1).min(UNSETTLED_MAX))
        };
        self.0.insert(whose, LastLook { order, unsettled, next: Instant::now() + pause });
        unsettled
    }

    fn forget(&mut self, whose: &(ServiceName, HomeName)) {
        self.0.remove(whose);
    }
}
