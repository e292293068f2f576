//! The part of a service that a person wants back, as the person knows it: a mailbox, a folder in it, or a path in the
//! container. A restore stores it as `VOLUME/PATH`.

use crate::backup_sources::path_on_radiator;
use crate::name::ServiceName;
use crate::problem::{Problem, ProblemCode};
use crate::refusal::{Refusal, RestoreRefusal};
use crate::spec::{MountSource, MountSpec};
use crate::state::State;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;

/// The folder of an account with its inbox, which contains its other folders.
pub const MAILDIR: &str = "Maildir";
/// The subfolder of a Maildir that stands for the Maildir's own messages.
const MESSAGES: &str = "cur";
const INBOX: &str = "INBOX";

/// Why the text that a person has typed names no part of a service.
#[derive(Debug, Clone, PartialEq)]
pub enum NoSuchPart {
    /// The service is unknown, or has no volume.
    Service(Refusal),
    NoPath {
        service: ServiceName,
        part: String,
    },
    Outside {
        service: ServiceName,
        part: String,
        paths: Vec<String>,
    },
    NoAccount(String),
}

impl NoSuchPart {
    pub fn problem(&self) -> Problem {
        let refused = |text| Problem::new(ProblemCode::Refused, text);
        match self {
            Self::Service(refusal) => refusal.problem(),
            Self::NoPath { service, part } => refused(format!("`{part}` is not a part of {service}"))
                .advise(": ", "give its path without `..`"),
            Self::Outside { service, part, paths } => {
                refused(format!("{part} is in no volume of {service}: its backups have {}", paths.join(", ")))
            }
            Self::NoAccount(part) => refused(format!("`{part}` does not begin with an account"))
                .advise(": ", "give ACCOUNT or ACCOUNT/FOLDER"),
        }
    }
}

impl State {
    /// Returns the `VOLUME/PATH` of what a person has typed. That may be an absolute path in the container, for mail
    /// `ACCOUNT` or `ACCOUNT/FOLDER`, and for other services also `VOLUME/PATH` itself.
    pub fn path_of_part(&self, service: &ServiceName, part: &str) -> Result<String, NoSuchPart> {
        let Some(spec) = self.declared_service(service) else {
            return Err(NoSuchPart::Service(self.unknown_service(service)));
        };
        let names = path_components(part);
        if part.is_empty() || names.contains(&"..") {
            return Err(NoSuchPart::NoPath { service: service.clone(), part: part.to_owned() });
        }

        // An absolute path lies in a backed-up folder of the host, or in a mounted volume.
        if part.starts_with('/') {
            if let Some(path) = spec.host_path_in_backup(&format!("/{}", names.join("/"))) {
                return Ok(path);
            }
            if let Some(path) = path_in_volume(&spec.volumes, &names) {
                return Ok(path);
            }
            let paths: Vec<_> = spec.volumes.iter().map(|mount| mount.path.clone()).collect();
            if paths.is_empty() {
                return Err(NoSuchPart::Service(RestoreRefusal::NoVolume(service.clone()).into()));
            }
            return Err(NoSuchPart::Outside { service: service.clone(), part: part.to_owned(), paths });
        }

        // A relative path names a mailbox if the service is mail. Otherwise it is `VOLUME/PATH` already.
        let (Some(boxes), [account, folders @ ..]) = (self.mailboxes(service), names.as_slice()) else {
            return Ok(part.to_owned());
        };
        let account = account.split('@').next().unwrap_or_default().to_lowercase();
        if matches!(account.as_str(), "" | "." | "..") {
            return Err(NoSuchPart::NoAccount(part.to_owned()));
        }

        Ok(match folders {
            [] => format!("{boxes}/{account}"),
            [only] if only.eq_ignore_ascii_case(INBOX) => format!("{boxes}/{account}/{MAILDIR}/{MESSAGES}"),
            _ if self.has_dots_in_folders(service) => {
                let levels: Vec<_> = folders.iter().copied().map(escape_level).collect();
                format!("{boxes}/{account}/{MAILDIR}/.{}", encode(&levels.join(".")))
            }
            _ => format!("{boxes}/{account}/{MAILDIR}/.{}", encode(&folders.join("."))),
        })
    }

