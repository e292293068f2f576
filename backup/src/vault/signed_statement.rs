//! Statements that a home signs for a friend's vault: lists of what may be deleted, their cancelling, the head of a
//! repository, a new generation or kit. The vault's credentials alone can make none of them.

use super::blob::{BlobKind, BlobName};
use super::head::Head;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use thermidor_model::name::HomeName;
pub use thermidor_transport::SignedStatement;
use thermidor_transport::TransportKey;

/// Prefix of every signed text, so that a signature made for another purpose is invalid here.
const DOMAIN: &[u8] = b"thermidor statement to a vault 1\0";

/// The public key of a home, Ed25519.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeKey(pub [u8; 32]);

/// A home's signing key.
pub struct Signer(Ed25519KeyPair);

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Signer({:?})", self.public())
    }
}

/// Who makes a statement, and for whose vault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HomeAndVault {
    pub home: HomeName,
    /// The friend whose vault keeps the statement.
    pub vault: HomeName,
}

/// A statement of a home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// Format of this record.
    pub version: u8,
    pub home: HomeName,
    /// The vault that the statement is for, so that one friend can't replay it to another.
    pub vault: HomeName,
    pub generation: u64,
    /// The number rises with every statement to this vault, so that nobody can replay an old one.
    pub number: u64,
    /// Folder of the repository, empty for the one at the top.
    pub folder: String,
    pub says: StatementBody,
    /// Only a deletion list has a scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<DeletionScope>,
}

impl Statement {
    /// Returns a statement about the home itself, and so about no repository.
    pub(crate) fn about_home(
        between: &HomeAndVault,
        generation: u64,
        number: u64,
        says: StatementBody,
    ) -> Self {
        let HomeAndVault { home, vault } = between.clone();
        Self { version: VERSION, home, vault, generation, number, folder: String::new(), says, scope: None }
    }
}

/// What a deletion list is valid for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionScope {
    /// The fingerprint of the listing that the list was computed from. Whatever came later may need its blobs.
    pub listing: String,
    /// Whether the home gives the repository up: its last snapshot may go, and the repository itself once it is empty.
    #[serde(default)]
    pub abandons: bool,
}

/// The current format of statements.
pub const VERSION: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatementBody {
    /// These blobs may be deleted once the agreed time has passed.
    Delete(Vec<(BlobKind, BlobName)>),
    /// Cancels the deletion list of that number.
    Cancel(u64),
    /// The current content of the repository.
    Head(Head),
    /// The generation in this statement is the only one: a home of an earlier generation is superseded.
    Mine {
        /// When the generation began, in milliseconds since the Unix epoch, or 0 if that is unknown.
        since: u64,
    },
    /// The home has a new recovery kit: from now on it uses these keys.
    Kit { key: HomeKey, transport: TransportKey },
}

/// Why a signed statement is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// Another key signed the statement, or its text was changed.
    #[error("the signature does not match this home's key and this text")]
    Signature,
    #[error("the statement can't be read: {0}")]
    Unreadable(String),
    #[error(
        "the statement has format {0}, but this program reads format {VERSION}: install the newest version"
    )]
    Version(u8),
    /// The seed is invalid.
    #[error("can't make a signing key")]
    Seed,
}

impl Signer {
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, SignatureError> {
        Ed25519KeyPair::from_seed_unchecked(seed).map(Self).map_err(|_| SignatureError::Seed)
    }

    pub fn public(&self) -> HomeKey {
        let mut key = [0; 32];
        key.copy_from_slice(self.0.public_key().as_ref());
        HomeKey(key)
    }

    pub fn sign(&self, statement: &Statement) -> Result<SignedStatement, SignatureError> {
        let statement =
            serde_json::to_string(statement).map_err(|e| SignatureError::Unreadable(e.to_string()))?;
        let signature = BASE64_STANDARD.encode(self.0.sign(&signed_bytes(&statement)));
        Ok(SignedStatement { statement, signature })
    }
}

impl HomeKey {
    /// Verifies the signature and returns the statement.
    pub fn verify(&self, signed: &SignedStatement) -> Result<Statement, SignatureError> {
        let signature = BASE64_STANDARD.decode(&signed.signature).map_err(|_| SignatureError::Signature)?;
        UnparsedPublicKey::new(&ED25519, self.0)
            .verify(&signed_bytes(&signed.statement), &signature)
            .map_err(|_| SignatureError::Signature)?;

        let statement: Statement =
            serde_json::from_str(&signed.statement).map_err(|e| SignatureError::Unreadable(e.to_string()))?;
        match statement.version {
            VERSION => Ok(statement),
            other => Err(SignatureError::Version(other)),
        }
    }
}

fn signed_bytes(statement: &str) -> Vec<u8> {
    [DOMAIN, statement.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_with_a_valid_signature_is_accepted() {
        let signer = Signer::from_seed(&[7; 32]).unwrap();
        let statement = Statement {
            version: VERSION,
            home: HomeName::new("bob").unwrap(),
            vault: HomeName::new("alice").unwrap(),
            generation: 3,
            number: 9,
            folder: "mail".into(),
            says: StatementBody::Delete(vec![(BlobKind::Data, BlobName::of(b"x"))]),
            scope: None,
        };

        let signed = signer.sign(&statement).unwrap();
        assert_eq!(signer.public().verify(&signed), Ok(statement.clone()));

        let other = Signer::from_seed(&[8; 32]).unwrap().public();
        assert_eq!(other.verify(&signed), Err(SignatureError::Signature));

        let mut changed = signed.clone();
        changed.statement = changed.statement.replace("\"number\":9", "\"number\":8");
        assert_ne!(changed.statement, signed.statement);
        assert_eq!(signer.public().verify(&changed), Err(SignatureError::Signature));

        let newer = signer.sign(&Statement { version: 2, ..statement }).unwrap();
        assert_eq!(signer.public().verify(&newer), Err(SignatureError::Version(2)));
        assert!(!format!("{signer:?}").contains("07, 07"));
    }
}
