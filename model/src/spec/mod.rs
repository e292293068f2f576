//! The validated content of a `home.yaml`: a [`HomeSpec`] has no errors that can be found without asking the machines.

mod addition;
mod air;
mod app;
mod app_paths;
mod app_types;
mod backup;
mod backup_checks;
mod bare_service;
mod build;
mod certificate_file;
mod comfort;
mod compose;
mod cross_checks;
mod day_spans;
mod declaration;
mod diagnostics;
mod diff;
mod element;
mod emptied_variables;
mod energy;
mod env_file;
mod environment;
mod exposure;
mod fields;
mod filler;
mod heat_checks;
mod heating;
mod home;
mod host_folders;
mod interpolate;
mod mail;
mod mail_site_checks;
mod mail_sites;
mod mail_types;
mod masks;
mod mount_places;
mod mqtt;
mod new_keys;
mod older_members;
mod ports;
mod radiator;
mod recipe;
mod registries;
mod schema;
mod sealed_text;
mod sealed_values;
mod secrets;
mod sensor;
mod sensor_list;
mod service;
mod suggest;
mod system_paths;
mod units;
mod used_variables;
mod volumes;
mod web;
mod web_sites;
mod web_types;
mod yaml_tree;

pub use addition::{Addition, Entry, adds_only, extended};
pub use app::HOME_FOLDER_VARIABLE;
pub use app_types::{
    APP_RECORDS, AppNetwork, AppPort, AppSpec, AppSubnet, Arrival, Attachment, Condition, Content,
    Dependency, DeviceMapping, DeviceRequestSpec, EngineOptions, Hook, MountSource, Origin, PartMount,
    PartName, PartNetwork, PartSpec, Restart, WebSite,
};
pub use comfort::{tank_notice, target_refusal};
pub(crate) use declaration::is_default;
pub use declaration::{
    AddressSpec, BuildSpec, CertificateSpec, ComfortSpan, ComfortSpec, EnvValue, HealthSpec, HeatClass,
    Heats, HomeSpec, MailAccountSpec, MailSpec, MountSpec, NotifySpec, OnDegraded, PROBE_EVERY_DEFAULT_S,
    PlaceSpec, PlacementSpec, PortSpec, RadiatorSpec, RecipeSpec, RegistrySpec, SecretName, SensorSpec,
    ServiceSpec, SmtpSpec, VAULT_PORT, VaultSpec, VaultTermsSpec, VolumeDriver, VolumeSpec, YacySpec,
};
pub use diagnostics::{Notice, Place, Problem, SpecErrors};
pub use diff::{Change, Difference, Kind, difference, separate_networks, unknown_to_a_member};
pub use emptied_variables::FormerDeclaration;
pub use env_file::parse_env_file;
pub use heating::{
    AirMailSpec, AirSpec, ElementSpec, EnergySpec, FillerSpec, HomeHeating, MqttSpec, PriceSpec, ROOM_MAX_C,
    RadiatorHeating, RoomSpec, SwitchSpec,
};
pub use home::{parse, parse_with_variables};
pub use mail::{CERTIFICATE_KEYS, SIEVE_PORT, relay_address};
pub use mail_sites::{MailSite, MailSiteRole};
pub use mail_types::{
    DnsProviderSpec, MailDnsSpec, MailFeatures, PROBE_ACCOUNT, RelayLogin, RelaySpec, RelayUse,
    is_account_name, mail_domain,
};
pub use masks::ValueMask;
pub use new_keys::{NewKey, with_keys, written_keys};
pub use older_members::{unknown_apps, unknown_mail_features};
pub use schema::schema;
pub use sealed_text::without_variables;
pub use sealed_values::{
    SOURCES_SECRET, SealedValues, UnknownPlaceholder, VALUES_SECRET, is_declarations_secret, is_sealed_text,
};
pub use suggest::{nearest, unknown_name, unknown_name_hint};
pub use units::{exact_size_text, size_bytes};
pub use used_variables::{SHELL_FILE, UsedVariable, UsedVariables};
pub use web_types::{LAN_DOMAINS, WEB_DATA, WEB_HTTP, WEB_HTTPS, WebSpec, is_lan_name};
pub use yaml_tree::TEXT_MAX_BYTES;

pub use crate::backup::BackupSpec;
