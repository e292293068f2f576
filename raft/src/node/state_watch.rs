//! The applied state, for those who read it or wait for its changes.

use std::sync::Arc;
use thermidor_model::State;
use tokio::sync::watch::{self, error::RecvError};

/// A view of the applied state that works like a [`watch::Receiver`], except that a reader keeps no lock. With a lock,
/// a second read in the same statement would wait for a change that waits for the first, and consensus would stop.
#[derive(Debug, Clone)]
pub struct StateWatch(watch::Receiver<Arc<State>>);

impl From<watch::Receiver<Arc<State>>> for StateWatch {
    fn from(receiver: watch::Receiver<Arc<State>>) -> Self {
        Self(receiver)
    }
}

impl StateWatch {
    pub fn borrow(&self) -> Arc<State> {
        self.0.borrow().clone()
    }

    /// Returns the current state, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Arc<State> {
        self.0.borrow_and_update().clone()
    }

    /// Waits for a state that was not seen yet. It fails once the member has stopped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.0.changed().await
    }

    pub fn has_changed(&self) -> Result<bool, RecvError> {
        self.0.has_changed()
    }

    pub fn mark_changed(&mut self) {
        self.0.mark_changed();
    }

    pub fn mark_unchanged(&mut self) {
        self.0.mark_unchanged();
    }

    /// Waits for a state of which `is_wanted` is true; the present one counts.
    pub async fn wait_for(
        &mut self,
        mut is_wanted: impl FnMut(&Arc<State>) -> bool,
    ) -> Result<Arc<State>, RecvError> {
        // A loop around this call must not keep other tasks from running.
        tokio::task::consume_budget().await;
        loop {
            let state = self.borrow_and_update();
            if is_wanted(&state) {
                return Ok(state);
            }
            drop(state);
            self.changed().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reader_holds_up_no_change() {
        let (sender, receiver) = watch::channel(Arc::<State>::default());
        let mut watch = StateWatch::from(receiver);
        let first = watch.borrow();

        let next_event = first.next_event + 1;
        sender.send(Arc::new(State { next_event, ..State::default() })).unwrap();
        assert_eq!((first.next_event, watch.borrow().next_event), (next_event - 1, next_event));

        drop(sender);
        assert!(watch.wait_for(|state| state.next_event == next_event).await.is_ok());
        assert!(watch.wait_for(|state| state.next_event > next_event).await.is_err());
    }
}
