//! The actions behind the buttons of the web page. Each is a command that the daemon runs as a script would, so the
//! command that the page shows is the one that was run, and refusals have the same wording as on the command line.

use super::Right;
use crate::CommandError;
use crate::store::AppOrder;
use serde::{Deserialize, Serialize};
use thermidor_model::heat::Mode;
use thermidor_model::name::HomeName;
use thermidor_model::spec::ComfortSpec;
use thermidor_model::spec::suggest::shell_quote;
use thermidor_model::{RadiatorName, ServiceName};

/// The most spans of a schedule that is set on the page.
pub const SPANS_MAX: usize = 42;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum PageAction {
    /// Sets a target. Without `until` it ends at the schedule's next step, or after four hours where there is none.
    Target {
        radiator: RadiatorName,
        celsius: f64,
        until: Option<String>,
    },
    FollowSchedule {
        radiator: RadiatorName,
    },
    /// Writes the target and the schedule into home.yaml.
    SetSchedule {
        radiator: RadiatorName,
        comfort: ComfortSpec,
        /// The [`schedule_revision`] of what the form has shown. Any other schedule is not replaced.
        revision: String,
    },
    SetMode {
        mode: Mode,
        until: Option<String>,
    },
    SetHeat {
        radiator: RadiatorName,
        on: bool,
    },
    Off {
        radiator: RadiatorName,
        power_off: bool,
    },
    On {
        radiator: RadiatorName,
    },
    TestSensors {
        radiator: RadiatorName,
    },
    Start {
        service: ServiceName,
    },
    Stop {
        service: ServiceName,
    },
    Restart {
        service: ServiceName,
    },
    Move {
        service: ServiceName,
        radiator: RadiatorName,
    },
    CheckUpdate {
        service: ServiceName,
    },
    Update {
        service: ServiceName,
    },
    UndoUpdate {
        service: ServiceName,
    },
    /// Backs up a service, or everything if `service` is `None`.
    BackUp {
        service: Option<ServiceName>,
    },
    Restore {
        service: ServiceName,
        path: String,
        as_of: Option<String>,
        /// Counts only without `as_of`.
        deleted_since: Option<String>,
    },
    UndoRestore {
        service: ServiceName,
    },
    /// Deletes the files that a restore has set aside.
    KeepRestore {
        service: ServiceName,
    },
    /// A service that is held after a rescue or a promotion then starts on its replica.
    CancelRestore {
        service: ServiceName,
    },
    /// Replaces all files of a service with those of a backup.
    RestoreSnapshot {
        service: ServiceName,
        snapshot: String,
    },
    CheckMail {
        service: ServiceName,
    },
    RetryQueue {
        service: ServiceName,
    },
    ShowImports {
        service: ServiceName,
        account: String,
    },
    AddMailAccount {
        service: ServiceName,
        account: String,
        password: String,
    },
    /// `place` is a place or a friend that the home has already.
    AddBackup {
        service: ServiceName,
        place: HomeName,
    },
    SetNtfy {
        url: String,
        token: Option<String>,
    },
    TestNotifications,
    Doctor,
    /// Ends the logins of `who`, which is a login's number or a person.
    Revoke {
        who: String,
    },
    /// Prints a [`StoreListing`](crate::store::StoreListing) as JSON.
    SearchStores {
        text: String,
    },
    /// Prints a [`StoreOffer`](crate::store::StoreOffer) as JSON.
    ShowOffer {
        id: String,
    },
    /// Adds an app from a store. Without `apply` the plan is only shown.
    AddApp {
        order: Box<AppOrder>,
        apply: bool,
    },
    /// Removes an app, but keeps its volume. Without `apply` the plan is only shown.
    RemoveApp {
        service: ServiceName,
        apply: bool,
    },
    /// `text` is what a person has made of a [`YamlDraft`](super::YamlDraft). Without `apply` the plan is only shown.
    Edit {
        revision: u64,
        text: String,
        apply: bool,
    },
}

