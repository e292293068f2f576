//! Build contexts as files on the radiators: which ones a home needs, and how many copies make one safe. The state has
//! only their hashes. A context from before that feature level stays in `State::contexts` for as long as it is used.

use crate::Feature;
use crate::name::ServiceName;
use crate::spec::HomeSpec;
use crate::state::State;
use std::collections::BTreeSet;

impl HomeSpec {
    /// The hash of each build context, and of each app's archive of files, with the service that uses it.
    pub fn context_hashes(&self) -> BTreeSet<(ServiceName, String)> {
        let mut all = BTreeSet::new();
        for (name, service) in &self.services {
            let of_parts = service.app.iter().flat_map(|app| app.all_parts()).map(|part| &part.build);
            let builds = of_parts.chain([&service.build]).filter_map(|build| build.as_ref()?.hash.as_ref());
            let files = service.app.as_ref().and_then(|app| app.files_hash.as_ref());
            all.extend(builds.chain(files).map(|hash| (name.clone(), hash.clone())));
        }
        all
    }
}

impl State {
    /// Whether new build contexts travel outside of the log.
    pub fn has_context_files(&self) -> bool {
        self.has(Feature::ContextFiles)
    }
}
