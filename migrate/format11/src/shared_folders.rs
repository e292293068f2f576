//! When an app may use a shared folder, and what `status` says of apps that lack what they share.

use crate::name::ServiceName;
use crate::state::State;

impl State {
    pub fn is_shared_folder(&self, name: &ServiceName) -> bool {
        self.declared_app(name).is_some_and(|app| app.is_folder)
    }
}
