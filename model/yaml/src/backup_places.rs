//! Reads `backup_places:`, the disks, servers and buckets that take backups.

use super::diagnostics::Findings;
use super::fields::{Fields, name, non_empty_text};
use super::secret_reference::password;
use super::yaml_tree::{Key, Node, Value, get};
use std::collections::BTreeMap;
use thermidor_model::fingerprint::Fingerprint;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::{PlaceAddress, PlaceKind};
use thermidor_model::spec::{BackupPlaceSpec, HomeSpec};

pub(super) fn read(
    entries: Vec<(&Key, &Node)>,
    findings: &mut Findings,
) -> BTreeMap<HomeName, BackupPlaceSpec> {
    let is_disk = |node: &Node| {
        get(node, "address")
            .is_some_and(|address| matches!(&address.value, Value::Text(path) if path.starts_with('/')))
    };
    let disks: Vec<_> =
        entries.iter().filter(|(_, node)| is_disk(node)).map(|(key, _)| key.text.as_str()).collect();

    let entry = |&(key, node): &(&Key, &Node)| {
        Some((name(&key.text, key.place, findings)?, place(key, node, &disks, findings)?))
    };
    entries.iter().filter_map(entry).collect()
}

/// Completes each `to:` that names one of several disks which take turns: they count as one place.
pub(super) fn add_disks_in_turn(spec: &mut HomeSpec) {
    let group_of = |disk| Vec::from_iter(spec.disks_in_turn(disk).into_iter().cloned());
    let groups = Vec::from_iter(spec.backup_places.keys().map(group_of));

    let of_services = spec.services.values_mut().filter_map(|service| service.backup.as_mut());
    for backup in of_services.chain(&mut spec.backup.inherited) {
        for group in &groups {
            let missing = Vec::from_iter(group.iter().filter(|disk| !backup.to.contains(disk)).cloned());
            if missing.len() < group.len() {
                backup.to.extend(missing);
            }
        }
    }
}

/// Reads one entry. `disks` are the names of all places that are folders.
fn place(key: &Key, node: &Node, disks: &[&str], findings: &mut Findings) -> Option<BackupPlaceSpec> {
    let mut fields = Fields::of(node, key.place, &format!("backup_places.{}", key.text), findings)?;
    let address = fields.read_required("address", "/mnt/usb", address, findings);

    let usual_secret = format!("backup/{}", key.text);
    let secret = if address.as_ref().is_some_and(PlaceAddress::needs_password) {
        fields.require("password", &format!("secret:{usual_secret}"), findings)
    } else {
        fields.take("password")
    };
    let password =
        secret.and_then(|node| password(node, &fields.path_of("password"), &usual_secret, findings));

    let host_keys = host_keys(&mut fields, findings);
    let is_sftp = matches!(address.as_ref().map(PlaceAddress::kind), Some(PlaceKind::Sftp { .. }));
    if host_keys.is_empty() && is_sftp {
        findings
            .error(key.place, format!("`{}` must list the server's keys", fields.path_of("host_keys")))
            .help("copy them from `ssh-keyscan HOST`, or let `thermidor add backup` write the whole entry");
    }

    let has_tls = address.as_ref().is_none_or(|address| address.https_server().is_some());
    let certificate = fields.read(
        "certificate",
        |node, path, findings| certificate(node, path, has_tls, findings),
        findings,
    );
    let takes_turns_with = fields.read(
        "takes_turns_with",
        |node, path, findings| other_disk(node, path, &key.text, disks, findings),
        findings,
    );

    fields.finish(&["address", "password", "host_keys", "certificate", "takes_turns_with"], findings);
    Some(BackupPlaceSpec { address: address?, password, host_keys, certificate, takes_turns_with })
}

fn certificate(node: &Node, path: &str, has_tls: bool, findings: &mut Findings) -> Option<Fingerprint> {
    let parsed = non_empty_text(node, path, findings)?.parse::<Fingerprint>();
    if let Err(error) = parsed {
        findings.error(node.place, format!("`{path}` is not a fingerprint")).help(error.to_string());
    } else if !has_tls {
        findings
            .error(node.place, format!("`{path}` is only for an address with `https://`"))
            .help("remove it, or correct the address");
    }
    parsed.ok()
}

