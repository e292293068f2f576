//! Waits for something rare beside a session's data, at little cost for each chunk.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Wakes the task, and records that the event did so.
struct EventWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for EventWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Like awaiting `event`, but it is polled only at first and after it has woken the task. A task polls all that it
/// waits for whenever data arrives, and each poll of a token or a channel takes locks that all sessions share.
pub async fn rare_event<F: Future>(event: F) -> F::Output {
    let mut event = pin!(event);
    let mut known: Option<Arc<EventWaker>> = None;
    let woken = poll_fn(|context| {
        if known.as_ref().is_some_and(|waker| !waker.task.will_wake(context.waker())) {
            known = None;
        }
        let waker = known.get_or_insert_with(|| {
            Arc::new(EventWaker { is_woken: AtomicBool::new(true), task: context.waker().clone() })
        });

        if !waker.is_woken.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(waker));
        event.as_mut().poll(&mut Context::from_waker(&waker))
    });
    woken.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    #[tokio::test]
    async fn other_work_of_the_task_does_not_poll_the_event() {
        // This runs in a task, whose waker `will_wake` always recognises.
        let task = tokio::spawn(async {
            let (happen, happened) = oneshot::channel::<u8>();
            let mut happened = pin!(happened);
            let mut polls = 0;
            let counted = poll_fn(|context| {
                polls += 1;
                happened.as_mut().poll(context)
            });

            let work = async {
                for _ in 0..10 {
                    yield_now().await;
                }
                happen.send(7).unwrap();
            };
            let (result, ()) = tokio::join!(rare_event(counted), work);
            (result, polls)
        });
        assert_eq!(task.await.unwrap(), (Ok(7), 2));
    }

    #[tokio::test]
    async fn the_task_that_polled_last_is_woken() {
        let (happen, happened) = oneshot::channel::<u8>();
        let mut event = Box::pin(rare_event(happened));
        assert!(event.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());

        let waiting = tokio::spawn(event);
        yield_now().await;
        happen.send(7).unwrap();
        let result = tokio::time::timeout(Duration::from_secs(20), waiting).await;
        assert_eq!(result.unwrap().unwrap(), Ok(7));
    }
}
