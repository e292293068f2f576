//! What a person must know before mail goes back in time: mail programs follow the server, and drop what it has lost.

use crate::console::question::ensure_confirmed;
use std::path::Path;
use thermidor_api::{CommandError, RestoreRequest};
use thermidor_model::restore::{RestoreOptions, RestoreStage};
use thermidor_model::{ServiceName, State};

/// Returns the warning for a request that replaces mailboxes, or `None` if it only adds messages or is not about mail.
pub fn before_restore(state: &State, service: &ServiceName, request: &RestoreRequest) -> Option<String> {
    let boxes = state.mailboxes(service)?;
    let restore = state.restores.get(service);
    let replaces_all = |options: &RestoreOptions| {
        options.path.is_none()
            && options.deleted_since_s.is_none()
            && !state.adds_to_new_data(service, options)
    };
    let has_mail = |options: &RestoreOptions| {
        options
            .path
            .as_ref()
            .is_none_or(|path| Path::new(path).starts_with(&boxes) || Path::new(&boxes).starts_with(path))
    };

    match (request, restore.map(|restore| restore.stage)) {
        (RestoreRequest::Begin { .. }, Some(RestoreStage::Filling { held: true })) => {
            Some(before_loss("the backup"))
        }
        (RestoreRequest::Begin { options }, None | Some(RestoreStage::Filling { .. }))
            if replaces_all(options) =>
        {
            Some(format!(
                "Phones and mail programs will drop the mail, events and contacts that are newer than this backup. The \
                 home sets them aside, and `thermidor restore {service} --undo` brings them back. To keep them, and only \
                 add the messages that are missing, restore with `--path {boxes}` instead."
            ))
        }
        (RestoreRequest::Begin { options }, None | Some(RestoreStage::Filling { .. }))
            if options.replace && has_mail(options) =>
        {
            Some(format!(
                "Phones and mail programs will drop the mail there that is newer than this backup. The home sets it \
                 aside, and `thermidor restore {service} --undo` brings it back. To keep it, leave out `--replace`."
            ))
        }
        (RestoreRequest::Cancel, _) if state.backup_check(service).is_some() => {
            Some(before_loss("the replica"))
        }
        (RestoreRequest::Undo, Some(RestoreStage::Swapped)) if has_mail(&restore?.options) => Some(format!(
            "Phones and mail programs will drop the mail, events and contacts that are only in {}. The home sets them \
             aside, and another `--undo` brings them back. To keep a message in both, copy it to a local folder of a mail \
             program first.",
            restore?.file_sets().used
        )),
        _ => None,
    }
}

/// Returns the warning for mail that goes on from `older`, such as "the backup", while the home has nothing newer.
pub fn before_loss(older: &str) -> String {
    format!(
        "Phones and mail programs will download all mail again, and drop the mail, events and contacts that are newer \
         than {older}. They may have the only copy. To keep it, take them offline before mail starts, copy the newer \
         messages to a local folder, export calendars and contacts, and put it all back afterwards."
    )
}

/// Prints a warning, and asks whether to go on if `must_confirm` is set.
pub fn warn(warning: &str, must_confirm: bool) -> Result<(), CommandError> {
    eprintln!("warning: {warning}");
    if must_confirm { ensure_confirmed("Go on?", None) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::restore::Restore;
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};

    #[test]
    fn only_a_request_that_takes_mail_away_from_devices_has_a_warning() {
        let mut state = serving_home(3, 1);
        let warning =
            |state: &State, options| before_restore(state, &mail(), &RestoreRequest::Begin { options });
        let all = RestoreOptions::default;
        assert_eq!(warning(&state, all()), None, "any service may be called mail");
        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
        assert!(warning(&state, all()).unwrap().contains("`--path box/boxes`"));
        assert_eq!(warning(&state, RestoreOptions { path: Some("box/boxes".into()), ..all() }), None);
        assert_eq!(warning(&state, RestoreOptions { deleted_since_s: Some(1), ..all() }), None);
        assert_eq!(before_restore(&state, &mail(), &RestoreRequest::Undo), None, "it is refused");

        let replace = |path: &str| RestoreOptions { path: Some(path.into()), replace: true, ..all() };
        assert!(warning(&state, replace("box/boxes/marie")).unwrap().contains("leave out `--replace`"));
        assert!(warning(&state, replace("box/.")).is_some());
        assert_eq!(warning(&state, replace("box/webmail/roundcube.db")), None);

        let mut started_empty = state.clone();
        started_empty.unrestored.insert(mail(), 5000);
        assert_eq!(warning(&started_empty, all()), None, "the old messages are added");
        state.restores.insert(mail(), Restore::new(1, all(), true, 0));
        assert!(warning(&state, all()).unwrap().contains("They may have the only copy"));
        state.restores.get_mut(&mail()).unwrap().stage = RestoreStage::Swapped;
        let undo = before_restore(&state, &mail(), &RestoreRequest::Undo).unwrap();
        assert!(undo.contains("only in the restored files"), "{undo}");
    }
}
