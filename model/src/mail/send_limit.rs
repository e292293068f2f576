//! How many recipients in other domains an account may write to in an hour, and the refusals beyond that.
//! The mail container does the counting; see `services/mail/features/people/send-limit.sh`.

use crate::event::{MailEvent, MailEventKind};
use crate::name::{ServiceName, UnixMs};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The default limit is enough for an invitation to a club, and too low to be worth a spammer's while.
pub const SEND_LIMIT_DEFAULT: u32 = 200;

/// An older refusal is not reported: its event may have left the home's list, or a restore has brought it back.
const REPORT_AGE_MAX_MS: u64 = 24 * 3_600_000;

/// The first message in an hour that the limit has refused to an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitRefusal {
    pub account: String,
    pub at_ms: UnixMs,
    pub limit: u32,
    /// The address of the client. `None` if the account's Sieve script has sent the message.
    pub client: Option<IpAddr>,
}

impl LimitRefusal {
    /// Reads the container's line `SECONDS LIMIT CLIENT`.
    pub fn read(account: &str, line: &str) -> Option<Self> {
        let [at_s, limit, client] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            account: account.to_owned(),
            at_ms: at_s.parse::<u64>().ok()?.checked_mul(1000)?,
            limit: limit.parse().ok()?,
            client: if client == "sieve" { None } else { Some(client.parse().ok()?) },
        })
    }

    /// Returns the event for this refusal, unless it is too late for one. The event is the same on every radiator, and
    /// differs from that of any other refusal.
    pub fn event(&self, service: &ServiceName, now_ms: UnixMs) -> Option<MailEvent> {
        let is_recent = now_ms.abs_diff(self.at_ms) < REPORT_AGE_MAX_MS;
        is_recent.then(|| MailEvent::new(service, MailEventKind::SendLimitReached(self.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mail;

    #[test]
    fn each_refusal_has_its_own_event_for_a_day() {
        let event = |line: &str, now_ms| LimitRefusal::read("lea", line)?.event(&mail(), now_ms);
        let first = event("7 200 2001:db8::1\n", 9000).unwrap();
        let client = "2001:db8::1".parse().ok();
        let refusal = LimitRefusal { account: "lea".into(), at_ms: 7000, limit: 200, client };
        assert_eq!(first.kind, MailEventKind::SendLimitReached(refusal));
        assert_eq!(event("7 200 2001:db8::1\n", 0).as_ref(), Some(&first), "by a clock that is behind");
        assert_ne!(event("3607 200 2001:db8::1", 9000).unwrap(), first);
        assert_eq!(event("7 200 192.0.2.1", 7000 + REPORT_AGE_MAX_MS), None);

        assert_eq!(LimitRefusal::read("lea", "7 200 sieve").unwrap().client, None);
        for damaged in ["", "7 200", "7 200 call-us.example", "99999999999999999 200 192.0.2.1"] {
            assert_eq!(LimitRefusal::read("lea", damaged), None, "{damaged}");
        }
    }
}
