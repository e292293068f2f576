//! The validated content of a `home.yaml`: a [`HomeSpec`] has no errors that can be found without asking the machines.

pub mod app_paths;
mod app_types;
mod backup_checks;
mod caveats;
mod comfort;
mod declaration;
mod exposure;
mod heating;
pub mod mail_sites;
mod mail_types;
pub mod masks;
mod membership;
mod mount_places;
mod nas_volumes;
mod notify;
mod page;
mod private_settings;
mod sealed_values;
mod secrets;
mod sensor_list;
mod shared_networks;
pub mod sharing;
pub mod suggest;
pub mod system_paths;
pub mod units;
mod unnamed_volume;
pub mod used_variables;
pub mod web_types;
mod work;

pub use app_types::{
    APP_RECORDS, AppNetwork, AppPort, AppSpec, AppSubnet, Arrival, Attachment, Condition, Content,
    Dependency, DeviceMapping, DeviceRequestSpec, EngineOptions, Hook, LogDriver, MountSource, Origin,
    PartMount, PartName, PartNetwork, PartSpec, Restart, WebSite,
};
pub use caveats::Caveat;
pub use comfort::{ComfortSpan, ComfortSpec, DAY_MINUTES, WEEK_MINUTES, Weekdays, minute_of_week};
pub(crate) use declaration::is_default;
pub use declaration::{
    AddressSpec, BackupPlaceSpec, BuildSpec, CertificateSpec, EnvValue, HealthSpec, HeatClass, Heats,
    HomeSpec, MailAccountSpec, MailSpec, MountSpec, OnDegraded, PROBE_INTERVAL_DEFAULT_S, PlaceSpec,
    PlacementSpec, PortSpec, RadiatorSpec, RecipeSpec, RegistrySpec, STOP_GRACE_DEFAULT_S, SecretName,
    SensorSpec, ServiceSpec, VAULT_PORT, VaultSpec, VaultTermsSpec, VolumeDriver, VolumeSpec,
};
pub use heating::{
    AirMailSpec, AirSpec, ElementSpec, EnergySpec, FillerSpec, HomeHeating, HouseLimit, MqttSpec, PriceSpec,
    ROOM_MAX_C, RadiatorHeating, RoomSpec, SwitchSpec,
};
pub use mail_sites::{MailSite, MailSiteRole};
pub use mail_types::{
    DnsProviderSpec, DnsSpec, JunkSpec, MailFeatures, PROBE_ACCOUNT, RelayLogin, RelaySpec, RelayUse,
    is_account_name, is_host, mail_domain,
};
pub use masks::ValueMask;
pub use membership::GUESSED_POWER_W;
pub use nas_volumes::NAS_TYPES;
pub use notify::{NotifySpec, NotifyUrl, PAGE_NTFY_SECRET, Reminder, SmtpSpec};
pub use page::{PAGE_PORT, PageSpec};
pub(crate) use sealed_values::with_same_server;
pub use sealed_values::{
    SOURCES_SECRET, SealedValues, UnknownPlaceholder, VALUES_SECRET, is_declarations_secret, is_sealed_text,
};
pub use suggest::{near_name, nearest, unknown_name, unknown_name_hint};
pub use units::{exact_size_text, size_bytes};
pub use unnamed_volume::{FORMER_CONTENTS, usual_unnamed_volume};
pub use used_variables::{SHELL_FILE, UsedVariable, UsedVariables};
pub use web_types::{LAN_DOMAINS, WEB_DATA, WEB_HTTP, WEB_HTTPS, WebSpec, is_lan_name};

pub use crate::backup::BackupSpec;
pub use work::{CrawledSite, JOBS_DATA, JOBS_PORT, LendingTerms, WorkerSpec, YACY_NETWORKS, YacySpec};
