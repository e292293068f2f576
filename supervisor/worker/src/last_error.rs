//! Keeps each worker's last warning. Many workers go on with the next service after a failure, so their rounds succeed,
//! and only their log shows that something is wrong.

use crate::status::{LoggedError, SharedStatus};
use std::fmt::Debug;
use thermidor_host::clock::unix_ms;
use tracing::field::Field;
use tracing::{Event, Level, Span, Subscriber};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer, Registry};

/// A layer of the log that copies the warnings in a worker's span to its status.
pub struct LastErrorLayer;

/// Makes the warnings in `span` go to `status`.
pub(crate) fn attach(span: &Span, status: &SharedStatus) {
    span.with_subscriber(|(id, subscriber)| {
        if let Some(span) = subscriber.downcast_ref::<Registry>().and_then(|registry| registry.span(id)) {
            span.extensions_mut().insert(status.clone());
        }
    });
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LastErrorLayer {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if ![Level::WARN, Level::ERROR].contains(event.metadata().level()) {
            return;
        }

        let Some(mut spans) = context.event_scope(event) else { return };
        if let Some(status) = spans.find_map(|span| span.extensions().get::<SharedStatus>().cloned()) {
            let error = LoggedError { at_ms: unix_ms(), text: text_of(event) };
            status.lock().last_error = Some(error);
        }
    }
}

/// The message and the fields, as the log shows them.
fn text_of(event: &Event<'_>) -> String {
    let mut parts = Vec::new();
    event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
        "message" => parts.insert(0, format!("{value:?}")),
        name => parts.push(format!("{name}={value:?}")),
    });
    parts.join(" ")
}
