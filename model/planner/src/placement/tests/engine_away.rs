//! Radiators whose container engine does not answer.

use super::fixture::*;
use thermidor_model::placement::{Compulsion, StopReason};
use thermidor_model::telemetry::{ENGINE_AWAY_TIMEOUT_MS, Readiness};

#[test]
fn a_service_leaves_a_radiator_whose_engine_has_stopped_unless_its_container_still_runs() {
    let mut home = Home::running_in(SALON);
    home.images.insert(SALON, Readiness::Failed("the container engine does not answer".into()));
    home.observe();
    assert_eq!(home.commands(), vec![], "it serves");

    home.ended.insert(SALON);
    home.observe();
    let reason =
        "mail leaves salon for bureau: it can't start on salon (the container engine does not answer)";
    let error = "the container engine does not answer".into();
    assert_eq!(
        home.commands(),
        vec![home.stop(BUREAU, StopReason::Forced(Compulsion::NotStarting { error }))]
    );
    assert_eq!(home.sentence(), reason);

    for node in [BUREAU, CAVE] {
        home.images.insert(node, Readiness::Failed("the image can't be built".into()));
    }
    home.observe();
    assert_eq!(home.commands(), vec![], "it would be no better elsewhere");

    home.images.insert(BUREAU, Readiness::Ready);
    home.observe();
    home.observed.reports.get_mut(&SALON).unwrap().instances.clear();
    assert_eq!(home.commands(), vec![], "nobody knows whether it runs");

    home.images.insert(SALON, Readiness::Preparing("the container engine does not answer".into()));
    home.images.insert(BUREAU, Readiness::Ready);
    home.observe();
    assert_eq!(home.commands(), vec![], "the engine may be back in a moment");
}

#[test]
fn a_service_whose_container_still_runs_leaves_once_the_engine_has_been_away_for_long() {
    let mut home = Home::running_in(SALON);
    home.images.insert(SALON, Readiness::Failed("the container engine does not answer".into()));
    home.engine_away_ms.insert(SALON, ENGINE_AWAY_TIMEOUT_MS - 1);
    home.observe();
    assert_eq!(home.commands(), vec![], "an upgrade restarts it");

    home.engine_away_ms.insert(SALON, ENGINE_AWAY_TIMEOUT_MS);
    home.observe();
    let reason = "mail leaves salon for bureau: the container engine on salon has not answered for 60 s";
    assert_eq!(home.commands(), vec![home.stop(BUREAU, StopReason::Forced(Compulsion::EngineAway))]);
    assert_eq!(home.sentence(), reason);

    home.observed.reports.get_mut(&SALON).unwrap().instances.clear();
    assert_eq!(home.commands(), vec![], "nobody knows whether it runs");

    for node in [BUREAU, CAVE] {
        home.images.insert(node, Readiness::Failed("the container engine does not answer".into()));
    }
    home.observe();
    assert_eq!(home.commands(), vec![], "no other engine could run it");
}
