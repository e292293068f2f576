//! Hedged requests (Dean and Barroso, The Tail at Scale, CACM 56:2, 2013): an idempotent request is sent again over
//! another connection when the first one is slow to answer. When a retransmitted packet is lost too, TCP waits 200 ms,
//! then twice as long each time, and everything behind that packet waits with it. A home's network may lose one packet
//! in ten, and still a lease must be renewed in time.

use crate::rpc::connection::RequestError;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::future::Future;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// After a late answer, the network counts as losing packets for this long.
const DOUBT: Duration = Duration::from_secs(10);

/// Whether a member's answers come in time.
#[derive(Default)]
pub(crate) struct Punctuality {
    late_at: Mutex<Option<Instant>>,
}

impl Punctuality {
    pub(crate) fn is_punctual(&self, now: Instant) -> bool {
        self.late_at.lock().is_none_or(|at| now >= at + DOUBT)
    }

    /// Waits for an answer, and notes as soon as it takes longer than `usual`.
    pub(crate) async fn watch<T>(&self, usual: Duration, answer: impl Future<Output = T>) -> T {
        tokio::pin!(answer);
        if let Ok(answered) = timeout(usual, &mut answer).await {
            return answered;
        }
        *self.late_at.lock() = Some(Instant::now());
        answer.await
    }
}

/// Sends a request over the first connection of `ways`, and over one more each time that `after` passes without an
/// answer or an attempt fails. A connection for which `may` returns false is skipped until it returns true. Returns
/// the first answer and the connection that it came over, or the last error if all attempts failed. The first
/// attempt has `grace` more time.
pub(crate) async fn hedged<T, F>(
    ways: Vec<usize>,
    grace: Duration,
    after: Duration,
    may: impl Fn(usize) -> bool,
    ask: impl Fn(usize) -> F,
) -> (Option<usize>, Result<T, RequestError>)
where
    F: Future<Output = Result<T, RequestError>>,
{
    let mut asked = FuturesUnordered::new();
    let mut left = ways;
    let by = |way: usize| {
        let asking = ask(way);
        async move { (way, asking.await) }
    };
    if left.is_empty() {
        return (None, Err(RequestError::NotSent("there is no connection to the member".into())));
    }
    asked.push(by(left.remove(0)));
    let mut next = Instant::now() + grace + after;
    loop {
        let failed = tokio::select! {
            biased;
            Some((way, answer)) = asked.next() => match answer {
                Err(why @ (RequestError::NotSent(_) | RequestError::Lost(_))) => Some(why),
                answer => return (Some(way), answer),
            },
            () = sleep_until(next), if !left.is_empty() => None,
        };
        let usable = left.iter().position(|way| may(*way));
        match (usable, failed) {
            (Some(at), _) => asked.push(by(left.remove(at))),
            (None, Some(why)) if asked.is_empty() => return (None, Err(why)),
            (None, _) => {}
        }
        next = Instant::now() + after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tokio::time::sleep;

    const AFTER: Duration = Duration::from_millis(20);

    fn lost() -> RequestError {
        RequestError::Lost("cut".into())
    }

    /// Sends a request over connections that answer or fail after so many ms; returns the outcome and the connections
    /// used.
    async fn hedged_requests(
        ways: &[(u64, Result<u32, RequestError>)],
        may: impl Fn(usize) -> bool,
    ) -> (Option<usize>, Result<u32, RequestError>, Vec<usize>) {
        let asked = Mutex::new(Vec::new());
        let all: Vec<usize> = (0..ways.len()).collect();
        let (way, answer) = hedged(all, Duration::ZERO, AFTER, may, |way| {
            asked.lock().unwrap().push(way);
            let (ms, answer) = ways[way].clone();
            async move {
                sleep(Duration::from_millis(ms)).await;
                answer
            }
        })
        .await;
        (way, answer, asked.into_inner().unwrap())
    }

    #[tokio::test]
    async fn a_quick_answer_causes_no_second_request() {
        let outcome = hedged_requests(&[(0, Ok(1)), (0, Ok(2))], |_| true).await;
        assert_eq!(outcome, (Some(0), Ok(1), vec![0]));
    }

    #[tokio::test]
    async fn a_slow_connection_is_overtaken_by_the_next() {
        let outcome = hedged_requests(&[(60_000, Ok(1)), (60_000, Ok(2)), (0, Ok(3))], |_| true).await;
        assert_eq!(outcome, (Some(2), Ok(3), vec![0, 1, 2]));
    }

    #[tokio::test]
    async fn a_failed_connection_is_followed_by_the_next_and_the_last_error_is_returned() {
        let far = Duration::from_secs(3600);
        let ask = |way: usize| async move { if way == 1 { Ok(way) } else { Err(lost()) } };
        assert_eq!(hedged(vec![0, 1], far, far, |_| true, ask).await, (Some(1), Ok(1)));
        let outcome =
            hedged_requests(&[(0, Err(RequestError::NotSent("refused".into()))), (0, Err(lost()))], |_| true)
                .await;
        assert_eq!(outcome, (None, Err(lost()), vec![0, 1]));
    }

    #[tokio::test]
    async fn a_request_is_not_repeated_during_its_grace() {
        let ask = |way: usize| async move {
            sleep(if way == 0 { AFTER * 3 } else { Duration::ZERO }).await;
            Ok(way)
        };
        assert_eq!(
            hedged(vec![0, 1], Duration::from_secs(3600), AFTER, |_| true, ask).await,
            (Some(0), Ok(0))
        );
    }

    #[tokio::test]
    async fn an_answer_counts_as_late_before_it_comes_and_for_a_while() {
        let member = Punctuality::default();
        assert_eq!(member.watch(AFTER, async { 7 }).await, 7);
        assert!(member.is_punctual(Instant::now()));
        let never = member.watch(Duration::ZERO, std::future::pending::<()>());
        assert!(timeout(AFTER, never).await.is_err());
        assert!(!member.is_punctual(Instant::now()));
        assert!(member.is_punctual(Instant::now() + DOUBT));
    }

    #[tokio::test]
    async fn a_refusal_counts_as_an_answer() {
        let no = Err(RequestError::NotLeader(Some(2)));
        let outcome = hedged_requests(&[(0, no.clone()), (0, Ok(1))], |_| true).await;
        assert_eq!(outcome, (Some(0), no, vec![0]));
    }

    #[tokio::test]
    async fn a_connection_that_may_not_be_used_is_skipped() {
        let outcome = hedged_requests(&[(60, Err(lost())), (0, Ok(2)), (0, Ok(3))], |way| way == 2).await;
        assert_eq!(outcome, (Some(2), Ok(3), vec![0, 2]));
        let outcome = hedged_requests(&[(60, Err(lost())), (0, Ok(2))], |_| false).await;
        assert_eq!(outcome, (None, Err(lost()), vec![0]));
    }
}
