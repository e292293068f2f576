//! The order of starts, and how long they wait behind slow ones.

use super::*;
use thermidor_model::testing::{home_with_mail_dns, serving_home};

/// A queue with a clock that the test moves.
struct Radiator {
    queue: StartQueue,
    state: State,
    now: Instant,
}

impl Radiator {
    /// Its service `mail` has a volume, but not the recipe.
    fn new() -> Self {
        Self { queue: StartQueue::default(), state: serving_home(3, 1), now: Instant::now() }
    }

    /// The services whose step is left. `kill` is to be killed, and `busy` has a step in progress.
    fn admit(&mut self, due: &str) -> String {
        let step = |name| if name == "kill" { Step::Kill } else { Step::Start { epoch: 1 } };
        let mut steps = due.split(' ').map(|name| (name.parse().unwrap(), step(name))).collect();
        self.queue.admit(&mut steps, &self.state, |service| service.as_str() == "busy", self.now);
        steps.keys().map(ServiceName::as_str).collect::<Vec<_>>().join(" ")
    }

    fn end(&mut self, services: &str, has_succeeded: bool) {
        for service in services.split(' ') {
            self.queue.record_end(&service.parse().unwrap(), has_succeeded, self.now);
        }
    }

    fn wait(&mut self, seconds: f64) {
        self.now += slowness::stretched(Duration::from_secs_f64(seconds));
    }
}

#[test]
fn four_start_at_a_time_and_those_with_volumes_first() {
    let mut radiator = Radiator::new();
    assert_eq!(radiator.admit("a b busy c d e kill mail"), "a b busy c kill mail");
    radiator.end("a", true);
    assert_eq!(radiator.admit("d e"), "d");
    assert!(radiator.queue.is_busy());
    radiator.end("b c d mail", true);
    assert!(!radiator.queue.is_busy());
}

#[test]
fn mail_never_waits() {
    let mut radiator = Radiator { state: home_with_mail_dns(None), ..Radiator::new() };
    radiator.admit("a b c d");
    assert_eq!(radiator.admit("e mail"), "mail");
}

#[test]
fn slow_starts_stop_counting_once_another_is_quick_or_after_a_minute() {
    let mut radiator = Radiator::new();
    radiator.admit("a b c d");
    radiator.wait(3.0);
    assert_eq!(radiator.admit("e f g h i j"), "e");
    radiator.end("e", true);
    assert_eq!(radiator.admit("f g h i j"), "f g h i");
    radiator.wait(60.0);
    assert_eq!(radiator.admit("j k l m n"), "j k l m");
}

#[test]
fn starts_that_keep_failing_leave_room_for_other_services_and_for_holders() {
    let mut radiator = Radiator::new();
    radiator.admit("a b c d");
    radiator.wait(20.0);
    radiator.admit("quick");
    radiator.end("quick", true);
    radiator.end("a b c d", false);
    assert_eq!(radiator.admit("a b c d z"), "a b c z");
    radiator.end("z", true);
    assert!(!radiator.queue.is_busy());
}

#[test]
fn starts_do_not_pile_up_in_a_slow_engine() {
    // The engine shares its time among the starts, each of which needs 1 to 3 s of it.
    let mut radiator = Radiator::new();
    let tick = 0.1;
    let mut due: Vec<_> = (0..100).map(|n| (format!("s{n}"), f64::from(1 + n % 3))).collect();
    let mut starts = Vec::new();

    while !due.is_empty() {
        starts.extend(due.pop_if(|(name, _)| !radiator.admit(name).is_empty()));
        assert!(starts.len() <= 6, "{starts:?}");

        radiator.wait(tick);
        let share = tick / starts.len() as f64;
        for (name, remaining_s) in &mut starts {
            *remaining_s -= share;
            if *remaining_s <= 0.0 {
                radiator.end(name, true);
            }
        }
        starts.retain(|(_, remaining_s)| *remaining_s > 0.0);
    }
}
