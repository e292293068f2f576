//! An error and its causes as one line of text.

use std::error::Error;

/// An error with its causes, in one line.
pub fn chain(error: &dyn Error) -> String {
    causes(error).fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// Like [`chain`], for the errors of a library that may quote their causes themselves.
pub fn chain_without_repeats(error: &dyn Error) -> String {
    let add = |text: String, cause: String| {
        if text.contains(&cause) { text } else { format!("{text}: {cause}") }
    };
    causes(error).fold(error.to_string(), add)
}

fn causes(error: &dyn Error) -> impl Iterator<Item = String> {
    std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("can't use the image")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn each_cause_follows_its_effect() {
        let inner = std::io::Error::other("no such device");
        assert_eq!(chain(&Outer(inner)), "can't use the image: no such device");
        assert_eq!(chain(&std::io::Error::other("alone")), "alone");
    }

    #[test]
    fn a_cause_that_its_effect_quotes_can_be_left_out() {
        let outer = |inner: &str| Outer(std::io::Error::other(inner));
        assert_eq!(chain_without_repeats(&outer("the image")), "can't use the image");
        assert_eq!(chain_without_repeats(&outer("no device")), "can't use the image: no device");
    }
}
