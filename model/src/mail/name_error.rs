//! Why the name of an account or an alias is refused.

use crate::name::ServiceName;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MailNameError {
    #[error("{service} has no account {account}: `thermidor mail account ls` lists all accounts")]
    NoAccount { service: ServiceName, account: String },
    #[error("{0} is an account: choose another name for the alias")]
    IsAccount(String),
    #[error("{name} is an alias of {owner}: see `thermidor mail alias ls`")]
    IsAlias { name: String, owner: String },
}
