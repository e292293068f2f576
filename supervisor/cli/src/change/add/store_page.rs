//! "Add an app" of the web page. It reads only the stores of home.yaml, and adds nothing that needs consent.

use super::home_file::HomeFile;
use super::store_app::{NewApp, choices, free_name, local_site, print_origin, site_of};
use super::stores::Stores;
use crate::arguments::refused;
use crate::change::apply::{self, Proposal};
use crate::change::home_yaml::HomeCopy;
use crate::change::home_yaml::local_files::LocalFiles;
use crate::console::output::print_line;
use std::path::Path;
use thermidor_api::page::action::in_field;
use thermidor_api::store::{AppOrder, StoreApp, StoreListing, StoreOffer};
use thermidor_api::{CommandError, client, request};
use thermidor_app_store::{AppChoices, MediaChoice};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::HomeSpec;

/// The daemon passes on 64 KiB of a command's output.
const LISTING_MAX_BYTES: usize = 60 << 10;

fn stores(paths: &Paths, state: &State) -> Result<Stores, CommandError> {
    let folder = client::call(paths, request::Sources)?.map(|sources| sources.folder).unwrap_or_default();
    Stores::of_home(paths, state.declared.as_ref().map_or("", |it| &it.text), Path::new(&folder))
}

fn print_compact(value: &impl serde::Serialize) -> Result<(), CommandError> {
    serde_json::to_string(value).map(|json| print_line(&json)).map_err(refused)
}

pub fn search(paths: &Paths, query: &str) -> Result<(), CommandError> {
    let apps = stores(paths, &client::call(paths, request::State)?)?.search(query)?;
    let mut size = 0;
    let fits = |app: &StoreApp| {
        size += serde_json::json!(app).to_string().len() + 1;
        size <= LISTING_MAX_BYTES
    };
    print_compact(&StoreListing { total: apps.len(), apps: apps.into_iter().take_while(fits).collect() })
}

pub fn offer(paths: &Paths, id: &str) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let services = state.spec().into_iter().flat_map(|home| &home.services);
    let folders = services.filter(|(_, service)| service.app.as_ref().is_some_and(|app| app.is_folder));
    let shared_folders = folders.map(|(name, _)| name.to_string()).collect();
    let entry = stores(paths, &state)?.entry(id)?;
    let mut offer = StoreOffer { shared_folders, ..entry.offer.clone() };

    if let Some((home, name)) = state.spec().zip(id.parse().ok())
        && state.declared_service(&name).is_none()
    {
        let kept = choices(name, None, Default::default(), home, &state)?.kept_variables(&entry)?;
        for question in offer.questions.iter_mut().filter(|it| kept.contains(&it.variable)) {
            question.is_required = false;
            question.hint = "Under its former name, the app gets the one that it had.".into();
        }
    }
    print_compact(&offer)
}

/// Returns the shared folder `name` as an app's media. A path of the radiators is not accepted, because it could
/// make the app root there.
fn shared_media(name: &str, home: &HomeSpec) -> Result<Option<MediaChoice>, CommandError> {
    match home.services.get(name).and_then(|service| service.app.as_deref()) {
        Some(app) if app.is_folder => Ok(Some(MediaChoice { path: app.folder.clone(), is_shared: true })),
        _ if name.is_empty() => Ok(None),
        _ => Err(CommandError::new(format!("this home has no shared folder `{name}`; nothing was added"))
            .with_hint("choose another media folder")),
    }
}

/// Shows the plan, and with `is_final` applies it. Like an edit, it starts from the files that the home keeps.
pub fn add(paths: &Paths, order: AppOrder, is_final: bool) -> Result<(), CommandError> {
    // A second press of the button must not replace the secrets of the first.
    let lock = std::fs::File::create(paths.run.join("add.lock")).map_err(refused)?;
    lock.try_lock()
        .map_err(|_| CommandError::new("another app is being added").with_hint("try again when it runs"))?;

    let state: State = client::call(paths, request::State)?;
    let entry = stores(paths, &state)?.entry(&order.id)?;
    let changed = |what: &str| {
        CommandError::new(format!("{what} has changed meanwhile; nothing was added"))
            .with_hint("show the plan again")
    };
    if entry.offer.fingerprint != order.fingerprint {
        return Err(changed("the store's entry"));
    }

    let elsewhere = format!("run `thermidor add {}` on a radiator", order.id);
    let copy = HomeCopy::of(paths, &state)?;
    let (_scratch, file) = copy.enter(&elsewhere)?;
    let own = copy.own_file()?;
    let own = own.as_deref().map(|path| HomeFile::of(path, &state)).transpose()?;
    let home_file = HomeFile::of(&file, &state)?;
    let (old, _) = apply::validate(&file, &home_file.text)?;

    let name = free_name(&order.name, &order.id, own.as_ref().map_or(&file, |own| own.path), &old, &state)
        .map_err(|error| in_field("name", error.with_hint("choose another name")))?;
    let site =
        site_of(&order.web, &local_site(&name, &state), &entry).map_err(|error| in_field("web", error))?;
    if let Some(host) = site.as_ref().filter(|host| state.is_page_host(host)) {
        let taken = CommandError::new(format!("{host} is a name of this page or of a radiator"));
        return Err(in_field("web", taken.with_hint("choose another host name")));
    }
    let media = shared_media(&order.media, &old).map_err(|error| in_field("media", error))?;

    let choices = AppChoices { media, ..choices(name, site, order.answers, &old, &state)? };
    let mut app = NewApp::of(paths, &entry, choices, (&home_file.text, &old), &state)?;
    if let Some(own) = &own {
        app.ensure_folder_fits(own.path)?;
    }
    if let Some(demands) = app.demands(&file)? {
        return Err(
            CommandError::new(format!("the page may not add this app. {demands}")).with_hint(elsewhere)
        );
    }

    let _folder = app.folder_beside(&file)?;
    print_origin(&entry);
    let mut proposal = Proposal::of(paths, &file, app.text.clone(), true)?;
    if proposal.revision() != state.declared.as_ref().map_or(0, |declared| declared.revision) {
        return Err(changed("home.yaml"));
    }
    app.show(paths, &proposal);
    if !is_final {
        return proposal.ensure_not_refused();
    }

    proposal.keep_folder();
    if let Some(own) = &own {
        LocalFiles::of(&copy, own.path)?.catch_up()?;
    }
    let folder = own.as_ref().map(|own| app.folder_beside(own.path)).transpose()?;
    app.declare(paths, proposal, own.as_ref().zip(folder))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::AppSpec;
    use thermidor_model::testing::home_with_app;

    #[test]
    fn the_page_takes_only_a_shared_folder_for_media() {
        let home = |is_folder| {
            home_with_app("media", AppSpec { is_folder, folder: "library".into(), ..AppSpec::default() })
        };
        let chosen = shared_media("media", &home(true)).unwrap().unwrap();
        assert_eq!((chosen.path.as_str(), chosen.is_shared), ("library", true));
        assert!(shared_media("", &home(true)).unwrap().is_none());
        assert!(shared_media("/mnt/nas", &home(true)).is_err());
        assert!(shared_media("media", &home(false)).is_err());
    }
}
