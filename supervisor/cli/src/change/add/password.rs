//! The password of a first login: set before, typed, or drawn.

use super::new_service::FirstLogin;
use crate::console::question::can_ask;
use crate::console::secret_input::{ensure_typed_again, read_hidden};
use thermidor_api::CommandError;
use thermidor_model::mail::people::{PASSWORD_MIN, is_guessable};
use thermidor_model::state::State;

/// How many groups of four letters a random password has.
const PASSWORD_GROUPS: usize = 4;
/// The letters of a random password, of which no two look alike.
const PASSWORD_LETTERS: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";

/// The password of a service's first login.
pub enum Password {
    /// Its secret was set before.
    Set,
    Typed(String),
    Drawn(String),
}

impl Password {
    pub fn of(login: &FirstLogin, state: &State) -> Result<Self, CommandError> {
        if state.secrets.contains_key(&login.secret) {
            eprintln!("The password of {} is the secret {}, which is set.", login.user, login.secret);
            return Ok(Self::Set);
        }

        while can_ask() {
            let typed = read_hidden(&format!("Password of {} (Enter for a random one): ", login.user))?;
            match typed.chars().count() {
                0 => break,
                1..PASSWORD_MIN => eprintln!("It must have at least {PASSWORD_MIN} characters."),
                _ if is_guessable(&typed) => eprintln!("It is among the first that attackers try."),
                _ => {
                    ensure_typed_again(&typed)?;
                    return Ok(Self::Typed(typed));
                }
            }
        }

        let letter = |_| char::from(PASSWORD_LETTERS[rand::random_range(0..PASSWORD_LETTERS.len())]);
        let group = |_| (0..4).map(letter).collect::<String>();
        Ok(Self::Drawn((0..PASSWORD_GROUPS).map(group).collect::<Vec<_>>().join("-")))
    }

    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Set => None,
            Self::Typed(text) | Self::Drawn(text) => Some(text),
        }
    }
}
