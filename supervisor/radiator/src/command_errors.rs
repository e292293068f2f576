//! Keeps the hint of an error apart from its text on the way to a command.

use thermidor_api::CommandError;

pub(crate) fn not_on_a_witness() -> CommandError {
    CommandError::advised("a witness only votes", ": ", "run this on a radiator")
}

/// Puts what has failed before an error. If that is a [`CommandError`], its hint stays a hint.
pub fn with_context(context: &str, error: &anyhow::Error) -> CommandError {
    let Some(problem) = error.downcast_ref::<CommandError>().map(CommandError::problem) else {
        return CommandError::new(format!("{context}: {error:#}"));
    };
    thermidor_model::Problem { text: format!("{context}: {}", problem.text), ..problem }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_survives_its_context() {
        let problem = with_context("can't export mail", &not_on_a_witness().into()).problem();
        assert_eq!(problem.text, "can't export mail: a witness only votes");
        assert_eq!(problem.hint.as_deref(), Some("run this on a radiator"));
    }
}
