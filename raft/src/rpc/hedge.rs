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
const LOSSY_PERIOD: Duration = Duration::from_secs(10);

/// Whether a member's answers come in time.
#[derive(Default)]
pub(crate) struct Punctuality {
    late_at: Mutex<Option<Instant>>,
}

impl Punctuality {
    pub(crate) fn is_punctual(&self, now: Instant) -> bool {
        self.late_at.lock().is_none_or(|at| now >= at + LOSSY_PERIOD)
    }

    /// Waits for a response, and records it as late as soon as it takes longer than `usual`.
    pub(crate) async fn watch<T>(&self, usual: Duration, response: impl Future<Output = T>) -> T {
        tokio::pin!(response);
        if let Ok(received) = timeout(usual, &mut response).await {
            return received;
        }
        *self.late_at.lock() = Some(Instant::now());
        response.await
    }
}

/// Sends a request over the first of `connections`, and over one more each time that `delay` passes without a response
/// or an attempt fails. A connection for which `is_usable` returns false is skipped until it returns true. Returns the
/// first response and the connection that it came over, or the last error if all attempts failed. The first attempt
/// has `grace` more time.
pub(crate) async fn hedged<T, F>(
    connections: Vec<usize>,
    grace: Duration,
    delay: Duration,
    is_usable: impl Fn(usize) -> bool,
    send: impl Fn(usize) -> F,
) -> (Option<usize>, Result<T, RequestError>)
where
    F: Future<Output = Result<T, RequestError>>,
{
    let mut sent = FuturesUnordered::new();
    let mut unused = connections;
    let attempt = |index: usize| {
        let sending = send(index);
        async move { (index, sending.await) }
    };

    if unused.is_empty() {
        return (None, Err(RequestError::NotSent("there is no connection to the member".into())));
    }

    sent.push(attempt(unused.remove(0)));
    let mut next_attempt_at = Instant::now() + grace + delay;
    loop {
        let failed = tokio::select! {
            biased;
            Some((index, response)) = sent.next() => match response {
                Err(error @ (RequestError::NotSent(_) | RequestError::Lost(_))) => Some(error),
                response => return (Some(index), response),
            },
            () = sleep_until(next_attempt_at), if !unused.is_empty() => None,
        };

        let usable = unused.iter().position(|index| is_usable(*index));
        match (usable, failed) {
            (Some(at), _) => sent.push(attempt(unused.remove(at))),
            (None, Some(error)) if sent.is_empty() => return (None, Err(error)),
            (None, _) => {}
        }
        next_attempt_at = Instant::now() + delay;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tokio::time::sleep;

    const DELAY: Duration = Duration::from_millis(20);

    fn lost() -> RequestError {
        RequestError::Lost("cut".into())
    }

    /// Sends a request over connections that answer or fail after so many ms; returns the outcome and the connections
    /// used.
    async fn hedged_requests(
        connections: &[(u64, Result<u32, RequestError>)],
        is_usable: impl Fn(usize) -> bool,
    ) -> (Option<usize>, Result<u32, RequestError>, Vec<usize>) {
        let sent = Mutex::new(Vec::new());
        let all: Vec<usize> = (0..connections.len()).collect();
        let (index, response) = hedged(all, Duration::ZERO, DELAY, is_usable, |index| {
            sent.lock().unwrap().push(index);
            let (ms, response) = connections[index].clone();
            async move {
                sleep(Duration::from_millis(ms)).await;
                response
            }
        })
        .await;
        (index, response, sent.into_inner().unwrap())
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
        let send = |index: usize| async move { if index == 1 { Ok(index) } else { Err(lost()) } };
        assert_eq!(hedged(vec![0, 1], far, far, |_| true, send).await, (Some(1), Ok(1)));
        let outcome =
            hedged_requests(&[(0, Err(RequestError::NotSent("refused".into()))), (0, Err(lost()))], |_| true)
                .await;
        assert_eq!(outcome, (None, Err(lost()), vec![0, 1]));
    }

    #[tokio::test]
    async fn a_request_is_not_repeated_during_its_grace() {
        let send = |index: usize| async move {
            sleep(if index == 0 { DELAY * 3 } else { Duration::ZERO }).await;
            Ok(index)
        };
        assert_eq!(
            hedged(vec![0, 1], Duration::from_secs(3600), DELAY, |_| true, send).await,
            (Some(0), Ok(0))
        );
    }

    #[tokio::test]
    async fn an_answer_counts_as_late_before_it_comes_and_for_a_while() {
        let member = Punctuality::default();
        assert_eq!(member.watch(DELAY, async { 7 }).await, 7);
        assert!(member.is_punctual(Instant::now()));

        let never = member.watch(Duration::ZERO, std::future::pending::<()>());
        assert!(timeout(DELAY, never).await.is_err());
        assert!(!member.is_punctual(Instant::now()));
        assert!(member.is_punctual(Instant::now() + LOSSY_PERIOD));
    }

    #[tokio::test]
    async fn a_refusal_counts_as_an_answer() {
        let no = Err(RequestError::NotLeader(Some(2)));
        let outcome = hedged_requests(&[(0, no.clone()), (0, Ok(1))], |_| true).await;
        assert_eq!(outcome, (Some(0), no, vec![0]));
    }

    #[tokio::test]
    async fn a_connection_that_may_not_be_used_is_skipped() {
        let outcome = hedged_requests(&[(60, Err(lost())), (0, Ok(2)), (0, Ok(3))], |index| index == 2).await;
        assert_eq!(outcome, (Some(2), Ok(3), vec![0, 2]));
        let outcome = hedged_requests(&[(60, Err(lost())), (0, Ok(2))], |_| false).await;
        assert_eq!(outcome, (None, Err(lost()), vec![0]));
    }
}
