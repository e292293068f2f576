//! A volume is removed from a running service: it no longer limits where that service may run.

use super::fixture::*;
use thermidor_model::telemetry::LeaseState;
use thermidor_model::{Command, VolumeName, testing};

#[test]
fn a_volume_removed_from_a_service_does_not_block_its_failover() {
    let old = VolumeName::new("old").unwrap();
    let mut home = Home::declared(|spec| {
        spec.services.get_mut(&mail()).unwrap().volumes.push(testing::mount(old.clone(), "/old"));
        spec.volumes.insert(old.clone(), testing::volume_spec(1 << 30, 3));
    });

    home.demand_w = [(SALON, 100.0), (BUREAU, 5.0), (CAVE, 0.0)].into();
    home.run(5_000);
    assert_eq!(home.active(), Some(SALON));
    home.declare(home_spec());

    // Months later the replicas of `old` were not replaced, and only salon's is left.
    home.state.volumes.get_mut(&old).unwrap().in_sync = [SALON].into();
    home.alive = [BUREAU, CAVE].into();
    home.observed.leader = BUREAU;
    home.now_ms += 3_600_000;
    home.observe();
    home.observed.silent_ms.insert(SALON, 5_000);
    home.observed.leases.insert(mail(), LeaseState::Ended);

    let failed_over = home.commands().iter().any(|c| matches!(c, Command::Activate { .. }));
    assert!(failed_over, "its own volume is in sync in bureau and cave, but: {}", home.sentence());
}
