//! The export of the home itself, which is backed up like a service: the whole state, and the home's keys, encrypted
//! with the recovery kit. A new machine becomes the home from this one file and the kit's words.

use crate::recovery_kit::{CryptoFailed, Kit};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use thermidor_host::durable_file;
use thermidor_migrate::MigrateError;
use thermidor_model::State;
use thermidor_model::state::{FORMAT, STATE_VERSION};
use zeroize::Zeroizing;

/// The folder of the export's repository in a friend's vault. No service can have this name.
pub const FOLDER: &str = thermidor_model::backup::HOME_ITSELF;
/// The name of the file in the export's snapshots.
pub const FILE: &str = "home.json";
/// The version of the file's format.
const VERSION: u32 = 1;
/// The largest file that is read, in bytes.
const FILE_MAX: u64 = 256 << 20;

/// The content of an export. It has no `Debug`, so that it is never printed.
#[derive(Clone)]
pub struct HomeExport {
    /// The replicated state. Its secrets are encrypted with the home keys.
    pub state: State,
    /// The home keys, by their numbers.
    pub home_keys: BTreeMap<u64, Zeroizing<[u8; 32]>>,
    /// The private key of the home's certificate authority, as PEM.
    pub authority_key_pem: Zeroizing<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("can't read or write the home's export")]
    Io(#[from] io::Error),
    #[error("the home's export is larger than {} MiB: it is not valid", FILE_MAX >> 20)]
    TooLarge,
    #[error("the home's export is damaged")]
    Damaged(#[source] serde_json::Error),
    /// The file is valid JSON with invalid content.
    #[error("the home's export is damaged: {0}")]
    Unsound(&'static str),
    #[error("the home's export has version {0}, this program reads up to {1}: install the newer thermidor")]
    Newer(u32, u32),
    /// The kit is another one, or the file was changed.
    #[error(
        "these words don't decrypt the home's keys: they belong to another home or an earlier kit, or the export is \
         damaged"
    )]
    Words,
    #[error(transparent)]
    Crypto(#[from] CryptoFailed),
}

#[derive(Serialize, Deserialize)]
struct File {
    version: u32,
    /// The state is kept as generic JSON, so that the hash in the encrypted keys is right for other versions too.
    state: Value,
    #[serde(deserialize_with = "each_once")]
    home_keys: BTreeMap<u64, Sealed>,
    authority_key: Sealed,
}

#[derive(Serialize, Deserialize)]
struct Sealed {
    nonce: String,
    bytes: String,
}

/// Deserializes the home keys, and refuses a number that occurs twice: one of its two keys would be lost.
fn each_once<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<u64, Sealed>, D::Error> {
    struct HomeKeysVisitor;

    impl<'de> Visitor<'de> for HomeKeysVisitor {
        type Value = BTreeMap<u64, Sealed>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("home keys by number")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut keys = BTreeMap::new();
            while let Some((number, key)) = map.next_entry()? {
                if keys.insert(number, key).is_some() {
                    return Err(A::Error::custom(format!("home key {number} occurs twice")));
                }
            }
            Ok(keys)
        }
    }

    deserializer.deserialize_map(HomeKeysVisitor)
}

/// The additional data of an encrypted key: its name, and the hash of the state.
fn additional_data(key_name: &str, state: &Value) -> Result<Vec<u8>, ExportError> {
    let state = serde_json::to_vec(state).map_err(ExportError::Damaged)?;
    let mut aad = format!("thermidor {FOLDER} 1\0{key_name}\0").into_bytes();
    aad.extend_from_slice(digest(&SHA256, &state).as_ref());
    Ok(aad)
}

fn cipher(key: &[u8; 32]) -> Result<LessSafeKey, CryptoFailed> {
    Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).map_err(|_| CryptoFailed)?))
}

fn seal(key: &[u8; 32], aad: &[u8], plaintext: &[u8]) -> Result<Sealed, CryptoFailed> {
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new().fill(&mut nonce).map_err(|_| CryptoFailed)?;

    let mut bytes = Zeroizing::new(plaintext.to_vec());
    let tag = cipher(key)?
        .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut bytes)
        .map_err(|_| CryptoFailed)?;
    bytes.extend_from_slice(tag.as_ref());

    Ok(Sealed {
        nonce: BASE64_STANDARD_NO_PAD.encode(nonce),
        bytes: BASE64_STANDARD_NO_PAD.encode(&bytes[..]),
    })
}

fn open(key: &[u8; 32], aad: &[u8], sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, ExportError> {
    let unsound = || ExportError::Unsound("an encrypted key is not valid base64");
    let decode = |text: &str| BASE64_STANDARD_NO_PAD.decode(text).map_err(|_| unsound());
    let nonce: [u8; NONCE_LEN] = decode(&sealed.nonce)?.try_into().map_err(|_| unsound())?;

    let mut plaintext = Zeroizing::new(decode(&sealed.bytes)?);
    let length = cipher(key)?
        .open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut plaintext)
        .map_err(|_| ExportError::Words)?
        .len();
    plaintext.truncate(length);
    Ok(plaintext)
}

