//! Reads an app's `accept:`, and reports each [`Caveat`] that the app has but does not accept.

use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, one_of};
use crate::service::SpecInputs;
use std::collections::BTreeSet;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppSpec, Caveat};

pub(super) fn take_accepted(fields: &mut Fields<'_>, findings: &mut Findings) -> BTreeSet<Caveat> {
    let path = fields.path_of("accept");
    let choices = Caveat::ALL.map(|caveat| (caveat.as_str(), caveat));
    let given = fields.take_items("accept", findings);
    given.iter().filter_map(|node| one_of(node, &path, &choices, findings)).collect()
}

/// A caveat that applies to one app, with the message that describes it.
pub(crate) struct FoundCaveat {
    pub caveat: Caveat,
    pub place: Place,
    pub text: String,
    /// Advice on how to avoid the caveat.
    pub remedy: String,
    /// Whether the home runs the app that way already.
    pub is_known: bool,
}

impl FoundCaveat {
    /// Refuses the caveat if it is new to the home, and otherwise warns of it, unless the app's entry accepts it.
    pub fn report(
        self,
        name: &ServiceName,
        app: &mut AppSpec,
        inputs: &SpecInputs<'_>,
        findings: &mut Findings,
    ) {
        let Self { caveat, place, text, remedy, is_known } = self;
        if app.accepted.contains(&caveat) {
            return;
        }
        app.caveats.insert(caveat);

        let line = format!("accept: [ {} ]", caveat.as_str());
        let help = format!("{remedy}. If that does not matter, add `{line}` to `apps.{name}`");
        if is_known || inputs.destination.state.is_none() {
            let remedy = format!("# {line}  # `apply` needs this, unless you follow the advice above");
            findings.propose(place, format!("{name}: {text}; {help}"), Some(remedy));
        } else {
            findings.error(place, format!("{name}: {text}")).help(help);
        }
    }
}
