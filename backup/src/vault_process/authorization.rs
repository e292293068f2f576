//! Decides who a caller is and what it may do, by its key and its generation. Nothing here does I/O.

use super::config::VaultConfig;
use crate::vault::Caller;
use thermidor_model::name::HomeName;
use thermidor_transport::TransportKey;

/// The generation that a home shows when it has nothing but its recovery kit: it may read.
pub const RECOVERING_GENERATION: u64 = 0;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    pub friend: HomeName,
    /// The generation of the friend that a person here has confirmed.
    pub believed: u64,
    /// Whether the friend may only read, because it shows a higher generation than the confirmed one, or
    /// `RECOVERING_GENERATION`.
    pub read_only: bool,
}

impl Access {
    pub fn caller(&self) -> Caller {
        let friend = self.friend.clone();
        if self.read_only { Caller::ProvedToRead(friend) } else { Caller::Proved(friend) }
    }
}

/// Why a home may not use the vault. The error's text is sent to that home.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    #[error("this is {0}'s own vault: it works, and only friends may use it")]
    OwnVault(HomeName),
    #[error("{0} lends no space to this home (or no longer does): pair the homes again")]
    Stranger(HomeName),
    #[error("this home was recovered or rescued elsewhere, and only that newer home is accepted here")]
    Outlived { confirmed: u64, claimed: u64 },
}

/// Finds the friend with this key, and decides what it may do.
pub fn authorize(config: &VaultConfig, key: TransportKey, generation: u64) -> Result<Access, AccessRefusal> {
    let Some((friend, agreed)) = config.friend_with(key) else {
        if config.transport().is_some_and(|own| own.public() == key) {
            return Err(AccessRefusal::OwnVault(config.home.clone()));
        }
        return Err(AccessRefusal::Stranger(config.home.clone()));
    };

    // A home that is being recovered from its kit does not know its generation before it has read its backups.
    let is_recovering = generation == RECOVERING_GENERATION;
    if generation < agreed.generation && !is_recovering {
        return Err(AccessRefusal::Outlived { confirmed: agreed.generation, claimed: generation });
    }

    let friend = friend.clone();
    let believed = agreed.generation;
    Ok(Access { friend, believed, read_only: generation > believed || is_recovering })
}

/// Returns the friend if it shows an earlier generation than the confirmed one. Such a friend is sent the claim of the
/// later generation.
pub fn friend_of_earlier_generation(
    config: &VaultConfig,
    key: TransportKey,
    generation: u64,
) -> Option<HomeName> {
    let (friend, agreed) = config.friend_with(key)?;
    (generation < agreed.generation && generation != RECOVERING_GENERATION).then(|| friend.clone())
}

#[cfg(test)]
mod tests {
    use super::super::config::FriendConfig;
    use super::*;
    use crate::vault::HomeKey;
    use thermidor_transport::TransportKeyPair;
    use zeroize::Zeroizing;

    #[test]
    fn a_higher_generation_gets_read_access_and_a_lower_one_is_refused() {
        let own = TransportKeyPair::from_seed(Zeroizing::new([1; 32])).unwrap();
        let bob = TransportKey([2; 32]);
        let other = TransportKey([3; 32]);
        let agreed = FriendConfig {
            transport: bob,
            key: HomeKey([0; 32]),
            generation: 3,
            quota: 1,
            keep_s: 1,
            up: None,
            up_by_hours: Vec::new(),
            down: None,
            windows: vec![],
            calls_us: None,
        };
        let name = |name: &str| HomeName::new(name).unwrap();
        let config = VaultConfig::new(name("alice"), 1, &own, [(name("bob"), agreed)].into());

        let access = |read_only| Ok(Access { friend: name("bob"), believed: 3, read_only });
        assert_eq!(authorize(&config, bob, 3), access(false));
        assert_eq!(authorize(&config, bob, 4), access(true));
        assert_eq!(
            access(true),
            authorize(&config, bob, RECOVERING_GENERATION),
            "it does not know its generation before it has read its backups"
        );

        let low = authorize(&config, bob, 2).unwrap_err().to_string();
        assert!(low.contains("recovered or rescued elsewhere"), "{low}");
        assert_eq!(friend_of_earlier_generation(&config, bob, 2), Some(name("bob")));
        for (key, generation) in [(bob, 3), (bob, 4), (bob, RECOVERING_GENERATION), (other, 1)] {
            assert_eq!(friend_of_earlier_generation(&config, key, generation), None);
        }

        assert_eq!(
            authorize(&config, other, 3).unwrap_err().to_string(),
            "alice lends no space to this home (or no longer does): pair the homes again"
        );
        let itself = authorize(&config, own.public(), 1).unwrap_err().to_string();
        assert_eq!(itself, "this is alice's own vault: it works, and only friends may use it");
    }
}
