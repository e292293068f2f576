//! The configuration files of a mail container: accounts, certificate, names.

mod people;

use anyhow::Context as _;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;
use thermidor_model::friends::Friend;
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::certificates::acme_secret;
use thermidor_model::mail::own_certificate::{CertificateAwaited, own_secret};
use thermidor_model::spec::{MailSpec, PROBE_ACCOUNT, SecretName};
use thermidor_model::state::State;
use thermidor_radiator::home_keys;
use thermidor_raft::Node;
use thermidor_services::recipe::RecipeError;
use thermidor_services::recipe::certificate::{self, ChainAndKey};
use thermidor_services::recipe::mail;
use thermidor_services::recipe::mail_filter::{self, SigningKey};
use thermidor_services::recipe::mail_routes::MailRoutes;
use tracing::info;

/// Makes the configurations from the home's state. Cheap to clone.
#[derive(Clone)]
pub struct MailConfigs {
    node: Node,
    paths: Paths,
    /// For each account, the password that was hashed last and its hash.
    hashes: Arc<Mutex<BTreeMap<String, (String, String)>>>,
}

impl MailConfigs {
    pub fn new(node: Node, paths: Paths) -> Self {
        Self { node, paths, hashes: Arc::default() }
    }

    /// Opens a secret. Returns `None` if it is not available.
    pub fn secret(&self, state: &State, name: &SecretName) -> Option<String> {
        home_keys::open_if_set(&self.node, state, name)
    }

    fn required_secret(&self, state: &State, name: &SecretName) -> anyhow::Result<String> {
        self.secret(state, name).with_context(|| RecipeError::NoSecret(name.0.clone()))
    }

    /// Writes the container's configuration into `folder`.
    pub fn write_mail_config(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
        folder: &std::path::Path,
    ) -> anyhow::Result<()> {
        if mail::write_config(folder, &self.mail_config(state, name, settings)?)? {
            info!(service = %name, "its accounts or certificate have changed");
        }
        Ok(())
    }

