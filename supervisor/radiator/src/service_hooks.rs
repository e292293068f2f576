//! What features do when a service starts or stops, or its volumes are detached. The daemon passes these hooks in.

use super::containers::Containers;
use super::observed::SharedObserved;
use futures::future::BoxFuture;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::{ServiceName, State, VolumeName};

pub type HookWork<'a> = BoxFuture<'a, anyhow::Result<()>>;

/// Yields what is left of the grace period, or `None` if the service gets all of it.
pub type StopRequest<'a> = BoxFuture<'a, Option<Duration>>;

#[derive(Clone, Copy)]
pub struct ServiceHooks {
    /// Its last argument starts the containers.
    pub around_start:
        for<'a> fn(&'a Paths, &'a SharedObserved, &'a State, &'a ServiceName, HookWork<'a>) -> HookWork<'a>,
    /// May ask a service to shut down before it gets a signal. The last argument is the id of its first process.
    pub before_stop: for<'a> fn(&'a Containers, &'a ServiceName, &'a ServiceSpec, u32) -> StopRequest<'a>,
    pub before_detach: for<'a> fn(&'a Paths, &'a VolumeName) -> HookWork<'a>,
}
