//! Drives the engine with the one container of a service, in place of a whole plan.

use super::script;
use thermidor_model::ServiceName;
use thermidor_model::telemetry::Readiness;
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_services::docker::{AppPlan, ContainerSpec, ContainerStatus, Engine, EngineError};

pub fn planned(container: &ContainerSpec) -> AppPlan {
    AppPlan::of_service(container.clone())
}

pub trait AsService {
    async fn prepare_service(&self, container: &ContainerSpec) -> Readiness;
    async fn start_service(&self, service: &ServiceName, epoch: u64) -> Result<ContainerStatus, EngineError>;
    async fn find_service(&self, service: &ServiceName) -> Result<Option<ContainerStatus>, EngineError>;
    async fn list_services(&self) -> Result<Vec<ContainerStatus>, EngineError>;
    async fn is_service_current(&self, container: &ContainerSpec) -> bool;
}

impl AsService for Engine {
    async fn prepare_service(&self, container: &ContainerSpec) -> Readiness {
        self.prepare(&planned(container)).await
    }

    /// A start takes all but the name from the container that was prepared.
    async fn start_service(&self, service: &ServiceName, epoch: u64) -> Result<ContainerStatus, EngineError> {
        let plan = planned(&script(service.as_str(), ""));
        Ok(self.start_part(&plan, WHOLE_SERVICE, epoch).await?.main().clone())
    }

    async fn find_service(&self, service: &ServiceName) -> Result<Option<ContainerStatus>, EngineError> {
        Ok(self.find(service).await?.map(|whole| whole.main().clone()))
    }

    async fn list_services(&self) -> Result<Vec<ContainerStatus>, EngineError> {
        Ok(self.list().await?.iter().map(|whole| whole.main().clone()).collect())
    }

    async fn is_service_current(&self, container: &ContainerSpec) -> bool {
        let whole = self.find(&container.service).await.unwrap().unwrap();
        self.is_current(&whole, &planned(container)).await
    }
}
