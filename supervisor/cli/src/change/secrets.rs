//! `thermidor secret set` and `secret rm`, with what home.yaml says of that secret.

use crate::console::question::ensure_confirmed;
use crate::console::secret_input::{ensure_strong_enough, read_value};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State};

pub fn set(paths: &Paths, name: String) -> Result<(), CommandError> {
    let value = read_value(&format!("value of {name}: "))?;
    let state: State = client::call(paths, request::State)?;
    if state.mail_services().flat_map(|(_, mail)| mail.accounts.values()).any(|own| own.password.0 == name) {
        ensure_strong_enough(&value)?;
    }

    client::call(paths, request::SetSecret { name: name.clone(), value: Some(value) })?;
    for (service, settings) in state.mail_services() {
        for (account, _) in settings.accounts.iter().filter(|(_, declared)| declared.password.0 == name) {
            print_lost_app_passwords(&state, service, account);
        }
    }

    // Before the first `apply` nothing can refer to a secret.
    if let Some(message) = state.spec().and_then(|spec| spec.unused_secret(&name)) {
        eprintln!("{name} is set, but {message}");
    }
    crate::mail::accounts::await_secret(paths, &state, &name)
}

/// Prints the app passwords that a new password deletes. `before` is the state before that password was set.
pub fn print_lost_app_passwords(before: &State, service: &ServiceName, account: &str) {
    if let Some(own) = before.mail.get(service).and_then(|records| records.people.app_passwords.get(account))
    {
        let labels = Vec::from_iter(own.keys().cloned()).join(", ");
        eprintln!(
            "unless the password is the same as before, the app passwords of {account} were deleted: {labels}"
        );
    }
}

pub fn remove(paths: &Paths, name: String, yes: bool) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let needs_confirmation = !yes && state.secrets.contains_key(&name);
    let users = state.spec().and_then(|spec| spec.secrets().remove(name.as_str()));

    if needs_confirmation && let Some(users) = users {
        eprintln!("{}", consequences(&state, &name, users));
        let hint = format!(
            "take it out of home.yaml first, or delete it nevertheless: `thermidor secret rm {name} --yes`"
        );
        ensure_confirmed("Delete it?", Some(&hint))?;
    }

    if needs_confirmation && state.dkim_secrets().contains(&name) {
        eprintln!("{name} is a DKIM key. The home will make another, which needs new DNS records.");
        ensure_confirmed("Delete it?", Some(&format!("`thermidor secret rm {name} --yes` deletes it")))?;
    }

    client::call(paths, request::SetSecret { name: name.clone(), value: None })?;
    crate::mail::accounts::await_secret(paths, &state, &name)
}

/// Describes what happens without a secret. `users` are the keys of home.yaml that refer to it.
fn consequences(state: &State, name: &str, mut users: Vec<String>) -> String {
    let mut lines = Vec::new();
    for (service, settings) in state.mail_services() {
        for (account, _) in settings.accounts.iter().filter(|(_, declared)| declared.password.0 == name) {
            users.retain(|key| *key != format!("services.{service}.settings.accounts.{account}.password"));
            lines.push(format!(
                "Without {name}, {account} still gets mail, but can't log in to {service}, and loses all app passwords."
            ));
        }
    }

    if !users.is_empty() {
        lines.push(format!(
            "`{}` needs {name}: without it that stops working, at the latest at its next start.",
            users.join("`, `")
        ));
    }
    lines.join("\n")
}
