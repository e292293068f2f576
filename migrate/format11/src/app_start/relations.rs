//! What the Compose file shows of how an app's parts relate to one another.

use crate::spec::{AppSpec, PartName};
use std::collections::BTreeSet;

impl AppSpec {
    /// The parts on which this one depends, also through others.
    pub fn needed_by(&self, part: &str) -> BTreeSet<PartName> {
        let (mut needed, mut next) = (BTreeSet::new(), vec![part]);
        while let Some(name) = next.pop() {
            let others = self.any_part(name).into_iter().flat_map(|part| part.depends_on.keys());
            next.extend(others.filter(|other| needed.insert((*other).clone())).map(String::as_str));
        }
        needed
    }
}
