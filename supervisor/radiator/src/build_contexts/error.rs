//! Why a build context is not on this radiator.

pub const ON_ITS_WAY: &str = "its build context is being fetched";

/// It is kept and compared, so it holds the text of an I/O error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    #[error("{ON_ITS_WAY}")]
    OnItsWay,
    #[error(
        "no radiator that answers has its build context: switch on the others, or run `thermidor apply` where its folder is"
    )]
    Nowhere,
    #[error("can't store its build context: {0}")]
    Unstored(String),
    #[error("{0}")]
    Unreadable(String),
    #[error("a witness only votes: run this on a radiator")]
    OnAWitness,
}
