//! `lan:`, and when the services of an upgraded home get networks of their own.

use std::collections::BTreeMap;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::State;
use thermidor_model::testing::{declare, done, joined};
use thermidor_yaml::{Difference, difference, no_files, parse};

const HOME: &str = "
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  notes: { image: notes }
";

fn spec(text: &str) -> HomeSpec {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    read.unwrap_or_else(|e| panic!("{}", e.render(false))).0
}

/// Applies a file as `apply` does, and returns its plan.
fn apply(state: &mut State, text: &str) -> Difference {
    let mut new = spec(text);
    let mut plan = difference(state.spec(), &new, state);
    thermidor_yaml::separate_networks(&mut new, state, &mut plan);
    if plan.refusals.is_empty() {
        let declared = declare(state, new);
        done(state, declared);
    }
    plan
}

fn has_own_network(state: &State) -> bool {
    state.spec().unwrap().services["notes"].own_network
}

/// A home whose services share a network, as in a migrated state.
fn with_shared_network(text: &str) -> State {
    let mut state = joined(1);
    let declared = declare(&state, spec(text));
    done(&mut state, declared);
    state
}

fn with_lan(lan: bool) -> String {
    HOME.replace("image: notes", &format!("image: notes, lan: {lan}"))
}

#[test]
fn a_new_service_has_its_own_network_and_the_lan_only_as_declared() {
    let mut state = joined(1);
    assert!(!apply(&mut state, HOME).removes_or_loses());
    assert!(has_own_network(&state) && !state.spec().unwrap().services["notes"].reaches_lan());
    assert!(apply(&mut state, HOME).is_empty() && has_own_network(&state));

    assert_eq!(apply(&mut state, &with_lan(false)).to_string(), "+ services.notes.lan: false\n");
    assert_eq!(
        apply(&mut state, &with_lan(true)).to_string(),
        "~ services.notes.lan: false -> true  (the service restarts)\n"
    );
    assert!(state.spec().unwrap().services["notes"].reaches_lan());
}

#[test]
fn an_upgraded_home_keeps_its_shared_network_until_a_plan_says_otherwise() {
    let mut state = with_shared_network(HOME);
    assert!(apply(&mut state, HOME).is_empty() && !has_own_network(&state));

    let plan = apply(&mut state, &HOME.replace("250", "300"));
    assert_eq!(
        plan.changes[1].to_string(),
        "~ services.notes: shared network -> its own  (the service restarts, and then reaches only the internet and \
         published ports; `lan: true` keeps the LAN open. Without `mem_limit` it gets at most three quarters of a \
         radiator's memory)"
    );
    assert!(plan.removes_or_loses() && has_own_network(&state));
}

#[test]
fn a_service_that_loses_the_lan_under_a_new_name_is_listed_too() {
    let text = HOME.replace("image: notes", "image: notes, mem_limit: 1g, volumes: [\"data:/data\"]")
        + "volumes: { data: }\n";
    let mut state = with_shared_network(&text);
    let plan = apply(&mut state, &text.replace("  notes:", "  wiki:")).to_string();
    assert!(plan.contains("services.wiki: shared network -> its own"), "{plan}");
    assert!(!plan.contains("three quarters"), "{plan}");
}

#[test]
fn a_search_of_the_intranet_reaches_the_lan_unless_it_is_forbidden() {
    let reaches_lan = |more: &str| {
        let search =
            format!("  search: {{ recipe: yacy, volumes: [index], {more} }}\nvolumes: {{ index: }}\n");
        spec(&format!("{HOME}{search}")).services["search"].reaches_lan()
    };
    assert!(reaches_lan("settings: { network: intranet }"));
    assert!(!reaches_lan("settings: { network: intranet }, lan: false"));
    assert!(!reaches_lan("settings: { network: freeworld }"));
}

#[test]
fn hold_replies_is_stored_only_if_it_is_written_and_its_change_restarts_nothing() {
    let mut state = joined(1);
    apply(&mut state, HOME);
    let stored = |state: &State| serde_json::to_value(&state.spec().unwrap().services["notes"]).unwrap();
    assert_eq!(stored(&state).get("hold_replies"), None);

    let plan = apply(&mut state, &HOME.replace("image: notes", "image: notes, hold_replies: false"));
    assert_eq!(
        plan.to_string(),
        "+ services.notes.hold_replies: false  (a power cut may lose what it has confirmed)\n"
    );
    assert_eq!(stored(&state)["hold_replies"], false);
}
