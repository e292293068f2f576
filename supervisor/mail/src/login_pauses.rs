//! Growing pauses for addresses from which wrong passwords come.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use thermidor_model::Backoff;
use thermidor_model::gateway::source_of;

/// How many wrong passwords bring the first pause. Each further one doubles it.
const TRIES_FREE: u32 = 3;
const BACKOFF: Backoff = Backoff::from_secs(5, 15 * 60);

/// How long an address's wrong tries are remembered.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
const ADDRESSES_MAX: usize = 4096;

/// For each address, how many tries were wrong, and when the last one began.
#[derive(Default)]
pub struct LoginPauses(BTreeMap<IpAddr, (u32, Instant)>);

impl LoginPauses {
    /// Counts a try as wrong before it is checked, so that many tries at once gain nothing. During a pause, the error
    /// is how long the client must wait.
    pub fn begin(&mut self, client: IpAddr, now: Instant) -> Result<(), Duration> {
        let source = source_of(client);
        let known = self.0.get(&source).filter(|(_, at)| now.duration_since(*at) < AGE_MAX);
        let (wrong, at) = known.copied().unwrap_or((0, now));

        if let Some(doublings) = wrong.checked_sub(TRIES_FREE) {
            let until = at + BACKOFF.delay(doublings + 1);
            if until > now {
                return Err(until - now);
            }
        }

        self.0.insert(source, (wrong + 1, now));
        if self.0.len() > ADDRESSES_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, (_, at))| *at).map(|(source, _)| *source)
        {
            self.0.remove(&oldest);
        }
        Ok(())
    }

    /// Takes back the last try, if its password was not found wrong. Earlier tries still count: people who have an
    /// account must not use it to clear their guesses at another.
    pub fn take_back(&mut self, client: IpAddr) {
        if let Some((wrong, _)) = self.0.get_mut(&source_of(client)) {
            *wrong = wrong.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_for_one_line_and_a_right_password_does_not_end_them() {
        let mut pauses = LoginPauses::default();
        let start = Instant::now();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for client in ["2001:db8::1", "2001:db8::2", "2001:db8::3"] {
            assert_eq!(pauses.begin(ip(client), start), Ok(()));
        }
        let client = ip("2001:db8::4");
        assert_eq!(pauses.begin(client, start), Err(BACKOFF.first));
        assert_eq!(pauses.begin(ip("2001:db8:0:1::1"), start), Ok(()));

        let later = start + BACKOFF.first;
        assert_eq!(pauses.begin(client, later), Ok(()));
        assert_eq!(pauses.begin(client, later), Err(BACKOFF.first * 2));
        pauses.take_back(client);
        assert_eq!(pauses.begin(client, later), Err(BACKOFF.first));

        for _ in 0..TRIES_FREE {
            assert_eq!(pauses.begin(client, later + AGE_MAX), Ok(()));
        }
    }
}
