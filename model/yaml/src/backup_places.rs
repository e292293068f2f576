//! `backup_places:`, the disks, servers and buckets that take backups.

use super::diagnostics::Findings;
use super::fields::{Fields, name, non_empty_text};
use super::secret_reference::password;
use super::yaml_tree::{Key, Node};
use std::collections::BTreeMap;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::{PlaceAddress, PlaceKind};
use thermidor_model::spec::BackupPlaceSpec;

pub(super) fn read(
    entries: Vec<(&Key, &Node)>,
    findings: &mut Findings,
) -> BTreeMap<HomeName, BackupPlaceSpec> {
    let entry = |(key, node): (&Key, &Node)| {
        Some((name(&key.text, key.place, findings)?, place(key, node, findings)?))
    };
    entries.into_iter().filter_map(entry).collect()
}

fn place(key: &Key, node: &Node, findings: &mut Findings) -> Option<BackupPlaceSpec> {
    let mut fields = Fields::of(node, key.place, &format!("backup_places.{}", key.text), findings)?;
    let address = fields.read_needed("address", "/mnt/usb", address, findings);
    let usual_secret = format!("backup/{}", key.text);
    let secret = match address.as_ref().is_some_and(PlaceAddress::needs_password) {
        true => fields.need("password", &format!("secret:{usual_secret}"), findings),
        false => fields.take("password"),
    };
    let password = secret.and_then(|node| password(node, &fields.at("password"), &usual_secret, findings));
    let host_keys = host_keys(&mut fields, findings);
    if host_keys.is_empty()
        && matches!(address.as_ref().map(PlaceAddress::kind), Some(PlaceKind::Sftp { .. }))
    {
        findings
            .error(key.place, format!("`{}` must list the server's keys", fields.at("host_keys")))
            .help("copy them from `ssh-keyscan HOST`, or let `thermidor add backup` write the whole entry");
    }
    fields.finish(&["address", "password", "host_keys"], findings);
    Some(BackupPlaceSpec { address: address?, password, host_keys })
}

fn address(node: &Node, path: &str, findings: &mut Findings) -> Option<PlaceAddress> {
    let given = non_empty_text(node, path, findings)?;
    let parsed = given.parse::<PlaceAddress>();
    if let Err(why) = parsed {
        if given.contains('@') {
            findings.conceal(node.place);
        }
        findings.error(node.place, format!("`{path}` is not the address of a place")).help(why.to_string());
    }
    parsed.ok()
}

fn host_keys(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<String> {
    let (path, mut keys) = (fields.at("host_keys"), Vec::new());
    for (given, place) in fields.take_texts("host_keys", findings) {
        match BackupPlaceSpec::host_key_in(given) {
            Some(key) => keys.push(key),
            None => {
                findings
                    .error(place, format!("`{path}`: this is not a key"))
                    .help("write it as in `ssh-ed25519 AAAAC3…`");
            }
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    fn error(entry: &str) -> String {
        let text = format!("home: a\nbackup_places:\n  nas: {entry}\n");
        crate::parse(&text, "home.yaml", &Default::default(), &crate::no_files).unwrap_err().to_string()
    }

    #[test]
    fn a_server_needs_a_sealed_password_and_its_keys() {
        assert!(error("{ address: 's3:K@nas/b' }").contains("secret:backup/nas"));
        assert!(error("{ address: 'sftp:m@nas:b', password: 'secret:a' }").contains("ssh-keyscan"));
        for entry in
            ["{ address: 'rest:https://m:sesame@nas' }", "{ address: 's3:K@nas/b', password: sesame }"]
        {
            assert!(!error(entry).contains("sesame"), "{}", error(entry));
        }
    }

    #[test]
    fn the_page_can_not_send_backups_elsewhere() {
        let text = "home: a\nbackup_places:\n  usb: { address: /mnt/usb }\n";
        let refusal = crate::edited_on_page(text, &text.replace("/mnt/usb", "/etc")).unwrap_err();
        assert_eq!(refusal.to_string(), "the page may not change `backup_places.usb.address`");
    }
}
