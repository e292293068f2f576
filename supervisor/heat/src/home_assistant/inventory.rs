//! What a home has left at the broker. The list is retained there too, so whichever radiator leads later can delete
//! the entities of a radiator that is gone.

use super::discovery::{discovery, radiators};
use super::states;
use super::topics::{DeviceTopics, RetainedPayloads};
use std::collections::BTreeSet;
use thermidor_model::State;
use thermidor_model::heat::Mode;

pub struct TopicInventory {
    home: DeviceTopics,
    /// Topics that may have a retained message.
    listed: BTreeSet<String>,
}

impl TopicInventory {
    pub fn new(home: DeviceTopics) -> Self {
        Self { home, listed: BTreeSet::new() }
    }

    /// Returns the topic of the list. It clashes with no radiator, because no name has a `_`.
    pub fn topic(&self) -> String {
        self.home.state("_topics")
    }

    /// Takes a list from the broker. Others can write there, so only the home's own topics count.
    pub fn merge_list(&mut self, payload: &[u8]) {
        let lines = std::str::from_utf8(payload).unwrap_or_default().lines();
        self.listed.extend(lines.filter(|topic| self.home.owns(topic)).map(str::to_string));
    }

    /// Returns the discovery, the home's states and the list, and an empty payload for each topic to delete.
    pub fn announce(&mut self, state: &State, mode: Mode, prefix: &str) -> RetainedPayloads {
        let mut messages = discovery(state, prefix, &self.home);
        messages.extend(states::of_home(mode, &self.home));

        let mut wanted: BTreeSet<String> = messages.keys().cloned().collect();
        for (_, _, topics) in radiators(state, &self.home) {
            wanted.extend(states::OF_RADIATOR.map(|what| topics.state(what)));
        }

        messages.extend(self.listed.difference(&wanted).map(|topic| (topic.clone(), String::new())));
        messages.insert(self.topic(), wanted.iter().map(|topic| format!("{topic}\n")).collect());
        self.listed.extend(wanted);
        messages
    }

    /// Returns the empty payloads that delete every topic.
    pub fn withdraw(&self) -> RetainedPayloads {
        self.listed.iter().cloned().chain([self.topic()]).map(|topic| (topic, String::new())).collect()
    }
}
