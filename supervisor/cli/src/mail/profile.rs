//! `thermidor mail profile`: the settings with which a mail program reaches an account.

use crate::apps::web::qr_code;
use crate::console::output::print_line;
use clap::Args;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{HomeSpec, MailSpec};
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::mail_pages::ProgramSettings;

#[derive(Debug, Args)]
pub struct ProfileArgs {
    /// The account's name, or its address in one of the domains.
    account: String,
}

pub fn profile(paths: &Paths, service: ServiceName, args: ProfileArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let Some((home, settings)) = state.spec().zip(state.mail_settings(&service)) else {
        return Err(CommandError::new(format!("{service} is not a service with the recipe `mail`"))
            .with_hint("name the service with `--service`, or run `thermidor mail setup`"));
    };

    let given = args.account.to_ascii_lowercase();
    let account =
        settings.account_in(&given).filter(|name| state.mail_account_names(&service).contains(*name));
    let Some(account) = account else {
        return Err(CommandError::new(format!("{service} has no account {given}"))
            .with_hint("`thermidor mail account ls` lists the accounts"));
    };

    let address = if given.contains('@') { given.clone() } else { format!("{account}@{}", settings.domain) };
    print_line(&text(home, &service, settings, &address)?);
    Ok(())
}

fn text(
    home: &HomeSpec,
    service: &ServiceName,
    settings: &MailSpec,
    address: &str,
) -> Result<String, CommandError> {
    let programs = ProgramSettings::of(home, service, settings);
    let login =
        [("User name", address.to_owned()), ("Password", "the account's, or an app password".to_owned())];
    let rows = programs.rows().into_iter().chain(login);
    let mut lines: Vec<String> = rows.map(|(label, value)| format!("{label:<21}{value}")).collect();

    if settings.features.pages {
        let page = programs.url(&format!("/?address={address}"));
        lines.push(format!("\nThese settings, Apple's profile and the form for passwords are at {page}"));
        lines.push(qr_code(&page)?);
    } else {
        lines.push(
            "\nWith `pages: true` in the settings, programs find these themselves and phones get a QR code."
                .into(),
        );
    }
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::RecipeSpec;
    use thermidor_model::testing::{box_volume, home_spec, mail, mail_on};

    #[test]
    fn the_code_leads_to_the_page_of_the_account() {
        let Some(RecipeSpec::Mail(mut settings)) = mail_on(box_volume()).recipe else { panic!("no mail") };
        settings.hostname = "mail.example.org".into();
        settings.features.pages = true;
        settings.features.calendars = true;

        let shown = text(&home_spec(1), &mail(), &settings, "marie@example.org").unwrap();
        let page = "https://mail.example.org/?address=marie@example.org";
        let (words, code) = shown.split_once(&format!("{page}\n")).unwrap();
        assert_eq!(
            words,
            "Incoming (IMAP)      mail.example.org, port 993, SSL/TLS
Outgoing (SMTP)      mail.example.org, port 465, SSL/TLS
Calendars, contacts  https://mail.example.org/dav/
User name            marie@example.org
Password             the account's, or an app password

These settings, Apple's profile and the form for passwords are at "
        );
        assert_eq!(code, qr_code(page).unwrap());
    }
}
