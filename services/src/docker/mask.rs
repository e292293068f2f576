//! The engine repeats what it was given, such as the password among a mount's options, and so do builds and health tests.
//! Their words end in `status`, in events and in mail, so they are masked as they arrive.

use super::{Engine, EngineError};
use std::sync::Arc;
use thermidor_model::spec::ValueMask;

impl Engine {
    /// The same engine, which also masks the values that `mask` gives at the time.
    pub fn with_mask(self, mask: impl Fn() -> Arc<ValueMask> + Send + Sync + 'static) -> Self {
        Self { mask: Arc::new(mask), ..self }
    }

    pub(super) fn masked(&self, text: &str) -> String {
        if text.is_empty() { String::new() } else { (self.mask)().apply(text) }
    }

    pub(super) fn masked_error(&self, mut error: EngineError) -> EngineError {
        if let EngineError::Refused { why, .. }
        | EngineError::Garbled { why, .. }
        | EngineError::Image { why, .. } = &mut error
        {
            *why = self.masked(why);
        }
        error
    }
}