/// Creates an empty folder that only its owner can read, for files before a backup or after a restore. Deletes an
/// existing one.
pub fn make_private(dir: &Path) -> io::Result<()> {
    durable_file::remove_dir_if_there(dir)?;
    durable_file::make_dir(dir)
}

/// Converts the state of an export, which an earlier version may have written, to the present format.
fn decode_state(state: &Value) -> Result<State, ExportError> {
    let version = state.get("version").and_then(Value::as_u64).and_then(|v| u32::try_from(v).ok());
    let version = version.ok_or(ExportError::Unsound("the state has no version"))?;
    if version > STATE_VERSION {
        return Err(ExportError::Newer(version, STATE_VERSION));
    }

    let stored = serde_json::value::to_raw_value(state).map_err(ExportError::Damaged)?;
    thermidor_migrate::state(&stored).map_err(|e| match e {
        MigrateError::Newer(format) | MigrateError::NotFrozen(format) => ExportError::Newer(format, FORMAT),
        MigrateError::DamagedState(source) | MigrateError::DamagedEntry { source, .. } => {
            ExportError::Damaged(source)
        }
    })
}

impl HomeExport {
    /// Returns the file's content. The keys get new nonces each time, so two exports of the same state differ.
    pub fn write(&self, kit: &Kit) -> Result<Vec<u8>, ExportError> {
        let state = serde_json::to_value(&self.state).map_err(ExportError::Damaged)?;
        let home_seal = kit.home_seal()?;
        let home_keys = self.home_keys.iter().map(|(number, key)| {
            let aad = additional_data(&format!("home key {number}"), &state)?;
            Ok((*number, seal(&home_seal, &aad, &key[..])?))
        });
        let home_keys = home_keys.collect::<Result<_, ExportError>>()?;

        let aad = additional_data("authority key", &state)?;
        let authority_key = seal(&*kit.authority_seal()?, &aad, self.authority_key_pem.as_bytes())?;

        let file = File { version: VERSION, state, home_keys, authority_key };
        serde_json::to_vec(&file).map_err(ExportError::Damaged)
    }