    /// Returns a `VOLUME/PATH` as a person would type it.
    pub fn part_at(&self, service: &ServiceName, path: &str) -> String {
        if let Some(path) = path_on_radiator(path) {
            return path;
        }

        let components = path_components(path);
        let boxes = self.mailboxes(service);
        match boxes.as_deref().and_then(|boxes| components.strip_prefix(path_components(boxes).as_slice())) {
            Some([account]) => return (*account).to_owned(),
            Some([account, MAILDIR, name]) => {
                if let Some(folder) = self.mail_folder(service, name) {
                    return format!("{account}/{folder}");
                }
            }
            _ => {}
        }

        let mut mounts = self.declared_service(service).into_iter().flat_map(|spec| &spec.volumes);
        let in_container = mounts.find_map(|mount| {
            let below = components.strip_prefix(mounted_components(mount).as_slice())?;
            Some(format!("/{}", [&path_components(&mount.path), below].concat().join("/")))
        });
        in_container.unwrap_or_else(|| path.to_owned())
    }

    /// Like [`Self::part_at`], but returns an app's path as one of its containers sees it, if a declared mount has it.
    pub fn part_in_container(&self, service: &ServiceName, path: &str) -> String {
        if let Some(path) = path_on_radiator(path) {
            return path;
        }

        let components = path_components(path);
        let in_volume = components.get(1..).unwrap_or_default();
        let parts = self.declared_app(service).filter(|app| !app.is_folder).map(|app| &app.parts);
        let mut candidates = Vec::new();
        for (name, part) in parts.into_iter().flatten() {
            for mount in &part.mounts {
                if let MountSource::Volume { at, .. } = &mount.source
                    && let Some(below) = in_volume.strip_prefix(path_components(at).as_slice())
                {
                    candidates.push((
                        below.len(),
                        name,
                        [&path_components(&mount.path), below].concat().join("/"),
                    ));
                }
            }
        }

        // The innermost mount wins.
        match candidates.into_iter().min() {
            Some((_, _, path)) if parts.is_some_and(|parts| parts.len() == 1) => format!("/{path}"),
            Some((_, part, path)) => format!("{part}:/{path}"),
            None => self.part_at(service, path),
        }
    }

    /// Returns the mail folder for which an entry of an account's Maildir stands, as a mail program shows it.
    pub fn mail_folder(&self, service: &ServiceName, name: &str) -> Option<String> {
        if name == MESSAGES {
            return Some(INBOX.into());
        }
        let name = name.strip_prefix('.')?;
        let path = decode(name).replace('.', "/");
        Some(if self.has_dots_in_folders(service) { unescape_folder(&path) } else { path })
    }

    fn has_dots_in_folders(&self, service: &ServiceName) -> bool {
        self.mail_settings(service).is_some_and(|mail| mail.features.dots_in_folders)
    }
}

/// Escapes one level of a mail folder's name, as Dovecot stores it with `dots_in_folders`.
pub fn escape_level(level: &str) -> String {
    let mut stored = level.replace('^', "^5e").replace('.', "^2e");
    if stored.starts_with('~') {
        stored.replace_range(..1, "^7e");
    }
    stored
}

/// Undoes [`escape_level`].
pub fn unescape_folder(stored: &str) -> String {
    stored.replace("^2e", ".").replace("^7e", "~").replace("^5e", "^")
}

fn path_components(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !matches!(*name, "" | ".")).collect()
}

/// Returns the volume of a mount, followed by the folders down to the mounted folder.
fn mounted_components(mount: &MountSpec) -> Vec<&str> {
    [vec![mount.volume.as_str()], path_components(mount.subpath.as_deref().unwrap_or_default())].concat()
}

/// Translates a path in the container by the innermost mount that contains it. A whole volume is `VOLUME/.`.
fn path_in_volume(mounts: &[MountSpec], path: &[&str]) -> Option<String> {
    let containing = mounts.iter().filter_map(|mount| {
        let below = path.strip_prefix(path_components(&mount.path).as_slice())?;
        Some((mount, below))
    });
    let (mount, below) = containing.min_by_key(|(_, below)| below.len())?;

    Some(match [&mounted_components(mount), below].concat().as_slice() {
        [volume] => format!("{volume}/."),
        components => components.join("/"),
    })
}

/// Encodes the name of a mail folder for the disk, in IMAP's modified UTF-7 (RFC 3501, section 5.1.3).
pub fn encode(name: &str) -> String {
    encodify::utf7::IMAP.encode(name)
}

/// Decodes a name from modified UTF-7, or returns it as it is if it is not in that encoding.
///
/// Imported folders are named by this function, and neither mode of encodify gives the same result: the strict mode
/// refuses `é &- co`, and the lenient mode misreads `R&D`.
pub fn decode(name: &str) -> String {
    try_decode(name).unwrap_or_else(|| name.to_owned())
}

