//! The same containers on a real Podman, behind Docker's API on a socket of its own.

#[expect(clippy::duplicate_mod, reason = "the same tests run on both engines")]
#[path = "containers/mod.rs"]
mod containers;

use crate::engine::{TestEngine, podman};

/// With control groups of version 1, Podman 4.3's monitor reports an OOM kill in the folder in which the service
/// was started, but Podman looks elsewhere.
const REPORTS_OOM: bool = false;

async fn set_up() -> TestEngine {
    let socket = podman::socket().await;
    TestEngine::on(socket, Some(podman::cgroup_parent())).await
}
