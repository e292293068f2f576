//! restic's key files, which hold the master key encrypted with a password. restic makes each guess of that password
//! cost a quarter of a second, and pays the same at every start. Our passwords are derived from the kit's 256 random
//! bits, which nobody can guess, so a new key file gets the smallest cost that the format allows.

use super::reader::MasterKey;
use super::repository::Secret;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The parameters of scrypt.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Cost {
    #[serde(rename = "N")]
    n: u32,
    r: u32,
    p: u32,
}

const SMALLEST_COST: Cost = Cost { n: 2, r: 1, p: 1 };

#[derive(Serialize, Deserialize)]
struct KeyFile {
    #[serde(flatten)]
    cost: Cost,
    salt: String,
    data: String,
    #[serde(flatten)]
    other_fields: serde_json::Map<String, serde_json::Value>,
}

/// Returns the same key file with the smallest cost, or `None` if the password does not open it. Blocks as long as a
/// start of restic.
///
/// Salt and nonce stay, so that an upload that restic repeats gives no second key file. Reusing the nonce is safe
/// because the other cost derives another key.
pub(super) fn with_smallest_cost(original: &[u8], password: &Secret) -> Option<Vec<u8>> {
    let file: KeyFile = serde_json::from_slice(original).ok()?;
    let salt = BASE64_STANDARD.decode(&file.salt).ok()?;
    let mut stored = Zeroizing::new(BASE64_STANDARD.decode(&file.data).ok()?);
    let nonce = *stored.first_chunk()?;

    let master_key = derive(password, &salt, file.cost)?.decrypt(&mut stored)?;
    let stored_again = derive(password, &salt, SMALLEST_COST)?.encrypt_with(nonce, master_key);
    let data = BASE64_STANDARD.encode(stored_again);
    serde_json::to_vec(&KeyFile { cost: SMALLEST_COST, data, ..file }).ok()
}

fn derive(password: &Secret, salt: &[u8], Cost { n, r, p }: Cost) -> Option<MasterKey> {
    let parameters = scrypt::Params::new(n.checked_ilog2()?.try_into().ok()?, r, p).ok()?;
    let mut derived = Zeroizing::new([0; 64]);
    scrypt::scrypt(password.expose().as_bytes(), salt, &parameters, &mut *derived).ok()?;
    MasterKey::from_bytes(&*derived)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_always_rewritten_alike_and_only_with_its_password() {
        let password = Secret::new("sesame");
        let stored = derive(&password, b"salt", Cost { n: 16, r: 8, p: 2 }).unwrap().encrypt(b"master key");
        let salt = BASE64_STANDARD.encode(b"salt");
        let data = BASE64_STANDARD.encode(&stored);
        let original = format!(r#"{{"kdf":"scrypt","N":16,"r":8,"p":2,"salt":"{salt}","data":"{data}"}}"#);

        let rewritten = with_smallest_cost(original.as_bytes(), &password).unwrap();
        assert_eq!(with_smallest_cost(original.as_bytes(), &password).as_ref(), Some(&rewritten));
        assert_eq!(with_smallest_cost(&rewritten, &password).as_ref(), Some(&rewritten));
        assert_eq!(with_smallest_cost(original.as_bytes(), &Secret::new("barley")), None);
    }
}