    /// Reads a file with the kit for which it was written. The keys are decrypted first, which fails if a single bit of
    /// the state was changed.
    pub fn read(bytes: &[u8], kit: &Kit) -> Result<Self, ExportError> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }

        let Version { version } = serde_json::from_slice(bytes).map_err(ExportError::Damaged)?;
        if version > VERSION {
            return Err(ExportError::Newer(version, VERSION));
        }
        if version == 0 {
            return Err(ExportError::Unsound("version 0 was never written"));
        }

        let file: File = serde_json::from_slice(bytes).map_err(ExportError::Damaged)?;
        let home_seal = kit.home_seal()?;
        let mut home_keys = BTreeMap::new();
        for (number, sealed) in &file.home_keys {
            let aad = additional_data(&format!("home key {number}"), &file.state)?;
            let key = open(&home_seal, &aad, sealed)?;
            let key = <[u8; 32]>::try_from(&key[..]);
            let key = key.map_err(|_| ExportError::Unsound("a home key is not 32 bytes long"))?;
            home_keys.insert(*number, Zeroizing::new(key));
        }

        let aad = additional_data("authority key", &file.state)?;
        let authority = open(&*kit.authority_seal()?, &aad, &file.authority_key)?;
        let authority = String::from_utf8(authority.to_vec());
        let authority =
            authority.map_err(|_| ExportError::Unsound("the authority's key is not valid text"))?;

        let state = decode_state(&file.state)?;
        Ok(Self { state, home_keys, authority_key_pem: Zeroizing::new(authority) })
    }

    /// Writes the file into a folder for a backup: atomically, and readable by its owner only.
    pub fn write_into(&self, dir: &Path, kit: &Kit) -> Result<(), ExportError> {
        Ok(durable_file::write_atomic(&dir.join(FILE), &self.write(kit)?)?)
    }

    /// Reads the file from a folder into which it was restored.
    pub fn read_from(dir: &Path, kit: &Kit) -> Result<Self, ExportError> {
        let path = dir.join(FILE);
        if std::fs::metadata(&path)?.len() > FILE_MAX {
            return Err(ExportError::TooLarge);
        }
        Self::read(&std::fs::read(&path)?, kit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    fn export() -> HomeExport {
        let mut state = serving_home(3, 2);
        state.overrides.targets_c.insert(thermidor_model::RadiatorName::new("salon").unwrap(), 19.1 + 0.2);
        HomeExport {
            state,
            home_keys: [(0, Zeroizing::new([5; 32])), (1, Zeroizing::new([6; 32]))].into(),
            authority_key_pem: Zeroizing::new("-----BEGIN PRIVATE KEY-----".into()),
        }
    }

    #[test]
    fn a_home_export_survives_encryption() {
        let kit = Kit::generate().unwrap();
        let written = export().write(&kit).unwrap();
        let read = HomeExport::read(&written, &kit).unwrap();
        assert_eq!(read.state, export().state);
        assert_eq!(read.home_keys, export().home_keys);
        assert_eq!(read.authority_key_pem, export().authority_key_pem);
        assert_ne!(written, export().write(&kit).unwrap(), "no nonce is used twice");

        let text = String::from_utf8(written).unwrap();
        assert!(!text.contains("PRIVATE KEY"), "the authority's key is sealed");
        assert!(text.contains("\"home\":\"maison\""), "the rest is plain, for restic encrypts it");
    }

    #[test]
    fn an_export_opens_whatever_its_numbers() {
        let kit = Kit::generate().unwrap();
        let mut export = export();
        for n in 1..200 {
            let name = format!("room-{n}").parse().unwrap();
            export.state.overrides.targets_c.insert(name, 19.0 + 1.0 / f64::from(n));
        }
        assert_eq!(HomeExport::read(&export.write(&kit).unwrap(), &kit).unwrap().state, export.state);
    }

    #[test]
    fn another_kit_cannot_decrypt_the_export() {
        let kit = Kit::generate().unwrap();
        let written = export().write(&kit).unwrap();
        let refused = HomeExport::read(&written, &Kit::generate().unwrap());
        assert!(matches!(refused, Err(ExportError::Words)));
    }

    #[test]
    fn any_change_of_an_export_is_detected() {
        let kit = Kit::generate().unwrap();
        let written = export().write(&kit).unwrap();
        for end in [0, 1, written.len() / 2, written.len() - 1] {
            assert!(HomeExport::read(&written[..end], &kit).is_err(), "cut at {end}");
        }

        for at in (0..written.len()).step_by(53) {
            let mut changed = written.clone();
            changed[at] ^= 1;
            assert!(HomeExport::read(&changed, &kit).is_err(), "byte {at}: {}", changed[at] as char);
        }

        let mut file: Value = serde_json::from_slice(&written).unwrap();
        file["state"]["generation"] = 77.into();
        let changed = serde_json::to_vec(&file).unwrap();
        assert!(matches!(HomeExport::read(&changed, &kit), Err(ExportError::Words)), "another generation");

        let mut file: Value = serde_json::from_slice(&written).unwrap();
        file["home_keys"]["1"] = file["home_keys"]["0"].clone();
        let changed = serde_json::to_vec(&file).unwrap();
        assert!(
            matches!(HomeExport::read(&changed, &kit), Err(ExportError::Words)),
            "a key in another's place"
        );
    }

    #[test]
    fn an_export_of_a_later_format_is_refused_and_additional_fields_are_ignored() {
        let kit = Kit::generate().unwrap();
        let mut file: Value = serde_json::from_slice(&export().write(&kit).unwrap()).unwrap();
        file["version"] = 2.into();
        let newer = HomeExport::read(&serde_json::to_vec(&file).unwrap(), &kit).err().unwrap();
        assert!(newer.to_string().contains("install the newer thermidor"), "{newer}");

        let rewritten = |change: &dyn Fn(&mut Value)| {
            let mut state = serde_json::to_value(export().state).unwrap();
            change(&mut state);
            let sealed = |key_name: &str, key: &[u8; 32], plaintext: &[u8]| {
                seal(key, &additional_data(key_name, &state).unwrap(), plaintext).unwrap()
            };
            let home_keys = [(0, sealed("home key 0", &kit.home_seal().unwrap(), &[5; 32]))].into();
            let authority_key = sealed("authority key", &kit.authority_seal().unwrap(), b"pem");
            let file = File { version: VERSION, state, home_keys, authority_key };
            HomeExport::read(&serde_json::to_vec(&file).unwrap(), &kit)
        };

        let read = rewritten(&|state| state["cellar"] = "wine".into()).ok().unwrap();
        assert_eq!(read.state, export().state);
        let newer = rewritten(&|state| state["version"] = (STATE_VERSION + 1).into()).err().unwrap();
        assert!(matches!(newer, ExportError::Newer(..)), "{newer}");
        assert!(matches!(rewritten(&|state| *state = Value::Null), Err(ExportError::Unsound(_))));
    }

    #[test]
    fn the_export_folder_is_readable_only_by_its_owner() {
        use std::os::unix::fs::PermissionsExt;
        let kit = Kit::generate().unwrap();
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(HomeExport::read_from(dir.path(), &kit), Err(ExportError::Io(_))));
        for _ in 0..2 {
            export().write_into(dir.path(), &kit).unwrap();
        }
        let names: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, [FILE]);
        assert_eq!(std::fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(HomeExport::read_from(dir.path(), &kit).ok().unwrap().state, export().state);
    }
}
