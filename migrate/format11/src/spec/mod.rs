//! The validated content of a `home.yaml`: a `HomeSpec` has no errors that can be found without asking the machines.

pub mod app_paths;
mod app_types;
mod comfort;
mod declaration;
mod heating;
mod mail_types;
mod notify;
pub mod older_members;
mod page;
mod sealed_values;
mod sensor_list;
pub mod sharing;
pub mod suggest;
pub mod system_paths;
pub mod web_types;
mod work;

pub use app_types::{AppSpec, Arrival, Content, MountSource, PartName, PartSpec, WebSite};
pub use comfort::ComfortSpec;
pub(crate) use declaration::is_default;
pub use declaration::{
    BackupPlaceSpec, EnvValue, HomeSpec, MailSpec, OnDegraded, RadiatorSpec, RecipeSpec, SecretName,
    SensorSpec, ServiceSpec, VolumeDriver,
};
pub use heating::{FillerSpec, RadiatorHeating};
pub use mail_types::{MailFeatures, PROBE_ACCOUNT, RelayUse, is_account_name, mail_domain};
pub use notify::{NotifySpec, Reminder};
pub use older_members::{unknown_apps, unknown_mail_features, unknown_newest_keys};
pub use page::PageSpec;
pub use sealed_values::is_declarations_secret;
pub use suggest::unknown_name;

pub use work::{LendingTerms, WorkerSpec, YacySpec};
