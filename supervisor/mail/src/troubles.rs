//! For work that is tried every few seconds: its failure is logged once, and again when it changes or comes back.

use std::collections::BTreeMap;

pub(super) struct LastTroubles<Whose>(BTreeMap<Whose, String>);

impl<Whose: Ord> LastTroubles<Whose> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Why it has failed, unless the last try failed in the same way.
    pub(super) fn news(&mut self, whose: Whose, outcome: anyhow::Result<()>) -> Option<String> {
        let before = self.0.remove(&whose);
        let why = format!("{:#}", outcome.err()?);
        self.0.insert(whose, why.clone());
        (before.as_ref() != Some(&why)).then_some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_news_when_it_begins_changes_or_comes_back() {
        let mut troubles = LastTroubles::new();
        let mut news = |whose: u8, why: Option<&'static str>| {
            troubles.news(whose, why.map_or(Ok(()), |why| Err(anyhow::Error::msg(why))))
        };
        assert_eq!(news(1, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(2, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(1, Some("down")), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
        assert_eq!(news(1, None), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
    }
}
