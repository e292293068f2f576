//! A recovered or rescued home signs a claim, with its recovery kit, that its generation is the only one. Its friends'
//! vaults keep the claim and send it to an earlier generation of the home that connects. Only this signed claim makes
//! the earlier generation stop: what a vault itself reports stops nobody.

use crate::vault::HomeAndVault;
use crate::vault::{HomeKey, SignatureError, SignedStatement, Signer, Statement, StatementBody};
use thermidor_model::name::{HomeName, UnixMs};

/// A later generation of this home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaterGeneration {
    pub generation: u64,
    /// When the generation began, by its own clock, in milliseconds since the Unix epoch; 0 if that is unknown.
    pub since: UnixMs,
}

/// Why a claim is ignored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// This home's kit did not sign the claim.
    #[error(transparent)]
    NotBelieved(#[from] SignatureError),
    /// The claim is signed, but for another vault, or another home has the same kit.
    #[error("the claim was made by {home} for {vault}")]
    Elsewhere { home: HomeName, vault: HomeName },
    /// This home signed the statement, but it is not a claim.
    #[error("the statement is not a claim about a generation")]
    Other,
    /// The claim is about the present generation or an earlier one, for example because an old one is repeated.
    #[error("the claim is about generation {0}, which is not later than this one")]
    NotLater(u64),
}

/// Signs the claim for one vault.
pub fn sign(
    signer: &Signer,
    between: &HomeAndVault,
    later: LaterGeneration,
) -> Result<SignedStatement, SignatureError> {
    let LaterGeneration { generation, since } = later;
    signer.sign(&Statement::about_home(between, generation, generation, StatementBody::Mine { since }))
}

/// Verifies a claim that a vault has sent, and returns its generation if that is later than `own_generation`.
pub fn verify(
    signed: &SignedStatement,
    key: &HomeKey,
    between: &HomeAndVault,
    own_generation: u64,
) -> Result<LaterGeneration, ClaimError> {
    let statement = key.verify(signed)?;
    let StatementBody::Mine { since } = statement.says else { return Err(ClaimError::Other) };
    let Statement { home, vault, generation, .. } = statement;

    if home != between.home || vault != between.vault {
        return Err(ClaimError::Elsewhere { home, vault });
    }
    if generation <= own_generation {
        return Err(ClaimError::NotLater(generation));
    }
    Ok(LaterGeneration { generation, since })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vault::{Head, VERSION};

    fn name(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    fn between() -> HomeAndVault {
        HomeAndVault { home: name("maison"), vault: name("alpes") }
    }

    fn signer(n: u8) -> Signer {
        Signer::from_seed(&[n; 32]).unwrap()
    }

    #[test]
    fn only_claims_of_a_later_generation_are_accepted() {
        let key = signer(7).public();
        let later = LaterGeneration { generation: 3, since: 99 };
        let claim = sign(&signer(7), &between(), later).unwrap();
        for own in [1, 2] {
            assert_eq!(verify(&claim, &key, &between(), own), Ok(later));
        }
        // An equal generation is this home's own claim; a lower one is an old claim.
        for own in [3, 4, u64::MAX] {
            assert_eq!(verify(&claim, &key, &between(), own), Err(ClaimError::NotLater(3)));
        }
    }

    #[test]
    fn forged_and_changed_generation_claims_are_refused() {
        let key = signer(7).public();
        let later = LaterGeneration { generation: 3, since: 99 };
        // A hostile friend signs with its own key, or changes a claim.
        let forged = sign(&signer(8), &between(), later).unwrap();
        let signature = Err(ClaimError::NotBelieved(SignatureError::Signature));
        assert_eq!(verify(&forged, &key, &between(), 1), signature);
        let mut changed = sign(&signer(7), &between(), LaterGeneration { generation: 1, since: 0 }).unwrap();
        changed.statement = changed.statement.replace("\"generation\":1", "\"generation\":9");
        assert!(changed.statement.contains("\"generation\":9"));
        assert_eq!(verify(&changed, &key, &between(), 1), signature);
        let bare = SignedStatement { signature: String::new(), ..changed };
        assert_eq!(verify(&bare, &key, &between(), 1), signature);

        // The claim belongs to another home, or to another vault.
        let claim = sign(&signer(7), &between(), later).unwrap();
        let other_home = HomeAndVault { home: name("chalet"), ..between() };
        let other_vault = HomeAndVault { vault: name("carol"), ..between() };
        for other in [other_home, other_vault] {
            let verified = verify(&claim, &key, &other, 1);
            assert!(matches!(verified, Err(ClaimError::Elsewhere { .. })), "{verified:?}");
        }

        // Another kind of statement has the home's own signature, and names a later generation.
        let head = Statement {
            version: VERSION,
            home: name("maison"),
            vault: name("alpes"),
            generation: 3,
            number: 3,
            folder: String::new(),
            says: StatementBody::Head(Head::default()),
            scope: None,
        };
        let head = signer(7).sign(&head).unwrap();
        assert_eq!(verify(&head, &key, &between(), 1), Err(ClaimError::Other));
    }
}
