//! A service without any key, from which the others are made.

use crate::spec::{HeatClass, PlaceSpec, ServiceSpec};
use std::collections::BTreeMap;

/// As in Compose, s.
pub const STOP_GRACE_DEFAULT_S: u64 = 10;

impl ServiceSpec {
    /// An entry without any key.
    pub fn bare() -> Self {
        Self {
            recipe: None,
            image: None,
            build: None,
            command: None,
            entrypoint: None,
            environment: BTreeMap::new(),
            ports: Vec::new(),
            volumes: Vec::new(),
            healthcheck: None,
            user: None,
            working_dir: None,
            init: false,
            memory_max_bytes: None,
            cpus_max: None,
            stop_grace_s: STOP_GRACE_DEFAULT_S,
            restart: true,
            heat: HeatClass::Steady,
            place: PlaceSpec::default(),
            backup: None,
            lan: None,
            own_network: false,
            app: None,
            web: Vec::new(),
        }
    }
}
