//! Reads home.yaml and Compose files, and says what applying them would change.
//!
//! - [`parse`] and [`parse_for`] turn the files into a declaration, or report all errors at once as [`SpecErrors`].
//! - [`difference`] compares a declaration with the one that is in force, and [`guard_variables`] adds the variables
//!   that would lose their values.
//! - [`with_keys`], [`with_backup_to`] and [`edited_on_page`] edit the text of a home.yaml, and keep its comments.
//! - [`schema()`] returns the JSON Schema for editors.
//!
//! ```no_run
//! use std::collections::BTreeMap;
//! use thermidor_yaml::{difference, no_files, parse};
//!
//! # fn preview(state: &thermidor_model::State) -> Result<(), thermidor_yaml::SpecErrors> {
//! let text = "home: maison\nradiators: { salon: { heats: room, power: 35 } }\n";
//! let (home, notices) = parse(text, "home.yaml", &BTreeMap::new(), &no_files)?;
//! for notice in notices {
//!     eprintln!("{}", notice.message);
//! }
//! println!("{}", difference(None, &home, state));
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod addition;
mod air;
mod app;
mod backup;
mod backup_places;
mod build;
mod certificate_file;
mod changed_keys;
mod comfort;
mod compose;
mod compose_syntax;
mod cross_checks;
mod day_spans;
mod diagnostics;
mod diff;
mod element;
mod emptied_variables;
mod energy;
mod env_file;
mod environment;
mod fields;
mod files;
mod filler;
mod gateway;
mod heat_checks;
mod home;
mod interpolate;
mod lending;
mod mail;
mod mail_site_checks;
mod mqtt;
mod new_backup;
mod new_keys;
mod notify;
mod page;
mod page_edit;
mod ports;
mod radiator;
mod recipe;
mod registries;
mod room;
mod router;
mod schema;
mod sealed_text;
mod secret_reference;
mod sensor;
mod service;
mod stores;
mod time_zone;
mod traefik_labels;
mod volumes;
mod web;
mod web_sites;
mod yacy;
mod yaml_tree;

pub use addition::{Addition, Entry, adds_only, with_entries};
pub use app::as_data::{compose_as_json, with_variables};
pub use app::differences::{differences_from_compose, relies_on_its_machine};
pub use app::entry::{SOCKET_CONSENT, radiators_in_entry};
pub use app::load::USUAL_NAMES as COMPOSE_FILE_NAMES;
pub use app::project::HOME_FOLDER_VARIABLE;
pub use changed_keys::{with_comfort, with_place_key, with_tie_breaker, without_app};
pub use comfort::{tank_notice, target_refusal};
pub use diagnostics::{Notice, Place, Problem, SpecErrors};
pub use diff::networks::separate_networks;
pub use diff::{Change, Difference, Kind, compare_stores, difference};
pub use emptied_variables::{FormerDeclaration, guard_variables};
pub use env_file::{Answers, EnvFileError, parse_answers_file, parse_env_file};
pub use files::{FileError, ReadFile, no_files};
pub use home::{Destination, parse, parse_for, parse_with_variables};
pub use interpolate::VariableError;
pub use mail::SIEVE_PORT;
pub use mail::certificate::CERTIFICATE_KEY_PREFIX;
pub use mail::relays::relay_address;
pub use new_backup::{with_backup_to, with_home_backup_to};
pub use new_keys::{NewKey, with_keys, written_keys};
pub use page_edit::{EditRefusal, edited_on_page, text_for_page};
pub use schema::schema;
pub use sealed_text::without_variables;
pub use stores::stores_in;
pub use web_sites::host_name;
pub use yaml_tree::TEXT_MAX_BYTES;
