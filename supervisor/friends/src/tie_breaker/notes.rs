//! What a radiator remembers of the tie-breaker across a restart, in the data folder.

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use thermidor_host::durable_file::{read_if_there, remove_if_there, write_atomic};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::tie_breaker::Round;

const FILE: &str = "tie-breaker.json";

/// How many finished rounds are kept. A place that never returns must not let the file grow.
const FINISHED_MAX: usize = 64;

/// This radiator's rounds, until their files are deleted at the place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    pub current: Option<RoundNote>,
    /// The oldest comes first.
    pub finished: Vec<Round>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundNote {
    pub round: Round,
    pub is_won: bool,
    /// The addresses of the round's place. The home's own DNS app does not run before somebody has won.
    pub addresses: Vec<IpAddr>,
}

impl Notes {
    pub fn has(&self, round: &Round) -> bool {
        self.current.as_ref().is_some_and(|it| it.round == *round) || self.finished.contains(round)
    }

    /// Makes `round` the current round. Another round that was current is finished.
    pub fn enter(&mut self, round: &Round, addresses: Vec<IpAddr>) {
        let is_won = self.current.take_if(|it| it.round == *round).is_some_and(|it| it.is_won);
        self.finish();
        self.finished.retain(|it| it != round);
        self.current = Some(RoundNote { round: round.clone(), is_won, addresses });
    }

    /// Moves the current round to the finished ones.
    pub fn finish(&mut self) {
        self.finished.extend(self.current.take().map(|it| it.round));
        if self.finished.len() > FINISHED_MAX {
            self.finished.remove(0);
        }
    }
}

pub fn read(paths: &Paths) -> Result<Notes> {
    let path = paths.data.join(FILE);
    let read = || anyhow::Ok(read_if_there(&path)?.map(|text| serde_json::from_slice(&text)).transpose()?);
    let notes: Option<Notes> = read().with_context(|| format!("can't read {}", path.display()))?;
    Ok(notes.unwrap_or_default())
}

/// Stores the notes, or removes their file if they are empty.
pub async fn write(paths: &Paths, notes: &Notes) -> Result<()> {
    let path = paths.data.join(FILE);
    let bytes = if *notes == Notes::default() { None } else { Some(serde_json::to_vec(notes)?) };
    let written = blocking(move || match bytes {
        Some(bytes) => write_atomic(&path, &bytes),
        None => remove_if_there(&path).map(drop),
    });
    written.await.with_context(|| format!("can't write {FILE}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::name::HomeName;
    use thermidor_model::tie_breaker::TiePlace;

    fn round(number: u64) -> Round {
        let place = TiePlace::Friend(HomeName::new("alpes").unwrap());
        Round { number, nonce: 1, preferred: 1, other: 2, place }
    }

    #[test]
    fn a_round_stays_in_the_notes_when_it_ends_or_the_next_one_begins() {
        let mut notes = Notes::default();
        notes.enter(&round(1), vec![]);
        notes.current.as_mut().unwrap().is_won = true;
        notes.enter(&round(1), vec![]);
        assert!(notes.current.as_ref().unwrap().is_won && notes.finished.is_empty());

        notes.enter(&round(2), vec![]);
        assert!(!notes.current.as_ref().unwrap().is_won);
        assert_eq!([1, 2, 3].map(|number| notes.has(&round(number))), [true, true, false]);
        notes.finish();
        assert_eq!(notes, Notes { current: None, finished: vec![round(1), round(2)] });

        for number in 3..100 {
            notes.enter(&round(number), vec![]);
        }
        assert_eq!((notes.finished.len(), notes.finished.last()), (FINISHED_MAX, Some(&round(98))));
    }
}