/// Reads `takes_turns_with:` of the place `own`.
fn other_disk(
    node: &Node,
    path: &str,
    own: &str,
    disks: &[&str],
    findings: &mut Findings,
) -> Option<HomeName> {
    let other = non_empty_text(node, path, findings)?;
    if !disks.contains(&own) {
        findings.error(node.place, format!("`{path}`: only disks can take turns")).help("remove this key");
        return None;
    }
    if other == own || !disks.contains(&other) {
        findings
            .error(node.place, format!("`{path}`: there is no other disk `{other}`"))
            .help("name another entry of `backup_places:` whose address is a folder");
        return None;
    }
    name(other, node.place, findings)
}

fn address(node: &Node, path: &str, findings: &mut Findings) -> Option<PlaceAddress> {
    let given = non_empty_text(node, path, findings)?;
    let parsed = given.parse::<PlaceAddress>();
    if let Err(error) = parsed {
        if given.contains('@') {
            findings.conceal(node.place);
        }
        findings.error(node.place, format!("`{path}` is not the address of a place")).help(error.to_string());
    }
    parsed.ok()
}

fn host_keys(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<String> {
    let path = fields.path_of("host_keys");
    let mut keys = Vec::new();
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
    fn a_certificate_needs_https_and_turns_need_two_disks() {
        let pinned = format!("{{ address: 'rest:http://nas', certificate: '{}' }}", "AB".repeat(32));
        for (entry, message) in [
            (pinned.as_str(), "only for an address with `https://`"),
            ("{ address: 'rest:https://nas', certificate: 'AB:CD' }", "is not a fingerprint"),
            ("{ address: 'rest:https://nas', takes_turns_with: usb }", "only disks can take turns"),
            ("{ address: /mnt/usb, takes_turns_with: usb }", "there is no other disk `usb`"),
            ("{ address: /mnt/usb, takes_turns_with: nas }", "there is no other disk `nas`"),
        ] {
            assert!(error(entry).contains(message), "{}", error(entry));
        }
    }

    #[test]
    fn a_backup_to_one_disk_goes_to_all_that_take_turns_with_it() {
        let text = "home: a
radiators: { salon: { heats: room, power: 250 } }
services:
  notes: { image: a, volumes: [ 'notes:/data' ], backup: { every: 1h, to: [ red ] } }
  wiki: { image: a, volumes: [ 'wiki:/data' ], backup: { every: 1h, to: [ nas ] } }
volumes: { notes: { size: 1g }, wiki: { size: 1g } }
backup_places:
  blue: { address: /mnt/usb, takes_turns_with: green }
  green: { address: /mnt/usb, takes_turns_with: red }
  red: { address: /mnt/usb }
  nas: { address: /mnt/nas }
";
        let (spec, _) = crate::parse(text, "home.yaml", &Default::default(), &crate::no_files).unwrap();

        let places = |service: &thermidor_model::spec::ServiceSpec| {
            Vec::from_iter(service.backup.iter().flat_map(|backup| &backup.to).map(ToString::to_string))
                .join(" ")
        };

        assert_eq!(Vec::from_iter(spec.services.values().map(places)), ["red blue green", "nas"]);
    }

    #[test]
    fn a_tie_breaker_is_a_known_place_and_not_sftp() {
        let places = "backup_places:
  nas: { address: 'rest:https://nas' }
  far: { address: 'sftp:m@far:b', password: 'secret:a', host_keys: [ 'ssh-ed25519 AAAAC3' ] }
";
        for (name, refusal) in
            [("nas", None), ("far", Some("an SFTP server")), ("nsa", Some("no friend nsa"))]
        {
            let text = format!("home: a\ntie_breaker: {name}\n{places}");
            let (spec, _) = crate::parse(&text, "home.yaml", &Default::default(), &crate::no_files).unwrap();
            let difference = crate::difference(None, &spec, &Default::default());
            assert!(difference.changes.iter().any(|change| change.what == "tie_breaker"));
            assert_eq!(difference.refusals.len(), refusal.iter().count(), "{:?}", difference.refusals);
            assert!(refusal.is_none_or(|message| difference.refusals[0].contains(message)), "{name}");
        }
    }

    #[test]
    fn the_page_can_not_send_backups_elsewhere() {
        let text = "home: a\nbackup_places:\n  usb: { address: /mnt/usb }\n";
        let refusal = crate::edited_on_page(text, &text.replace("/mnt/usb", "/etc")).unwrap_err();
        assert_eq!(refusal.to_string(), "the page may not change `backup_places.usb.address`");
    }
}
