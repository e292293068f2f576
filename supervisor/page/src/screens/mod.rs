//! Turns a view of the home into HTML, without I/O. maud escapes every value.

mod admin_forms;
mod apps;
mod backups;
mod charts;
pub mod editor;
pub mod entry;
mod family;
mod forecast;
mod frame;
mod home;
mod house;
mod locale;
mod mail;
pub mod outcome;
mod problems;
pub mod refusal;
mod restores;
mod room;
mod scene;
pub mod schedule;
pub mod store;
mod system;
mod translations;
mod widgets;

pub use charts::ChartSpan;
pub use frame::ASSETS;
pub(crate) use frame::live_label;
pub(crate) use house::why_no_target;
pub use locale::{Language, Locale};
pub use scene::{DayCurves, Extras};
pub use translations::Word;

use maud::Html;
use scene::Scene;
use thermidor_api::page::view::HomeView;
use thermidor_api::page::{Right, SiteFacts};
use thermidor_model::{RadiatorName, ServiceName};

#[derive(Debug, Clone, PartialEq)]
pub enum Screen {
    Home,
    Room(RadiatorName, ChartSpan),
    Mail,
    Apps,
    App(ServiceName),
    Backups,
    System,
    Me,
}

impl Screen {
    pub const PATHS: [&str; 8] =
        ["/", "/rooms/{name}", "/mail", "/apps", "/apps/{name}", "/backups", "/system", "/me"];

    pub fn at(path: &str, query: &str) -> Option<Self> {
        Some(match path.split('/').skip(1).collect::<Vec<_>>()[..] {
            [""] => Self::Home,
            ["rooms", name] => Self::Room(name.parse().ok()?, ChartSpan::in_query(query)),
            ["mail"] => Self::Mail,
            ["apps"] => Self::Apps,
            ["apps", name] => Self::App(name.parse().ok()?),
            ["backups"] => Self::Backups,
            ["system"] => Self::System,
            ["me"] => Self::Me,
            _ => return None,
        })
    }

    pub fn needs(&self) -> Right {
        match self {
            Self::Home | Self::Room(..) | Self::Me => Right::Look,
            Self::Mail => Right::MailSettings,
            Self::Apps | Self::App(_) | Self::Backups | Self::System => Right::Manage,
        }
    }

    /// Returns the service whose log this screen shows.
    pub(crate) fn service(&self) -> Option<&ServiceName> {
        if let Self::App(name) = self { Some(name) } else { None }
    }

    /// Returns this screen's section in the navigation.
    fn section(&self) -> Word {
        match self {
            Self::Home | Self::Room(..) => Word::Home,
            Self::Mail => Word::Mail,
            Self::Apps | Self::App(_) => Word::Apps,
            Self::Backups => Word::Backups,
            Self::System => Word::System,
            Self::Me => Word::ThisDevice,
        }
    }
}

/// Renders the element `main`, which an open page gets again whenever it changes.
pub fn main(screen: &Screen, view: &HomeView, extras: &Extras, site: &SiteFacts, locale: &Locale) -> Html {
    let english = locale.in_english();
    let scene = Scene::new(view, extras, if screen.needs() == Right::Manage { &english } else { locale });

    let content = match screen {
        Screen::Home => home::screen(&scene),
        Screen::Room(name, span) => room::screen(&scene, name, *span),
        Screen::Mail => mail::screen(&scene),
        Screen::Apps => apps::list(&scene),
        Screen::App(name) => apps::screen(&scene, name),
        Screen::Backups => backups::screen(&scene),
        Screen::System => system::screen(&scene, site),
        Screen::Me => entry::me(&scene),
    };
    frame::main(scene.locale, content)
}

pub fn page(screen: &Screen, view: &HomeView, extras: &Extras, site: &SiteFacts, locale: &Locale) -> Html {
    let title = match screen {
        Screen::Room(name, _) => scene::title(view, name.as_str()),
        Screen::App(name) => scene::title(view, name.as_str()),
        _ => locale.say(screen.section()).to_owned(),
    };
    let header = frame::header(view, screen.section(), Some(site), locale);
    frame::document(&title, &view.status.home, locale, header, main(screen, view, extras, site, locale))
}
