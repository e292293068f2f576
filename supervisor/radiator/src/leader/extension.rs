//! The only voter extends the leases before its daemon stops, because no other member can renew them.

use super::{Leader, PROPOSE_MAX};
use anyhow::{bail, ensure};
use std::time::Duration;
use thermidor_host::slowness::stretched;
use thermidor_host::ticks::within;
use thermidor_model::{Feature, Outcome};

impl Leader {
    /// Returns once every guard has its long leases. Does nothing on other members.
    pub async fn extend_leases(&self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let alone = self.leadership().ok().filter(|it| it.voters.iter().eq([&self.node.id()]));
        let Some(leadership) = alone.filter(|_| state.has(Feature::LeaseExtension)) else { return Ok(()) };
        let command = self.book(&leadership)?.ledger.begin_extension(&state);
        let deadline = within(stretched(PROPOSE_MAX));
        if let Outcome::Refused(refusal) = self.node.propose_as_leader(command, deadline).await? {
            bail!("{refusal}");
        }
        while !self.book(&leadership)?.ledger.is_extension_confirmed() {
            ensure!(tokio::time::Instant::now() < deadline, "a guard has not confirmed them");
            tokio::time::sleep(Duration::from_millis(state.timing.renew_ms / 2)).await;
        }
        Ok(())
    }
}
