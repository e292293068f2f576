//! Turns what was seen of the line, the domains and the records into findings that say what to do.

use serde::{Deserialize, Serialize};

/// The key of the finding without which those about the address can't be made.
pub const ADDRESS_FINDING: &str = "address";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckVerdict {
    Good,
    Problem,
    /// It says nothing for or against.
    Unchecked,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFinding {
    /// Names the check; the same each night, whatever the address is.
    pub key: String,
    pub verdict: CheckVerdict,
    pub text: String,
    /// The line is closed to mail, and a gateway is a way around that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_gateway: bool,
}
