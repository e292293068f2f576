//! Filler that runs once on each radiator: BOINC, or any image with the same rights.

use super::boinc::{self, BoincAccount, BoincFolders};
use crate::docker::{ContainerSpec, ImageSource};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;
use thermidor_model::spec::WorkerSpec;

/// What a filler runs. Its secrets are in clear text, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub enum Work {
    Boinc(BoincAccount),
    Image(WorkerSpec, BTreeMap<String, String>),
}

fn images_folder(paths: &Paths) -> PathBuf {
    paths.data.join("filler")
}

pub fn folders(paths: &Paths, name: &ServiceName) -> BoincFolders {
    if *name == boinc::name() {
        BoincFolders { data: paths.data.join("boinc"), config: paths.run.join("boinc") }
    } else {
        BoincFolders {
            data: images_folder(paths).join(name.as_str()),
            config: paths.run.join("filler").join(name.as_str()),
        }
    }
}

/// Returns the fillers that may have files or a container on this radiator.
pub fn installed(paths: &Paths) -> Vec<ServiceName> {
    let images = std::fs::read_dir(images_folder(paths)).into_iter().flatten().flatten();
    let names = images.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).chain([boinc::name()]);
    names.filter(|name| folders(paths, name).data.exists()).collect()
}

impl Work {
    /// Creates the filler's folders, and plans its container on them.
    pub fn prepare(&self, folders: &BoincFolders) -> io::Result<ContainerSpec> {
        let mut plan = folders.plan();
        let (spec, environment) = match self {
            Self::Boinc(account) => {
                folders.prepare(account)?;
                return Ok(plan);
            }
            Self::Image(spec, environment) => (spec, environment),
        };

        folders.make_data()?;
        let mut data = plan.mounts.swap_remove(0);
        data.path = spec.data.clone().unwrap_or_default();
        let home = ("HOME".to_owned(), spec.data.clone().unwrap_or_else(|| "/tmp".into()));
        Ok(ContainerSpec {
            service: spec.name.clone(),
            image: ImageSource::pull(&spec.image),
            command: spec.command.clone(),
            environment: [home].into_iter().chain(environment.clone()).collect(),
            mounts: if spec.data.is_some() { vec![data] } else { Vec::new() },
            hostname: spec.name.to_string(),
            // A first process ignores the signal to end unless it has a handler.
            init: true,
            ..plan
        })
    }
}
