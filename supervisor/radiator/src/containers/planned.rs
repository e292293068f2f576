//! Lets the planned container of a service and those of an app be treated alike.

use crate::container_specs::{AppPlans, ContainerPlans};
use std::collections::BTreeSet;
use std::sync::Arc;
use thermidor_model::ServiceName;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::spec::PartName;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{AppPlan, ContainerSpec, ContainerStatus, Engine, EngineError};
use tracing::debug;

/// The configuration of a service or of an app.
#[derive(Clone, Copy)]
pub(super) enum Planned<'a> {
    Service(&'a ContainerSpec),
    App(&'a AppPlan),
}

impl<'a> Planned<'a> {
    /// Returns the plan of a service or app, or `None` if it is not declared.
    pub(super) fn of(
        plans: &'a (Arc<ContainerPlans>, Arc<AppPlans>),
        name: &ServiceName,
    ) -> Option<Result<Self, &'a Failure>> {
        let service = plans.0.get(name).map(|plan| plan.as_ref().map(Self::Service));
        service.or_else(|| Some(plans.1.get(name)?.as_ref().map(Self::App)))
    }

    pub(super) fn hash(self) -> String {
        match self {
            Self::Service(plan) => plan.hash(),
            Self::App(plan) => plan.hash(),
        }
    }

    pub(super) fn wants_holder(self) -> bool {
        match self {
            Self::Service(plan) => plan.wants_holder(),
            Self::App(plan) => plan.wants_holder(),
        }
    }

    pub(super) fn images(self) -> String {
        match self {
            Self::Service(plan) => plan.image.reference(),
            Self::App(plan) => {
                plan.parts.values().map(|part| part.container.image.reference() + " ").collect()
            }
        }
    }

    pub(super) async fn is_current(self, engine: &Engine, found: &ContainerStatus) -> bool {
        match self {
            Self::Service(plan) => engine.is_current(found, plan).await,
            Self::App(plan) => engine.is_app_current(found, plan).await,
        }
    }

    pub(super) async fn parts_to_replace(
        self,
        engine: &Engine,
        found: &ContainerStatus,
    ) -> Option<BTreeSet<PartName>> {
        let Self::App(plan) = self else { return None };
        if !found.running {
            return None;
        }

        let parts = engine.parts_to_replace(found, plan).await;
        let parts = parts.inspect_err(|e| debug!(service = %found.service, "all its parts start again: {e}"));
        parts.ok().filter(|parts| !parts.is_empty())
    }

    /// Which devices or paths of an app this radiator lacks. Other errors show when it is prepared.
    pub(super) async fn lack(self, engine: &Engine) -> Option<Failure> {
        let Self::App(plan) = self else { return None };
        match engine.check_needs(plan).await {
            Err(lack @ EngineError::Lacks(_)) => Some(lack.failure()),
            _ => None,
        }
    }

    pub(super) async fn has_images(self, engine: &Engine) -> Result<bool, EngineError> {
        match self {
            Self::Service(plan) => engine.has_image(&plan.image).await,
            Self::App(plan) => engine.has_app_images(plan).await,
        }
    }
}

/// The readiness of a service whose container can't be configured for this reason.
pub(super) fn readiness_without_plan(failure: &Failure) -> Readiness {
    if failure.kind == FailureKind::Awaited {
        Readiness::Preparing(failure.text.clone())
    } else {
        Readiness::Failed(failure.clone())
    }
}
