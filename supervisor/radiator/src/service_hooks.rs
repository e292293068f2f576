//! What restores do around the start of a service and before its volumes are detached. The daemon passes it in.

use super::observed::SharedObserved;
use futures::future::BoxFuture;
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State, VolumeName};

pub type HookWork<'a> = BoxFuture<'a, anyhow::Result<()>>;

#[derive(Clone, Copy)]
pub struct ServiceHooks {
    /// Its last argument starts the containers.
    pub around_start:
        for<'a> fn(&'a Paths, &'a SharedObserved, &'a State, &'a ServiceName, HookWork<'a>) -> HookWork<'a>,
    pub before_detach: for<'a> fn(&'a Paths, &'a VolumeName) -> HookWork<'a>,
}
