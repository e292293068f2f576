//! Seals a declaration that has values in clear, as after an upgrade or a recovery, and then drops the log that had them.
//! `migrate` can't do that, because it has no key.

use crate::command_support::record;
use crate::sealed_declaration::SealedDeclaration;
use anyhow::Context as _;
use std::time::Duration;
use thermidor_model::state::Declared;
use thermidor_model::{Backoff, State};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use thermidor_yaml::without_variables;
use tracing::debug;

const RETRY_DELAY: Duration = Duration::from_secs(5);

fn has_clear_values(declared: &Declared) -> bool {
    declared.spec.has_clear_values() || without_variables(&declared.text).is_some()
}

async fn seal(declaration: &SealedDeclaration, state: &State) -> anyhow::Result<()> {
    record(declaration.node(), declaration.sealing_of_stored(state)?).await
}

/// Seals each stored declaration that has values in clear, and compacts the log afterwards. It runs on every member.
pub struct LateSealer {
    declaration: SealedDeclaration,
    states: StateWatch,
    /// This may be true from the start, because another member may have sealed the values before this worker began.
    log_may_have_values: bool,
    handled: Option<Declared>,
}

impl LateSealer {
    pub fn new(declaration: SealedDeclaration, has_upgraded: bool) -> Self {
        Self {
            states: declaration.node().state(),
            log_may_have_values: has_upgraded || declaration.is_witness(),
            handled: None,
            declaration,
        }
    }
}

impl Worker for LateSealer {
    fn name(&self) -> &'static str {
        "late-sealing"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(RETRY_DELAY))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        if state.declared == self.handled {
            return Ok(());
        }

        if state.declared.as_ref().is_some_and(has_clear_values) {
            self.log_may_have_values = true;
            if !self.declaration.is_witness()
                && let Err(error) = seal(&self.declaration, &state).await
            {
                // Usually another radiator has been faster.
                debug!("the stored declaration was not sealed here: {error:#}");
                tokio::time::sleep(RETRY_DELAY).await;
                return Ok(());
            }
        } else if self.log_may_have_values {
            self.declaration
                .node()
                .compact_log()
                .await
                .context("can't drop old entries of the home's log yet")?;
            self.log_may_have_values = false;
        }

        self.handled.clone_from(&state.declared);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| state.declared != self.handled).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::fs;
    use thermidor_model::Command;
    use thermidor_model::spec::SealedValues;
    use thermidor_model::testing::declare;
    use thermidor_testing::small_home::SmallHome;

    const TEXT: &str = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\n\
        presence: { http: \"http://probe/hunter2\" }\nnotify: { ntfy: \"https://ntfy.example/hunter2\" }\n\
        services: { notes: { image: n, command: [ serve, hunter2 ] } }\n";

    fn is_on_disk(home: &SmallHome) -> bool {
        let files = fs::read_dir(home.paths.data.join("raft")).unwrap();
        // A shorter log may take the log's place meanwhile.
        let mut contents = files.filter_map(|file| fs::read(file.unwrap().path()).ok());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains("hunter2"))
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_home_with_values_in_clear_seals_them_and_drops_them_from_its_disk() {
        let clear = thermidor_yaml::parse(TEXT, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files);
        let clear = clear.unwrap().0;
        for has_sealed_services in [false, true] {
            let home = SmallHome::new().await;
            let mut command = declare(&home.state(), clear.clone());
            let Command::Declare { text, spec, sealed, .. } = &mut command else { unreachable!() };
            TEXT.clone_into(text);
            if has_sealed_services {
                let mut values = SealedValues::take(spec, &[1; 32]);
                values.open_settings(spec);
                values.take_text(text, &TEXT.replace("serve, hunter2", "\"(sealed)\""), &[1; 32]);
                let name = thermidor_model::spec::VALUES_SECRET;
                let values = crate::home_keys::seal(&home.node, name, &serde_json::to_vec(&values).unwrap());
                sealed.insert(name.to_owned(), values.unwrap());
            }

            home.apply(command).await;
            assert!(is_on_disk(&home));

            let declaration = SealedDeclaration::new(home.node.clone());
            let workers = thermidor_worker::Workers::default();
            workers.spawn(LateSealer::new(declaration.clone(), false));
            let lost = async {
                while is_on_disk(&home) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), lost).await.unwrap();
            workers.shutdown().await;

            let opened = declaration.opened_state(&home.state()).declared.unwrap();
            assert_eq!(opened, Declared { revision: 1, text: TEXT.to_owned(), spec: clear.clone() });
            assert_eq!(declaration.state_with_settings().spec().unwrap().heating, clear.heating);
        }
    }
}
