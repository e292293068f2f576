//! The configuration file of a vault's container: this home's friends and the terms agreed with each.

use crate::recovery_kit::{kit, previous_kit};
use std::collections::BTreeMap;
use thermidor_backup::vault::HomeKey;
use thermidor_backup::vault_process::{FriendConfig, VaultConfig};
use thermidor_host::time_zone;
use thermidor_model::ServiceName;
use thermidor_model::friends::Friend;
use thermidor_model::name::HomeName;
use thermidor_model::spec::VaultSpec;
use thermidor_model::state::State;
use thermidor_raft::Node;
use thermidor_transport::TransportKey;
use tracing::info;

/// How long data that a friend has announced for deletion is kept.
const KEEP_S: u64 = 14 * 86_400;

/// Writes the confirmed friends and this home's key. Without a recovery kit there is neither a key nor a friend,
/// and the vault waits for its first file.
pub fn write(
    node: &Node,
    state: &State,
    name: &ServiceName,
    settings: &VaultSpec,
    folder: &std::path::Path,
) -> anyhow::Result<()> {
    let (Some(kit), Some(home)) = (kit(node)?, state.home.clone()) else { return Ok(()) };

    let (zone_name, rule) =
        state.time_zone.clone().map_or_else(time_zone::of_machine, |it| (it.name, it.rule));
    time_zone::write(folder, zone_name.as_deref(), &rule)?;

    let friends = confirmed_friend_configs(state, settings);
    let removed = state.parted.keys().filter(|home| !friends.contains_key(*home)).cloned().collect();
    let mut config =
        VaultConfig::new(home, state.generation, &kit.transport()?, friends).with_removed_homes(removed);
    if let Some(previous) = previous_kit(node, state)? {
        config = config.with_previous_key(&previous.transport()?);
    }
    config.passes.clone_from(&settings.passes);

    for (service, mail) in state.mail_services() {
        let holding = state.mail.get(service).map(|records| records.holding.clone()).unwrap_or_default();
        for friend in &mail.features.holds_for {
            if let Some(offer) = holding.offer(mail, friend) {
                config.hold_offers.entry(friend.clone()).or_insert(offer);
            }
        }
    }

    if config.write(folder)? {
        info!(service = %name, "wrote the vault's configuration, with {} friends", config.friends.len());
    }
    Ok(())
}

/// The friends that space is lent to, with their terms.
fn confirmed_friend_configs(state: &State, settings: &VaultSpec) -> BTreeMap<HomeName, FriendConfig> {
    let confirmed = state.friends.iter().filter(|(_, friend)| friend.is_confirmed());
    confirmed.map(|(home, friend)| (home.clone(), friend_config(home, friend, settings))).collect()
}

fn friend_config(home: &HomeName, friend: &Friend, settings: &VaultSpec) -> FriendConfig {
    let (quota, terms) = settings.terms(home);
    FriendConfig {
        transport: TransportKey(friend.identity.transport.0),
        key: HomeKey(friend.identity.key.0),
        generation: friend.identity.generation,
        quota,
        keep_s: KEEP_S,
        up: terms.up_bytes_s,
        up_by_hours: terms.up_by_hours,
        down: terms.down_bytes_s,
        windows: terms.hours.iter().map(|window| (window.from, window.to)).collect(),
        calls_us: friend.identity.calls_us.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::UploadLimit;
    use thermidor_model::friends::{FriendIdentity, PublicKey};
    use thermidor_model::spec::VaultTermsSpec;

    #[test]
    fn only_confirmed_friends_get_space() {
        let friend = |n: u8, confirmed_ms| Friend {
            identity: FriendIdentity {
                key: PublicKey([n; 32]),
                transport: PublicKey([n + 1; 32]),
                generation: 2,
                addresses: vec![],
                calls_us: None,
            },
            words: std::array::from_fn(|_| "word".to_owned()),
            confirmed_ms,
            claimed_generation: Some(3),
            kit_claims: vec![],
        };
        let name = |name: &str| HomeName::new(name).unwrap();
        let mut state = State::default();
        state.friends.insert(name("alice"), friend(1, Some(5)));
        state.friends.insert(name("bob"), friend(7, None));
        let limit = UploadLimit { hours: None, bytes_s: 7 };
        let terms = VaultTermsSpec { up_by_hours: vec![limit], ..VaultTermsSpec::default() };
        let settings =
            VaultSpec { lend_bytes: 9, friends: [(name("alice"), terms)].into(), ..VaultSpec::default() };

        let lent = confirmed_friend_configs(&state, &settings);
        assert_eq!(lent.keys().collect::<Vec<_>>(), [&name("alice")]);
        let alice = &lent[&name("alice")];
        assert_eq!(alice.up_by_hours, [limit]);
        // A generation that it only claims does not count until a person has confirmed it.
        assert_eq!((alice.quota, alice.generation, alice.transport.0[0], alice.key.0[0]), (9, 2, 2, 1));
    }
}
