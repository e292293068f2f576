//! The card that switches a radiator off, says when it can be unplugged, and brings it back.

use super::scene::Scene;
use super::widgets::{action, sentence};
use maud::{Markup, html};
use thermidor_api::page::deed::Deed;
use thermidor_api::states::RadiatorState;
use thermidor_api::status::RadiatorLine;
use thermidor_api::verdict::{failover_warning, not_off_yet};
use thermidor_model::RadiatorName;

fn progress(scene: &Scene<'_>, line: &RadiatorLine) -> String {
    let needed = scene.verdict.plugs.as_ref().filter(|plugs| plugs.keep_on.contains(&line.name));
    match (not_off_yet(scene.home, &line.name, true), needed) {
        (Some(why), _) => format!("Leave it plugged in for now: {why}."),
        (None, Some(plugs)) => plugs.text(),
        (None, None) => "It can be unplugged. To bring it back, plug it in and switch it on here.".to_owned(),
    }
}

pub(super) fn card(scene: &Scene<'_>, name: &RadiatorName, line: &RadiatorLine) -> Markup {
    let off = |power_off| Deed::Off { radiator: name.clone(), power_off };
    let is_prepared = line.state == RadiatorState::PoweredOff;
    html! {
        section #power .card.deeds lang="en" {
            h2 { "On and off" }
            @if is_prepared { p role="status" { (progress(scene, line)) } }
            @if is_prepared || line.state == RadiatorState::Off {
                (action(scene, "Switch it on", &Deed::On { radiator: name.clone() }))
            } @else {
                (action(scene, "Switch it off", &off(false)))
            }
            @if !is_prepared {
                (action(scene, "Prepare it for being unplugged", &off(true)))
                @if let Some(warning) = failover_warning(scene.home, &line.name) { p.soft { (sentence(&warning)) } }
            }
        }
    }
}
