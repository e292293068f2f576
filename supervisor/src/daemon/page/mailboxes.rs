//! What the page's screen for mail shows to one person.

use crate::daemon::mail_accounts::list_accounts;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::mail::people::{AppPasswords, PeopleRequest, UsedSpace};
use thermidor_api::page::view::MailboxView;
use thermidor_api::page::{Right, Viewer};
use thermidor_api::{CommandError, TypedRequest};
use thermidor_mail::MailParts;
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::mail_pages::ProgramSettings;

/// The used space is left out if mail takes longer to report it.
const USED_SPACE_TIMEOUT: Duration = Duration::from_secs(2);

async fn query_mail<A: TypedRequest<Table = PeopleRequest>>(
    parts: &MailParts,
    service: &ServiceName,
    request: A,
) -> Result<A::Response, CommandError> {
    let answer = thermidor_mail::handle_request(parts, service.clone(), request.into_table().into()).await?;
    answer.decode::<A>().map_err(|error| CommandError::new(error.to_string()))
}

pub(super) async fn of_viewer(
    parts: &MailParts,
    state: &State,
    viewer: &Viewer,
) -> Result<Vec<MailboxView>, CommandError> {
    let Some(home) = state.spec() else { return Ok(Vec::new()) };

    let mut views = Vec::new();
    for (service, settings) in state.mail_services() {
        let programs = ProgramSettings::of(home, service, settings);
        let mut accounts = list_accounts(state, service)?;

        let mut used = BTreeMap::new();
        if viewer.has(Right::Mail) && accounts.iter().any(|account| account.quota_bytes.is_some()) {
            let response =
                tokio::time::timeout(USED_SPACE_TIMEOUT, query_mail(parts, service, UsedSpace)).await;
            used = response.ok().and_then(Result::ok).unwrap_or_default();
        }
        for account in &mut accounts {
            account.used_bytes =
                settings.account_in(&account.address).and_then(|name| used.get(name)).copied();
        }

        let person = viewer.person.to_lowercase();
        let name = settings.account_in(&person);
        let own = accounts
            .iter()
            .find(|account| name.is_some() && settings.account_in(&account.address) == name)
            .cloned();
        let app_passwords = query_mail(parts, service, AppPasswords).await?;
        let labels = app_passwords
            .into_iter()
            .filter(|it| viewer.has(Right::Mail) && Some(it.account.as_str()) == name);

        let query = own.as_ref().map(|own| format!("?address={}", own.address)).unwrap_or_default();
        views.push(MailboxView {
            service: service.clone(),
            host: settings.hostname.clone(),
            servers: programs.servers().into_iter().map(|(port, tls)| (port, tls.to_owned())).collect(),
            calendars_url: programs.calendars_url(),
            webmail_url: programs.webmail_url(),
            profile_url: settings.features.pages.then(|| programs.url(&format!("/{query}"))),
            own,
            app_passwords: labels.map(|line| line.label).collect(),
            accounts: if viewer.has(Right::Manage) { accounts } else { Vec::new() },
        });
    }
    Ok(views)
}
