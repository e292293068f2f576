//! `recover --from`: opens a place or a copy of a friend's vault, and tells the recovered home where that is now.

use crate::backups::place_login::PlaceLogin;
use anyhow::Context as _;
use std::path::Path;
use thermidor_backup::home_export::HomeExport;
use thermidor_backup::place::{OwnPlace, PlaceError, PlaceServer, Store, vault_copy_link};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::Secret;
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::{BackupPlaceSpec, SecretName};
use thermidor_raft::ExportedKeys;

/// Opens a place, or a copy of a friend's vault. Nothing can be written through the connection.
pub(crate) async fn connect_to_place(login: &PlaceLogin, kit: &Kit) -> anyhow::Result<VaultConnection> {
    let store = Store::of(&login.place, login.password.as_ref().map(Secret::new)).await?;
    let place = match (OwnPlace::open(store, std::slice::from_ref(kit)).await, login.place.address.kind()) {
        (Err(PlaceError::NotMounted(_) | PlaceError::Unprepared), PlaceKind::Folder(path)) => {
            if let Some(top) = Path::new(path)
                .ancestors()
                .find(|it| it.join("thermidor/home.claims").is_dir())
                .filter(|top| Path::new(path).starts_with(top.join("thermidor")))
            {
                anyhow::bail!("this is inside a place, whose address is {}", top.display());
            }
            OwnPlace::in_vault_folder(Path::new(path), kit)?
                .context("there are no backups: it contains neither a place's folder `thermidor` nor a vault's folder `friends`")?
        }
        (opened, _) => opened?,
    };

    Ok(VaultConnection::to_place(PlaceServer::open(place, None, None).await?))
}

fn keys_of(home: &HomeExport) -> ExportedKeys {
    ExportedKeys { authority_key_pem: home.authority_key_pem.clone(), home_keys: home.home_keys.clone() }
}

/// Returns the login that the lost home had. Without its password the place refuses the login, which is then reported.
pub(super) fn exported_login(home: &HomeExport, place: &BackupPlaceSpec) -> PlaceLogin {
    let open = |SecretName(name): &SecretName| {
        String::from_utf8(keys_of(home).open(name, home.state.secrets.get(name)?).ok()?.to_vec()).ok()
    };
    PlaceLogin { place: place.clone(), password: place.password.as_ref().and_then(open) }
}

/// Lets the recovered home restore its services with a login that has just worked. Returns what a person must know.
pub(super) fn adopt(
    home: &mut HomeExport,
    data: &Path,
    name: &HomeName,
    login: &PlaceLogin,
) -> anyhow::Result<Option<String>> {
    let keys = keys_of(home);
    let address = &login.place.address;
    let Some(declared) = home.state.declared.as_mut().and_then(|it| it.spec.backup_places.get_mut(name))
    else {
        // This is no declared place, so a folder is the copy of a friend's vault.
        let PlaceKind::Folder(path) = address.kind() else { return Ok(None) };
        let link = vault_copy_link(data, name);
        if let Some(folder) = link.parent() {
            std::fs::create_dir_all(folder)?;
        }
        thermidor_host::durable_file::remove_if_there(&link)?;
        std::os::unix::fs::symlink(path, link)?;
        return Ok(Some(format!(
            "Keep {path} in place, and add no radiator, until all services are restored."
        )));
    };

    let mut updated =
        BackupPlaceSpec { takes_turns_with: declared.takes_turns_with.clone(), ..login.place.clone() };
    if let Some(password) = &login.password {
        let secret = declared.password.clone().unwrap_or_else(|| SecretName(format!("backup/{name}")));
        let sealed = keys.seal(home.state.keys.sealed_under, &secret.0, password.as_bytes())?;
        home.state.secrets.insert(secret.0.clone(), sealed);
        updated.password = Some(secret);
    }

    if declared.address.kind() == address.kind()
        && updated.certificate == declared.certificate
        && updated.host_keys.iter().all(|key| declared.host_keys.contains(key))
    {
        return Ok(None);
    }

    *declared = updated;
    Ok(Some(format!(
        "{name} is now used at {address}. Correct `backup_places.{name}` with `thermidor edit` before any other change."
    )))
}
