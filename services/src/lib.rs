//! What a radiator runs: containers, the recipes that describe them, and the clients that probe them.
//!
//! This crate turns the declaration of a service into a running container. It never decides where a service runs.
//!
//! - [`recipe`] turns a declaration into the plan of a container, and into the files that the container reads.
//! - [`docker`] has [`docker::Engine`], the client for Docker or Podman, which creates, starts and stops containers.
//! - [`probe`] tests a running service from outside, as a client would use it.
//! - [`http_client`] sends HTTP requests to containers.
//! - [`yacy_admin`] and [`yacy_scope`] control what the YaCy search engine crawls.
//!
//! ```no_run
//! use std::path::Path;
//! use std::time::Duration;
//! use thermidor_model::update::WHOLE_SERVICE;
//! use thermidor_services::docker::{AppPlan, Engine, EngineConfig, EngineError};
//!
//! # async fn example(plan: AppPlan, epoch: u64) -> Result<(), EngineError> {
//! let engine = Engine::connect(EngineConfig::new("maison", Path::new("/var/lib/thermidor"))).await?;
//!
//! // The service was prepared, and its volumes are mounted.
//! let status = engine.start_part(&plan, WHOLE_SERVICE, epoch).await?;
//! println!("{} runs at {:?}", plan.service, status.address);
//!
//! engine.stop(&plan.service, Duration::from_secs(10)).await?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod docker;
pub mod http_client;
pub mod probe;
pub mod recipe;
pub mod yacy_admin;
pub mod yacy_scope;
