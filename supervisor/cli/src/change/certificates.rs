//! The user's own certificates: `apply` checks them, and stores their keys as secrets before it applies home.yaml.

use crate::standard_streams::write_rendered;

use std::collections::BTreeMap;
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{CertificateSpec, HomeSpec, MailSpec, RecipeSpec};
use thermidor_model::state::State;
use thermidor_services::recipe::certificate;
use thermidor_yaml::{CERTIFICATE_KEY_PREFIX, SpecErrors};
use zeroize::Zeroizing;

/// Private keys, by the name of the secret that will hold them.
pub type PrivateKeys = BTreeMap<String, Zeroizing<String>>;

fn own_certificates(spec: &HomeSpec) -> impl Iterator<Item = (&str, &MailSpec, &CertificateSpec)> {
    spec.services.iter().filter_map(|(name, service)| match &service.recipe {
        Some(RecipeSpec::Mail(mail)) => Some((name.as_str(), mail, mail.certificate.as_ref()?)),
        _ => None,
    })
}

/// Reads the key files beside home.yaml, and checks that each key fits its certificate, and that the certificate is
/// valid today and for the server's name. Errors are printed with their line in home.yaml.
pub fn read_keys(file: &Path, text: &str, spec: &HomeSpec) -> Result<PrivateKeys, CommandError> {
    let now_ms = thermidor_host::clock::unix_ms();
    let folder = file.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut keys = PrivateKeys::new();

    for (service, mail, given) in own_certificates(spec) {
        let refuse = |field: &str, message: String, help: Option<&str>| {
            let path = ["services", service, "settings", "certificate", field];
            let name = file.display().to_string();
            let error = SpecErrors::at_path(&name, text, &path, message, help.map(Into::into));
            write_rendered(&error);
            CommandError::new(format!("{name}: 1 error; nothing was changed"))
        };

        let Some(key_file) = &given.key_file else {
            // This key is a secret, which only radiators can open: they check that it fits.
            if let Err(e) = certificate::check_chain(&given.chain_pem, &mail.hostname, now_ms) {
                return Err(refuse("chain", format!("`certificate.chain`: {e}"), None));
            }
            continue;
        };

        let path = folder.join(key_file);
        let key = crate::console::text_file::read(&path).map(Zeroizing::new);
        let key = key.map_err(|e| refuse("key", format!("{}: {e}", path.display()), None))?;
        if let Err(e) = certificate::check(&given.chain_pem, &key, &mail.hostname, now_ms) {
            let field = if e.is_of_key() { "key" } else { "chain" };
            let help = matches!(e, certificate::CertificateError::OtherName { .. }).then_some(
                "the certificate must be valid for `settings.hostname`, the name that mail programs connect to",
            );
            return Err(refuse(field, format!("`certificate.{field}`: {e}"), help));
        }
        keys.insert(given.key.0.clone(), key);
    }
    Ok(keys)
}

/// Stores the keys as secrets. Nothing refers to a new key before home.yaml is applied.
pub fn seal(paths: &Paths, keys: &PrivateKeys) -> Result<(), CommandError> {
    for (name, key) in keys {
        let value = Some(key.as_str().to_owned());
        client::call(paths, request::SetSecret { name: name.clone(), value })?;
    }
    Ok(())
}

/// Deletes the keys of certificates that are no longer in home.yaml.
pub fn delete_unused(paths: &Paths, before: &State, keys: &PrivateKeys) -> Result<(), CommandError> {
    let old = before.secrets.keys().filter(|name| name.starts_with(CERTIFICATE_KEY_PREFIX));
    for name in old.filter(|name| !keys.contains_key(*name)) {
        client::call(paths, request::SetSecret { name: name.clone(), value: None })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn home(dir: &Path, names: &[&str]) -> (String, String) {
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        let generated = rcgen::generate_simple_self_signed(names).unwrap();
        std::fs::write(dir.join("chain.pem"), generated.cert.pem()).unwrap();
        std::fs::write(dir.join("key.pem"), generated.signing_key.serialize_pem()).unwrap();
        let yaml = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\nservices:\n  mail:\n    recipe: mail\n    settings:\n      domain: example.org\n      \
                    certificate: { chain: chain.pem, key: key.pem }\n    volumes: [ mail ]\nvolumes: { mail: {} }\n";
        (yaml.into(), generated.cert.pem())
    }

    fn spec(dir: &Path, yaml: &str) -> HomeSpec {
        let files = |path: &str| {
            std::fs::read_to_string(dir.join(path))
                .map_err(|e| thermidor_yaml::FileError::new(path.as_ref(), &e))
        };
        thermidor_yaml::parse(yaml, "home.yaml", &BTreeMap::new(), &files).unwrap().0
    }

    #[test]
    fn a_key_beside_the_file_becomes_a_secret_of_the_chain_and_is_in_no_declaration() {
        let dir = tempfile::tempdir().unwrap();
        let (yaml, chain) = home(dir.path(), &["mail.example.org"]);
        let spec = spec(dir.path(), &yaml);
        let keys = read_keys(&dir.path().join("home.yaml"), &yaml, &spec).unwrap();
        let (name, key) = keys.first_key_value().unwrap();
        assert!(name.starts_with(CERTIFICATE_KEY_PREFIX) && key.contains("PRIVATE KEY"), "{name}");

        let declared = serde_json::to_string(&spec).unwrap();
        assert!(!declared.contains("PRIVATE KEY") && declared.contains(chain.lines().nth(1).unwrap()));
    }

    #[test]
    fn what_is_wrong_with_it_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (yaml, _) = home(dir.path(), &["www.example.org"]);
        let read = || read_keys(&dir.path().join("home.yaml"), &yaml, &spec(dir.path(), &yaml));
        assert!(read().unwrap_err().to_string().contains("nothing was changed"), "another name");

        let (_, _) = home(dir.path(), &["mail.example.org"]);
        assert!(read().is_ok());

        let stranger = rcgen::KeyPair::generate().unwrap().serialize_pem();
        std::fs::write(dir.path().join("key.pem"), stranger).unwrap();
        assert!(read().is_err(), "another key");

        std::fs::remove_file(dir.path().join("key.pem")).unwrap();
        assert!(read().is_err(), "no key");
    }
}
