//! Seals a declaration that has values in clear, as after an upgrade or a recovery, and then drops the log that had them.
//! `migrate` can't do that, because it has no key.

use crate::command_support::record;
use crate::sealed_declaration::SealedDeclaration;
use std::time::Duration;
use thermidor_model::State;
use thermidor_model::state::Declared;
use thermidor_yaml::without_variables;
use tracing::{debug, warn};

const RETRY_DELAY: Duration = Duration::from_secs(5);

fn has_clear_values(declared: &Declared) -> bool {
    declared.spec.has_clear_values() || without_variables(&declared.text).is_some()
}

async fn seal(declaration: &SealedDeclaration, state: &State) -> anyhow::Result<()> {
    record(declaration.node(), declaration.sealing_of_stored(state)?).await
}

/// Runs on every member, for as long as the daemon lives.
pub async fn run(declaration: SealedDeclaration, has_upgraded: bool) {
    let node = declaration.node();
    let mut states = node.state();
    // Another member may have sealed the values before this task began.
    let mut log_may_have_values = has_upgraded || declaration.is_witness();
    let mut handled: Option<Declared> = None;
    while let Ok(state) = states.wait_for(|state| state.declared != handled).await {
        if state.declared.as_ref().is_some_and(has_clear_values) {
            log_may_have_values = true;
            if !declaration.is_witness()
                && let Err(why) = seal(&declaration, &state).await
            {
                // Usually another radiator has been faster.
                debug!("the stored declaration was not sealed here: {why:#}");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        } else if log_may_have_values {
            if let Err(why) = node.compact_log().await {
                warn!("can't drop old entries of the home's log yet: {why}");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            log_may_have_values = false;
        }
        handled.clone_from(&state.declared);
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
            let sealing = tokio::spawn(run(declaration.clone(), false));
            let lost = async {
                while is_on_disk(&home) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), lost).await.unwrap();
            sealing.abort();

            let opened = declaration.opened_state(&home.state()).declared.unwrap();
            assert_eq!(opened, Declared { revision: 1, text: TEXT.to_owned(), spec: clear.clone() });
            assert_eq!(declaration.state_with_settings().spec().unwrap().heating, clear.heating);
        }
    }
}
