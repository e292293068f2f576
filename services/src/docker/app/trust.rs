//! Lets parts trust the home's root beside the public ones. They mount a folder, so a new root needs no new container.

use super::request::NewPart;
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use thermidor_model::spec::PartSpec;
use thermidor_model::spec::app_paths::overlap;

/// Where Debian, Fedora, SUSE and Alpine keep the public roots.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A part that mounts something here chooses its own roots.
const ROOT_FOLDERS: [&str; 5] = [
    "/etc/ssl/certs",
    "/etc/ssl/cert.pem",
    "/etc/pki",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
];

/// Where parts mount the folder. It is at the top, because nothing can be mounted within a part's read-only mounts.
const IN_CONTAINER: &str = "/.thermidor-trust";
const HOME_ROOT: &str = "home.pem";
const ALL_ROOTS: &str = "all.pem";

/// The variables that name the roots for OpenSSL and Go, curl, git, Python's Requests, and Node.js.
const VARIABLES: [(&str, &str); 5] = [
    ("SSL_CERT_FILE", ALL_ROOTS),
    ("CURL_CA_BUNDLE", ALL_ROOTS),
    ("GIT_SSL_CAINFO", ALL_ROOTS),
    ("REQUESTS_CA_BUNDLE", ALL_ROOTS),
    ("NODE_EXTRA_CA_CERTS", HOME_ROOT),
];

/// Brings the folder that parts mount up to date. `home_pem` is empty while the home has no root. Returns `false` on a
/// machine without public roots, whose parts must keep those of their images.
pub fn write_trusted_roots(folder: &Path, home_pem: &str) -> io::Result<bool> {
    let Some(public) = SYSTEM_BUNDLES.into_iter().find(|path| Path::new(path).is_file()) else {
        return Ok(false);
    };

    let all = [&fs::read(public)?[..], b"\n", home_pem.as_bytes()].concat();
    for (name, content) in [(ALL_ROOTS, &all[..]), (HOME_ROOT, home_pem.as_bytes())] {
        if fs::read(folder.join(name)).is_ok_and(|present| present == content) {
            continue;
        }

        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
        let draft = folder.join(".new");
        let mut file = fs::File::create(&draft)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(content)?;
        fs::rename(draft, folder.join(name))?;
    }
    Ok(true)
}

/// The variables that are added to a part's environment. There are none if the part or its image names other roots
/// than the system's.
fn variables(part: &PartSpec, of_image: &[&str]) -> Vec<String> {
    let is_about_roots =
        |name: &str| name == "SSL_CERT_DIR" || VARIABLES.iter().any(|(known, _)| *known == name);
    let is_usual = |value: &str| SYSTEM_BUNDLES.contains(&value) || ROOT_FOLDERS.contains(&value);

    let part_names_roots = part.environment.keys().any(|name| is_about_roots(name));
    let image_names_roots = of_image
        .iter()
        .filter_map(|line| line.split_once('='))
        .any(|(name, value)| is_about_roots(name) && !is_usual(value));
    let mounts_roots =
        part.mounts.iter().any(|mount| ROOT_FOLDERS.iter().any(|folder| overlap(folder, &mount.path)));
    if part_names_roots || image_names_roots || mounts_roots {
        return Vec::new();
    }

    VARIABLES.iter().map(|(name, file)| format!("{name}={IN_CONTAINER}/{file}")).collect()
}

/// Adds the folder and its variables to the request that creates a container. `image_config` is from the image's
/// inspection.
pub(super) fn add_trusted_roots(body: &mut Value, new: &NewPart<'_>, image_config: &Value) {
    let Some(folder) = &new.plan.trusted_roots else { return };
    let of_image = image_config["Env"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let of_image: Vec<_> = of_image.collect();
    prepend(&mut body["Env"], variables(&new.part.spec, &of_image).into_iter().map(Value::from));

    let mount = json!({ "Type": "bind", "Source": folder.to_string_lossy(), "Target": IN_CONTAINER, "ReadOnly": true });
    prepend(&mut body["HostConfig"]["Mounts"], std::iter::once(mount));
}

fn prepend(list: &mut Value, more: impl Iterator<Item = Value>) {
    *list = more.chain(list.as_array().into_iter().flatten().cloned()).collect();
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{EnvValue, MountSource, PartMount};

    #[test]
    fn a_part_or_an_image_with_its_own_roots_keeps_them() {
        let plain = PartSpec::default();
        assert_eq!(
            variables(&plain, &["SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt"]).len(),
            VARIABLES.len()
        );
        assert!(variables(&plain, &["NODE_EXTRA_CA_CERTS=/app/office.pem"]).is_empty());

        let environment = [("CURL_CA_BUNDLE".to_owned(), EnvValue::Plain("/ca.pem".into()))].into();
        assert!(variables(&PartSpec { environment, ..plain.clone() }, &[]).is_empty());

        let source = MountSource::Volume { at: "folder/office.crt".into(), seed: false };
        let mount =
            PartMount { source, path: "/usr/local/share/ca-certificates/office.crt".into(), read_only: true };
        assert!(variables(&PartSpec { mounts: vec![mount], ..plain }, &[]).is_empty());
    }
}
