//! In a home of many services, the sums that a plan makes once and the lookups by name equal a simple search.

use super::fixture::*;
use crate::placement::rank::{rank, worth_on};
use crate::placement::view::View;
use thermidor_model::testing::{mount, volume_spec};
use thermidor_model::{ServiceName, VolumeName};

fn volume(name: String) -> VolumeName {
    VolumeName::new(name).unwrap()
}

/// A home with mail and twenty services, whose two volumes each are mounted out of order, one of them twice.
fn many_services() -> Home {
    Home::declared(|spec| {
        for number in 0..20 {
            let first = volume(format!("a{number}"));
            let last = volume(format!("z{number}"));
            let mut declared = service_spec(None);
            declared.ports.clear();
            declared.volumes =
                vec![mount(last.clone(), "/a"), mount(first.clone(), "/b"), mount(last.clone(), "/c")];
            spec.services.insert(service(&format!("s{number}")), declared);
            spec.volumes.extend([first, last].map(|name| (name, volume_spec(1 << 30, 3))));
        }
    })
}

#[test]
fn a_service_has_each_of_its_volumes_once_and_in_order_also_after_it_has_left() {
    let mut home = many_services();
    let names = |home: &Home| -> Vec<String> {
        home.state.volumes_of(&service("s7")).map(|(name, _)| name.to_string()).collect()
    };
    assert_eq!(names(&home), ["a7", "z7"]);
    home.state.declared.as_mut().unwrap().spec.services.remove(&service("s7"));
    assert_eq!(names(&home), ["a7", "z7"]);
}

#[test]
fn only_other_services_that_are_active_on_a_radiator_heat_it_and_keep_it_awake() {
    let mut home = many_services();
    home.demand_w = [(SALON, -5.0), (BUREAU, -5.0), (CAVE, -5.0)].into();
    home.observe();

    let watts: Vec<(ServiceName, f64)> =
        home.state.services.keys().cloned().zip((1..=21_u8).map(f64::from)).collect();
    for (name, present) in &mut home.state.services {
        present.active = Some(if *name == mail() { BUREAU } else { SALON });
    }
    // Every radiator reports every service, as just after a move.
    for report in home.observed.reports.values_mut() {
        report.service_w = watts.iter().cloned().collect();
    }

    let view = View::new(&home.state, &home.observed, home.now(), home.state.spec().unwrap());
    for (name, spec) in &view.spec.services {
        for node in [SALON, BUREAU] {
            let others: Vec<f64> = watts
                .iter()
                .filter(|(other, _)| other != name && home.state.services[other].active == Some(node))
                .map(|(_, w)| *w)
                .collect();
            assert_eq!(
                worth_on(&view, name, node),
                Some(-5.0 - others.iter().sum::<f64>()),
                "{name}, {node}"
            );
            assert_eq!(rank(&view, name, spec, node).unwrap().wakes, others.is_empty(), "{name}, {node}");
        }
    }
}
