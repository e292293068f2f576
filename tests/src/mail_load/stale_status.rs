//! A radiator that the leader can't reach yet still answers `status`, from the state that it last got. The home must not
//! count as healed then: replicas catch up only while their service runs, so the check of the replicas would wait forever.

use super::QUIET_PERIOD;
use super::faults::{Fault, FaultKind, RadiatorRole};
use super::home::MailHome;
use anyhow::{Context, Result};

/// The old state does not show in every round.
const ROUNDS: u32 = 6;
const OTHER_ADDRESS: Fault =
    Fault { kind: FaultKind::OtherAddress, whose: RadiatorRole::Standby, after_ms: 0, lasts_ms: 6_000 };

/// Checks the replicas as soon as the home counts as healed after a standby has got its address back.
pub fn check_replicas_after_an_address_change(test: &str) -> Result<()> {
    let home = MailHome::form(test)?;
    for round in 0..ROUNDS {
        home.cause_faults(&[OTHER_ADDRESS], &|text| println!("{text}"))?;
        std::thread::sleep(QUIET_PERIOD);
        home.wait_until_healed()?;
        home.detach_and_check().with_context(|| format!("round {round}"))?;
    }
    Ok(())
}
