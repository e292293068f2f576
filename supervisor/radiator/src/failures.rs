//! Finds the kind of an error that keeps a service from being configured or started here.

use crate::images::build_contexts::ContextError;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::mail::own_certificate::CertificateAwaited;
use thermidor_services::docker::EngineError;
use thermidor_services::recipe::RecipeError;

pub(crate) fn failure_of(error: &anyhow::Error) -> Failure {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return failure.clone();
    }
    if let Some(missing) = error.downcast_ref::<ContextError>() {
        return missing.failure();
    }
    if let Some(RecipeError::NoSecret(name)) = error.downcast_ref() {
        return Failure::new(FailureKind::Secret(name.clone()), format!("secret `{name}` is missing"));
    }

    let kind = match error.downcast_ref::<EngineError>() {
        Some(with_output @ EngineError::WithOutput { .. }) => return with_output.failure(),
        Some(other) => other.failure().kind,
        None if error.is::<CertificateAwaited>() => FailureKind::Awaited,
        None => FailureKind::Other,
    };
    Failure::new(kind, format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;

    #[test]
    fn the_kind_is_found_below_any_context() {
        let kind = |error: anyhow::Error| failure_of(&error.context("writing its files")).kind;
        assert_eq!(kind(None::<()>.context(CertificateAwaited).unwrap_err()), FailureKind::Awaited);
        assert_eq!(kind(ContextError::OnItsWay.into()), FailureKind::Awaited);
        assert_eq!(kind(RecipeError::NoSecret("key".into()).into()), FailureKind::Secret("key".into()));
        assert_eq!(kind(anyhow::anyhow!("its certificate is being made")), FailureKind::Other);
    }
}