fn try_decode(name: &str) -> Option<String> {
    let mut runs = name.split('&');
    let mut text = runs.next()?.to_owned();
    for run in runs {
        let (coded, plain) = run.split_once('-')?;
        let bytes = BASE64_STANDARD_NO_PAD.decode(coded.replace(',', "/")).ok()?;
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
        let decoded = String::from_utf16(&units).ok()?;
        if !rest.is_empty() {
            return None;
        }

        text.push_str(if coded.is_empty() { "&" } else { &decoded });
        text.push_str(plain);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Arrival, RecipeSpec};
    use crate::testing::{app_with_contents, declare, done, home_with_app, joined};
    use crate::testing::{box_volume, mail, mail_on, serving_home};

    #[test]
    fn a_mailbox_and_its_folders_are_named_as_a_mail_program_shows_them() {
        let mut state = serving_home(3, 1);
        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));

        for (typed, path, shown) in [
            ("marie", "box/boxes/marie", "marie"),
            ("Marie@example.org/", "box/boxes/marie", "marie"),
            ("marie/inbox", "box/boxes/marie/Maildir/cur", "marie/INBOX"),
            ("marie/Archive/2024", "box/boxes/marie/Maildir/.Archive.2024", "marie/Archive/2024"),
            ("marie/Archive.2024", "box/boxes/marie/Maildir/.Archive.2024", "marie/Archive/2024"),
            ("luc/Entwürfe & Co", "box/boxes/luc/Maildir/.Entw&APw-rfe &- Co", "luc/Entwürfe & Co"),
            ("luc/台北", "box/boxes/luc/Maildir/.&U,BTFw-", "luc/台北"),
            ("luc/é&😀", "box/boxes/luc/Maildir/.&AOk-&-&2D3eAA-", "luc/é&😀"),
            ("/srv/mail/queue", "box/queue", "/srv/mail/queue"),
        ] {
            assert_eq!(state.path_of_part(&mail(), typed).as_deref(), Ok(path));
            assert_eq!(state.part_at(&mail(), path), shown);
        }

        for wrong in ["", "marie/../luc", "@example.org", "..@example.org"] {
            assert!(state.path_of_part(&mail(), wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_dot_in_a_folders_name_is_escaped_as_dovecot_does() {
        let mut state = serving_home(3, 1);
        let mut service = mail_on(box_volume());
        let Some(RecipeSpec::Mail(settings)) = &mut service.recipe else { panic!("it is not mail") };
        settings.features.dots_in_folders = true;
        state.declared.as_mut().unwrap().spec.services.insert(mail(), service);

        for (typed, stored) in [
            ("marie/Dr. Weber", ".Dr^2e Weber"),
            ("marie/Büro/amazon.de", ".B&APw-ro.amazon^2ede"),
            ("marie/2^2e/~old~", ".2^5e2e.^7eold~"),
        ] {
            let path = format!("box/boxes/marie/Maildir/{stored}");
            assert_eq!(state.part_at(&mail(), &path), typed);
            assert_eq!(state.path_of_part(&mail(), typed), Ok(path));
        }
    }

    #[test]
    fn a_path_of_an_app_is_shown_as_its_container_sees_it() {
        let wiki = ServiceName::new("wiki").unwrap();
        let shown = |app, path| {
            let mut state = joined(1);
            let command = declare(&state, home_with_app("wiki", app));
            done(&mut state, command);
            state.part_in_container(&wiki, path)
        };

        let mut app = app_with_contents(&[("folder/data", Arrival::Empty)]);
        assert_eq!(shown(app.clone(), "wiki/folder/data/db"), "/mnt/0/db");
        app.parts.insert("db".into(), app.parts["web"].clone());
        assert_eq!(shown(app, "wiki/folder/data/"), "db:/mnt/0");
    }

    #[test]
    fn a_path_is_the_one_that_the_program_in_the_container_sees() {
        let mut state = serving_home(3, 1);
        let mounts = &mut state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().volumes;
        let volume = "db".parse().unwrap();
        let subpath = Some("v16/data".to_owned());
        mounts.push(MountSpec {
            volume,
            path: "/srv/sql/".into(),
            read_only: false,
            subpath,
            is_unnamed: false,
        });

        for (typed, path) in [
            ("/srv/a/b", "box/a/b"),
            ("/srv", "box/."),
            ("/srv/sqlite", "box/sqlite"),
            ("/srv/sql/x", "db/v16/data/x"),
        ] {
            assert_eq!(state.path_of_part(&mail(), typed).as_deref(), Ok(path));
            assert_eq!(state.part_at(&mail(), path), typed);
        }

        assert_eq!(state.path_of_part(&mail(), "box/a").as_deref(), Ok("box/a"));
        assert_eq!(state.part_at(&mail(), "db/v15"), "db/v15", "the container does not see it");
        let refused = state.path_of_part(&mail(), "/etc/passwd").unwrap_err().problem().text;
        assert_eq!(refused, "/etc/passwd is in no volume of mail: its backups have /srv, /srv/sql/");
    }
}