    /// The content of the configuration files.
    pub fn mail_config(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<mail::MailConfig> {
        if let Some(first) = state.awaited_mail_secret(name, settings) {
            anyhow::bail!(RecipeError::NoSecret(first.0.clone()));
        }

        let accounts = self.accounts(state, name, settings)?;
        let probe_password = probe_password(&self.node, name)?;
        let probe_hash = Some(self.hash(&format!("{name}/{PROBE_ACCOUNT}"), &probe_password)?);

        let ChainAndKey { chain_pem: certificate_pem, key_pem } = match &settings.certificate {
            None => self.certificate_for(state, name, settings, &settings.hostname)?,
            Some(given) => {
                let key_pem = self.required_secret(state, &given.key)?;
                certificate::check_key(&given.chain_pem, &key_pem)?;
                ChainAndKey { chain_pem: given.chain_pem.clone(), key_pem }
            }
        };

        let mut files = self.people_files(state, name, settings)?;
        files.extend(mail::search_files(settings));
        let signing_key = if settings.features.dkim { self.signing_key(state, name)? } else { None };
        files.extend(mail_filter::files(settings, signing_key.as_ref()));
        files.extend(mail::dots_in_folders_file(settings));
        files.extend(self.route_files(state, name, settings)?);
        files.extend(mail::calendar_files(settings));
        files.extend(mail::webmail_files(settings));
        files.extend(mail::former_name_files(self.former_certificates(state, name, settings)?)?);

        Ok(mail::MailConfig {
            domain: settings.domain.clone(),
            hostname: settings.hostname.clone(),
            message_max_bytes: settings.message_max_bytes,
            accounts,
            probe_hash,
            certificate_pem,
            key_pem,
            files,
        })
    }

    /// The accounts of home.yaml and of the command line.
    fn accounts(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<BTreeMap<String, mail::Account>> {
        let mut accounts = BTreeMap::new();
        for (account, declared) in &settings.accounts {
            // Without its secret an account keeps its mail and filters, under a password that nobody is told.
            let password = if state.secrets.contains_key(&declared.password.0) {
                self.required_secret(state, &declared.password)?
            } else {
                derived_password(&self.node, &format!("locked password of {name}/{account}"))?
            };
            let password_hash = self.hash(&format!("{name}/{account}"), &password)?;
            // Whole addresses are in the files of `people_files`.
            let aliases = declared.aliases.iter().filter(|alias| !alias.contains('@')).cloned().collect();
            accounts.insert(account.clone(), mail::Account { password_hash, aliases });
        }

        for (account, made) in state.mail_accounts.get(name).into_iter().flatten() {
            let password_hash = made.password_hash.clone();
            accounts.insert(account.clone(), mail::Account { password_hash, aliases: made.aliases.clone() });
        }
        Ok(accounts)
    }

    /// The hash of a password. It is the same on every radiator for as long as the password stays the same.
    pub(super) fn hash(&self, owner: &str, password: &str) -> anyhow::Result<String> {
        let mut hashes = self.hashes.lock();
        if let Some((_, hash)) = hashes.get(owner).filter(|(of, _)| of == password) {
            return Ok(hash.clone());
        }

        let derived = home_keys::derive(&self.node, &format!("salt of {owner}"))?;
        let mut seed = [0; mail::SALT_LEN];
        seed.copy_from_slice(&derived[..mail::SALT_LEN]);
        let hash = mail::hash_password_with(password, &seed)?;
        hashes.insert(owner.to_string(), (password.to_string(), hash.clone()));
        Ok(hash)
    }

    /// The certificate that the web server has obtained, once it is in the home's state; otherwise the home's own.
    fn certificate_for(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
        host: &str,
    ) -> anyhow::Result<ChainAndKey> {
        if settings.features.acme
            && let Some(obtained) = self.stored_certificate(state, acme_secret(host))
        {
            return Ok(obtained);
        }
        match self.stored_certificate(state, own_secret(host)) {
            Some(own) => Ok(own),
            None => self.inherited_certificate(state, name, host)?.context(CertificateAwaited),
        }
    }

    pub(crate) fn stored_certificate(&self, state: &State, secret: String) -> Option<ChainAndKey> {
        ChainAndKey::from_secret(&self.secret(state, &SecretName(secret))?)
    }

    /// The certificates of a service's former host names. A certificate from a person's files is shown for every name.
    fn former_certificates<'s>(
        &self,
        state: &'s State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<Vec<(&'s str, ChainAndKey)>> {
        if settings.certificate.is_some() {
            return Ok(Vec::new());
        }
        let mut all = Vec::new();
        for host in state.former_mail_hosts(name) {
            all.push((host.as_str(), self.certificate_for(state, name, settings, host)?));
        }
        Ok(all)
    }

    /// The certificate that an earlier release has issued for this radiator alone, until the home has one for all.
    pub(crate) fn inherited_certificate(
        &self,
        state: &State,
        name: &ServiceName,
        host: &str,
    ) -> anyhow::Result<Option<ChainAndKey>> {
        let identity = self.node.identity();
        // After a theft, the files are of an authority that the thief has too.
        if state.mail_certificates.contains_key(host) || identity.own.keys != state.keys.number {
            return Ok(None);
        }

        let place = format!("{host}-{}", &identity.fingerprint()[..16]);
        let dir = self.paths.service(name.as_str()).join("tls").join(place);
        let pem = dir.join("pem");
        let key = dir.join("key");
        if !pem.exists() || !key.exists() {
            return Ok(None);
        }
        Ok(Some(ChainAndKey {
            chain_pem: std::fs::read_to_string(pem)?,
            key_pem: std::fs::read_to_string(key)?,
        }))
    }

    /// The DKIM key that signs. Returns `None` until the first key is made, which takes a running container.
    fn signing_key(&self, state: &State, name: &ServiceName) -> anyhow::Result<Option<SigningKey>> {
        let signing = state.mail.get(name).and_then(|records| records.dkim.signing.as_ref());
        let Some(public) = signing.map(|key| &key.public) else { return Ok(None) };
        let secret = public.secret();
        let Some(sealed) = state.secrets.get(&secret) else { return Ok(None) };
        let opened = home_keys::open(&self.node, &secret, sealed)?;
        let key = SigningKey::from_secret(public, &opened);
        key.map(Some)
            .with_context(|| format!("the DKIM key is damaged: `thermidor secret rm {secret}` makes another"))
    }

    /// The files of a mail container for relays, and for mail that friends hold.
    fn route_files(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let none = MailRecords::default();
        let routes = MailRoutes {
            settings,
            records: state.mail.get(name).unwrap_or(&none),
            is_friend: &|home| state.friends.get(home).is_some_and(Friend::is_confirmed),
            secret: &|secret| self.secret(state, &SecretName(secret.to_owned())),
        };
        Ok(routes.files())
    }
}

/// The probe's password. It is derived from the home key, so that every radiator knows it and none stores it.
pub fn probe_password(node: &Node, name: &ServiceName) -> anyhow::Result<String> {
    derived_password(node, &format!("probe password of {name}"))
}

/// The password of [`mail::IMPORT_LOGIN`], which is derived like the probe's.
pub(crate) fn import_password(node: &Node, name: &ServiceName) -> anyhow::Result<String> {
    derived_password(node, &format!("import password of {name}"))
}

fn derived_password(node: &Node, purpose: &str) -> anyhow::Result<String> {
    Ok(hex::encode(home_keys::derive(node, purpose)?))
}
