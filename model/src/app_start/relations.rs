//! What the Compose file shows of how an app's parts relate to one another.

use crate::spec::{AppSpec, PartName};
use std::collections::BTreeSet;

impl AppSpec {
    /// The parts on which this one depends, also through others.
    pub fn needed_by(&self, part: &str) -> BTreeSet<PartName> {
        let (mut needed, mut next) = (BTreeSet::new(), vec![part]);
        while let Some(name) = next.pop() {
            let others = self.parts.get(name).into_iter().flat_map(|part| part.depends_on.keys());
            next.extend(others.filter(|other| needed.insert((*other).clone())).map(String::as_str));
        }
        needed
    }

    /// Whether a part runs a command of its own in another part's image, whose `EXPOSE` then says nothing about it.
    pub fn is_worker(&self, name: &str) -> bool {
        let Some(part) = self.parts.get(name) else { return false };
        let alike = self
            .parts
            .values()
            .filter(|it| it.image == part.image && (it.image.is_some() || it.build == part.build));
        (part.command.is_some() || part.entrypoint.is_some()) && alike.count() > 1
    }
}
