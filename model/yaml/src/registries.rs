//! `registries:`, the logins at registries of images.

use super::diagnostics::Findings;
use super::fields::{Fields, non_empty_text};
use super::secret_reference::password;
use super::yaml_tree::{Key, Node};
use std::collections::BTreeMap;
use thermidor_model::spec::RegistrySpec;

/// Returns the logins by the hosts of their registries, spelled as in the names of images.
pub(super) fn read(entries: Vec<(&Key, &Node)>, findings: &mut Findings) -> BTreeMap<String, RegistrySpec> {
    let mut logins = BTreeMap::new();
    for (key, node) in entries {
        let Some(host) = host(key, findings) else { continue };
        let Some(login) = login(key, node, findings) else { continue };
        if logins.insert(host.clone(), login).is_some() {
            findings.error(key.place, format!("`registries` has two logins for {host}")).help("keep one");
        }
    }
    logins
}

fn host(key: &Key, findings: &mut Findings) -> Option<String> {
    let given = key.text.to_ascii_lowercase();
    let is_plain = given.chars().all(|c| c.is_ascii_alphanumeric() || "-.:[]".contains(c));
    match given.as_str() {
        "index.docker.io" | "registry-1.docker.io" | "hub.docker.com" => Some("docker.io".to_owned()),
        host if is_plain && (host.contains(['.', ':']) || host == "localhost") => Some(given),
        _ => {
            // A URL may have a password in it.
            if given.contains('@') {
                findings.conceal(key.place);
            }
            findings
                .error(
                    key.place,
                    "a key of `registries` must be only a host, as an image's name begins with it",
                )
                .help("write `ghcr.io` or `registry.example.org:5000`; Docker Hub is `docker.io`");
            None
        }
    }
}

fn login(key: &Key, node: &Node, findings: &mut Findings) -> Option<RegistrySpec> {
    let mut fields = Fields::of(node, key.place, &format!("registries.{}", key.text), findings)?;
    let user = fields.read_required("user", "marie", non_empty_text, findings);
    let secret = fields.require("password", "secret:registry", findings);
    let secret = secret.and_then(|n| password(n, &fields.path_of("password"), "registry", findings));
    fields.finish(&["user", "password"], findings);
    Some(RegistrySpec { user: user?.to_owned(), password: secret? })
}

#[cfg(test)]
mod tests {
    use crate::diff::difference;
    use crate::home::parse;
    use std::collections::BTreeMap;
    use thermidor_model::spec::HomeSpec;
    use thermidor_model::testing::joined;

    fn read(registries: &str) -> Result<HomeSpec, String> {
        let text = format!("home: maison\nregistries:\n  {registries}\n");
        let parsed = parse(&text, "home.yaml", &BTreeMap::new(), &crate::no_files);
        parsed.map(|(spec, _)| spec).map_err(|errors| errors.render(false))
    }

    #[test]
    fn a_login_refers_to_a_secret() {
        let spec = read("ghcr.io: { user: marie, password: \"secret:ghcr\" }").unwrap();
        assert_eq!(spec.secrets()["ghcr"], ["registries.ghcr.io.password"]);
        let line = "+ registries.ghcr.io: user marie, password secret:ghcr";
        assert!(difference(None, &spec, &joined(1)).to_string().contains(line));

        let hub = read("index.docker.io: { user: marie, password: \"secret:hub\" }").unwrap();
        assert!(hub.registries.contains_key("docker.io"));
    }

    #[test]
    fn a_wrong_login_is_refused_with_what_to_write() {
        for (given, help) in [
            ("https://ghcr.io/: { user: marie, password: \"secret:ghcr\" }", "`ghcr.io`"),
            ("hub: { user: marie, password: \"secret:ghcr\" }", "`docker.io`"),
            ("ghcr.io: { user: marie }", "secret:registry"),
            ("ghcr.io: { user: marie, password: sesame }", "secret:registry"),
        ] {
            let error = read(given).unwrap_err();
            assert!(error.contains(help) && !error.contains("sesame"), "{error}");
        }
    }
}