/// What a command has printed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename = "DeedReport")]
pub struct ActionReport {
    /// As it would be typed.
    pub command: String,
    pub output: String,
    /// If not, it goes on in the home.
    pub has_ended: bool,
    /// Why it has failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schemars(skip)]
    pub error: Option<CommandError>,
}

impl PageAction {
    /// Returns the right that the action needs. With only [`Right::Heat`], the daemon also checks the radiator and the
    /// temperature.
    pub fn needs(&self) -> Right {
        match self {
            Self::SetMode { mode: Mode::Summer, .. } => Right::Manage,
            Self::Target { .. }
            | Self::FollowSchedule { .. }
            | Self::SetSchedule { .. }
            | Self::SetMode { .. } => Right::Heat,
            _ => Right::Manage,
        }
    }

    /// Whether the action changes the home, so that an event says who did it.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::TestSensors { .. }
                | Self::CheckUpdate { .. }
                | Self::CheckMail { .. }
                | Self::ShowImports { .. }
                | Self::TestNotifications
                | Self::Doctor
                | Self::SearchStores { .. }
                | Self::ShowOffer { .. }
                | Self::AddApp { apply: false, .. }
                | Self::RemoveApp { apply: false, .. }
                | Self::Edit { apply: false, .. }
        )
    }

    /// Returns the arguments after `thermidor`. No text that a person has typed can become an option.
    pub fn arguments(&self) -> Vec<String> {
        let mut option = None;
        let mut operand = None;
        let fixed = match self {
            Self::Target { radiator, celsius, until } => {
                option = until.as_ref().map(|time| ("until", time));
                // A sign would turn the temperature into a relative change.
                format!("target {radiator} {}", celsius.max(0.0).abs())
            }
            Self::FollowSchedule { radiator } => format!("target {radiator} auto"),
            Self::SetMode { mode, until } => {
                option = until.as_ref().map(|time| ("until", time));
                format!("mode {}", mode.name())
            }
            Self::SetHeat { radiator, on } => format!("heat {} {radiator}", if *on { "on" } else { "off" }),
            // The page warns beside its button if this ends failover, and shows when the plug may be pulled.
            Self::Off { radiator, power_off: true } => format!("off {radiator} --power-off --yes --no-wait"),
            Self::Off { radiator, power_off: false } => format!("off {radiator}"),
            Self::On { radiator } => format!("on {radiator}"),
            Self::TestSensors { radiator } => format!("sensor test {radiator}"),
            Self::Start { service } => format!("start {service}"),
            Self::Stop { service } => format!("stop {service} --no-wait"),
            Self::Restart { service } => format!("restart {service}"),
            Self::Move { service, radiator } => format!("move {service} {radiator}"),
            Self::CheckUpdate { service } => format!("update {service} --check"),
            Self::Update { service } => format!("update {service} --yes"),
            Self::UndoUpdate { service } => format!("update {service} --undo --yes"),
            Self::BackUp { service: Some(service) } => format!("backup run {service}"),
            Self::BackUp { service: None } => "backup run".to_owned(),
            Self::Restore { service, path, as_of, deleted_since } => {
                let since = deleted_since.as_ref().map(|time| ("deleted-since", time));
                option = as_of.as_ref().map(|time| ("as-of", time)).or(since);
                operand = Some(path);
                format!("restore {service} --yes")
            }
            Self::UndoRestore { service } => format!("restore {service} --undo --yes"),
            Self::KeepRestore { service } => format!("restore {service} --keep --yes"),
            Self::CancelRestore { service } => format!("restore {service} --cancel --yes"),
            Self::RestoreSnapshot { service, snapshot } => {
                option = Some(("snapshot", snapshot));
                format!("restore {service} --yes")
            }
            Self::CheckMail { service } => format!("{} check", mail_command(service)),
            Self::RetryQueue { service } => format!("{} queue retry", mail_command(service)),
            Self::ShowImports { service, account } => {
                operand = Some(account);
                format!("{} import --status", mail_command(service))
            }
            Self::AddMailAccount { service, account, .. } => {
                operand = Some(account);
                format!("{} account add", mail_command(service))
            }
            Self::SetNtfy { .. } => format!("secret set {}", thermidor_model::spec::PAGE_NTFY_SECRET),
            Self::TestNotifications => "notify test".to_owned(),
            Self::Doctor => "doctor".to_owned(),
            Self::Revoke { who } => {
                operand = Some(who);
                "page rm".to_owned()
            }
            Self::SearchStores { text } => {
                operand = Some(text);
                "add --list".to_owned()
            }
            Self::ShowOffer { id } => {
                operand = Some(id);
                "add --dry-run".to_owned()
            }
            Self::AddApp { order, .. } => {
                if !order.name.is_empty() {
                    option = Some(("name", &order.name));
                }
                operand = Some(&order.id);
                "add".to_owned()
            }
            Self::Edit { .. }
            | Self::SetSchedule { .. }
            | Self::AddBackup { .. }
            | Self::RemoveApp { .. } => "edit --keep-overrides".to_owned(),
        };

        let mut arguments: Vec<String> = fixed.split(' ').map(str::to_owned).collect();
        match option {
            Some((name, value)) if value.starts_with('-') => arguments.push(format!("--{name}={value}")),
            Some((name, value)) => arguments.extend([format!("--{name}"), value.clone()]),
            None => {}
        }
        if let Some(operand) = operand {
            if operand.starts_with('-') {
                arguments.push("--".to_owned());
            }
            arguments.push(operand.clone());
        }
        arguments
    }

    /// Returns the command as a person would type it into a shell.
    pub fn command(&self) -> String {
        command_line(&self.arguments())
    }
}

