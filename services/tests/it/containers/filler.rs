//! Filler's quota on a service's container.

use super::set_up;
use crate::engine::AsService as _;
use crate::engine::{TIMEOUT, name, script};
use std::time::{Duration, Instant};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{ContainerSpec, cgroup_of};

/// Returns the group's CPU quota in microseconds, which is the first field of its file.
fn quota(group: &CpuGroup) -> Option<String> {
    let read = |file: &&str| std::fs::read_to_string(group.folder().join(file)).ok();
    let text = ["cpu.max", "cpu.cfs_quota_us"].iter().find_map(read)?;
    text.split_whitespace().next().map(str::to_owned)
}

#[tokio::test]
async fn a_quota_slows_a_container_without_changing_it_and_is_lifted_for_its_stop() {
    let fixture = set_up().await;
    let batch = name("batch");
    let plan = ContainerSpec { cpus_max: Some(0.5), ..script("batch", "trap : TERM; while :; do :; done") };
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    let cgroup = cgroup_of(fixture.engine.start_service(&batch, 1).await.unwrap().pid.unwrap()).unwrap();
    let group = CpuGroup::of_container(cgroup.folder());

    group.throttle(0.1).unwrap();
    let began = Instant::now();
    let before_ns = cgroup.cpu_ns().unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let cores = Duration::from_nanos(cgroup.cpu_ns().unwrap() - before_ns).div_duration_f64(began.elapsed());

    assert!(cores < 0.2, "{cores}");
    assert!(fixture.engine.is_service_current(&plan).await);

    // The script ignores SIGTERM, so the stop goes on until the container is killed.
    let (stopped, ()) = tokio::join!(fixture.engine.stop(&batch, TIMEOUT), async {
        // Its own limit is in the group below.
        while !matches!(quota(&group).as_deref(), Some("max" | "-1")) {
            assert!(began.elapsed() < TIMEOUT, "its quota is {:?}", quota(&group));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        fixture.engine.kill(&batch).await.unwrap();
    });
    stopped.unwrap();
}
