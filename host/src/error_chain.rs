//! An error and its causes as one line of text.

/// An error with its causes, in one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut words = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        words = format!("{words}: {cause}");
        source = cause.source();
    }
    words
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
}