pub fn command_line(arguments: &[String]) -> String {
    arguments.iter().fold("thermidor".to_owned(), |line, word| line + " " + &shell_quote(word))
}

/// Returns a hash that changes with a room's schedule, and with nothing else in home.yaml.
pub fn schedule_revision(comfort: &ComfortSpec) -> String {
    thermidor_model::page::secret_hash(&serde_json::json!(comfort).to_string())
}

/// Says which field of a form an error is about, so that the page shows it there.
pub fn in_field(field: &str, error: impl Into<CommandError>) -> CommandError {
    CommandError { field: Some(field.into()), ..error.into() }
}

fn mail_command(service: &ServiceName) -> String {
    if service.as_str() == "mail" { "mail".to_owned() } else { format!("mail --service {service}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_field_and_its_hint_on_the_way_to_the_page() {
        let error = in_field("url", CommandError::new("it does not answer").with_hint("check the port"));
        let arrived: CommandError = serde_json::from_value(serde_json::json!(error)).unwrap();
        assert_eq!(arrived.field.as_deref(), Some("url"));
        assert_eq!(arrived.problem().hint.as_deref(), Some("check the port"));
    }

    #[test]
    fn what_a_person_has_typed_stays_one_argument_and_is_no_option() {
        let restore = |path: &str, as_of: &str| PageAction::Restore {
            service: thermidor_model::testing::mail(),
            path: path.into(),
            as_of: Some(as_of.into()),
            deleted_since: Some("7d".into()),
        };
        assert_eq!(restore("--to=/etc", "--keep").arguments()[3..], ["--as-of=--keep", "--", "--to=/etc"]);
        assert_eq!(
            restore("marie/L'été; id", "3d").command(),
            r#"thermidor restore mail --yes --as-of 3d "marie/L'été; id""#
        );
        let colder = PageAction::Target { radiator: "salon".parse().unwrap(), celsius: -3.0, until: None };
        assert_eq!(colder.command(), "thermidor target salon 0");
    }
}
