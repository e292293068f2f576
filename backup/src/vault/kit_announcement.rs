//! The announcement that a home's recovery kit was replaced. It is signed with the kit that the friend knows and with
//! the new one, so that nobody can announce somebody else's keys. A thief with the old paper could make one too: the
//! friend's home records the announcement, shows four words, and uses the new keys once a person has compared the
//! words.

use super::signed_statement::{HomeKey, SignatureError, SignedStatement, Statement, StatementBody};
use serde::{Deserialize, Serialize};
use thermidor_transport::TransportKey;

/// The public keys of a kit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKeys {
    /// The key that verifies the home's signatures.
    pub key: HomeKey,
    /// The key that identifies the home in TLS.
    pub transport: TransportKey,
}

/// One statement with two signatures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The statement, signed with the kit that the friend knows.
    pub old: SignedStatement,
    /// The same statement, signed with the new kit.
    pub new: SignedStatement,
}

impl Announcement {
    /// Returns the announced keys, or `None` for another kind of statement. The caller has verified the old signature
    /// over `statement`. Fails unless the new key has signed the same statement.
    pub fn new_keys(&self, statement: &Statement) -> Result<Option<NewKeys>, SignatureError> {
        let StatementBody::Kit { key, transport } = statement.says else { return Ok(None) };
        if self.new.statement != self.old.statement {
            return Err(SignatureError::Signature);
        }
        key.verify(&self.new)?;
        Ok(Some(NewKeys { key, transport }))
    }
}
