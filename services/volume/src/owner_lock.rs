//! A lock around the owner of a protocol's state machine. The thread that has something for the owner takes the lock
//! and handles it completely, because a change of thread costs more than most of these steps.

use parking_lot::Mutex;
use std::sync::Arc;

/// The owner, while its role lasts.
#[derive(Debug)]
pub struct OwnerLock<O>(Arc<Mutex<Option<O>>>);

impl<O> Clone for OwnerLock<O> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<O> OwnerLock<O> {
    /// Creates the owner with `make`, which gets a copy of this lock for answers that arrive later.
    pub fn new(make: impl FnOnce(Self) -> O) -> Self {
        let this = Self(Arc::default());
        let owner = make(this.clone());
        *this.0.lock() = Some(owner);
        this
    }

    /// Passes something to the owner and returns the result; returns `input` if the role has ended.
    pub fn deliver<T, R>(&self, input: T, handle: impl FnOnce(&mut O, T) -> R) -> Result<R, T> {
        match &mut *self.0.lock() {
            Some(owner) => Ok(handle(owner, input)),
            None => Err(input),
        }
    }

    /// Ends the role if its owner agrees.
    pub fn end_if(&self, may_end: impl FnOnce(&mut O) -> bool) -> Option<O> {
        let mut owner = self.0.lock();
        if owner.as_mut().is_some_and(may_end) { owner.take() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_handled_until_the_role_ends_and_returned_afterwards() {
        let owner_lock = OwnerLock::new(|_| vec![1]);
        let push = |owner: &mut Vec<i32>, input| {
            owner.push(input);
            owner.len()
        };
        assert_eq!(owner_lock.deliver(2, push), Ok(2));
        assert_eq!(owner_lock.end_if(|owner| owner.len() > 2), None);
        assert_eq!(owner_lock.clone().end_if(|owner| owner.len() == 2), Some(vec![1, 2]));
        assert_eq!(owner_lock.deliver(3, push), Err(3));
    }
}
