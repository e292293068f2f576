//! After a rescue or a promotion, a service may be held because a backup could be newer than its replica. This module
//! asks the backup places about that, and `State::backup_verdict` decides what their responses mean.
//!
//! It also gathers what a rescue and a promotion need to know: the last contact with the leader, and the positions of
//! replicas.

use super::find_snapshot::source_of;
use super::friend_backups::{BackupPlace, ReadPurpose};
use super::{DECISION_RETRY_DELAY, RETRY_DELAY_MAX, Restores};
use crate::backups::retry_ms;
use anyhow::Context as _;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::{CommandError, leader_contact};
use thermidor_friends::friends::spread_connection::{connect_to_place, places_of};
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::backup::Subject;
use thermidor_model::backup_check::{BackupCheck, BackupVerdict, PlaceResponse, Question, ShownBackup};
use thermidor_model::name::HomeName;
use thermidor_model::replica::Position;
use thermidor_model::restore::{RestoreOrder, RestoreStage};
use thermidor_model::{Backoff, NodeId, ServiceName, State, VolumeName};
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_raft::{Node, StateWatch};
use thermidor_volume::image::position::read_position;
use thermidor_worker::{Stopped, Worker};
use tokio::task::JoinSet;
use tracing::Instrument as _;

/// How long a place may take to answer if nothing suggests that it has a newer backup.
const UNSUSPECTED_TIMEOUT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const LEADER_CONTACT_INTERVAL: Duration = Duration::from_secs(60);
const LEADER_CONTACT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Carries out the checks of the services that are active here, and restarts them whenever the due checks change.
pub(super) struct BackupChecker {
    restores: Restores,
    states: StateWatch,
    due: Vec<DueCheck>,
    tasks: JoinSet<()>,
}

impl BackupChecker {
    pub fn new(restores: Restores) -> Self {
        Self { states: restores.node.state(), restores, due: Vec::new(), tasks: JoinSet::new() }
    }
}

impl Worker for BackupChecker {
    fn name(&self) -> &'static str {
        "backup-check"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        // Dropping the previous set aborts its checks.
        self.tasks = JoinSet::new();
        self.due = due_checks(&self.states.borrow(), self.restores.node.id());
        for DueCheck { service, .. } in &self.due {
            self.tasks.spawn(self.restores.clone().check_until_decided(service.clone()).in_current_span());
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let me = self.restores.node.id();
        self.states.wait_for(|state| due_checks(state, me) != self.due).await?;
        Ok(())
    }
}

/// A check that this radiator has to carry out. It is restarted if any field changes.
#[derive(PartialEq, Eq)]
struct DueCheck {
    service: ServiceName,
    number: u64,
    /// Whether an earlier restore has set files aside.
    has_files_aside: bool,
}

/// Returns the checks of the services that are active on `node`. A restore that is under way goes first.
fn due_checks(state: &State, node: NodeId) -> Vec<DueCheck> {
    let due = |service: &ServiceName| {
        let check = state.backup_check(service)?;
        let stage = state.restores.get(service).map(|restore| restore.stage);
        matches!(stage, None | Some(RestoreStage::Swapped)).then(|| DueCheck {
            service: service.clone(),
            number: check.number,
            has_files_aside: stage.is_some(),
        })
    };
    state.services.keys().filter(|service| state.is_active_on(service, node)).filter_map(due).collect()
}

impl Restores {
    async fn check_until_decided(self, service: ServiceName) {
        loop {
            let state = self.node.state().borrow();
            let Some(check) = state.backup_check(&service) else { return };
            let verdict = self.verdict(&state, &service, check).await;

            // Of the recorded questions, only one about a place that could not be asked may go away without a person.
            let is_recorded = check.question.clone().map(BackupVerdict::Ask).as_ref() == Some(&verdict);
            let waits_for_a_person =
                is_recorded && !matches!(verdict, BackupVerdict::Ask(Question::Unasked { .. }));
            if !is_recorded {
                tracing::info!(%service, ?verdict, "compared its replica with its backups");
                self.propose_order(&service, RestoreOrder::Checked { number: check.number, verdict }).await;
            }

            let retry_delay = RETRY_DELAY_MAX.min(Duration::from_millis(retry_ms(&state)));
            tokio::time::sleep(if waits_for_a_person { DECISION_RETRY_DELAY } else { retry_delay }).await;
        }
    }

    async fn verdict(&self, state: &State, service: &ServiceName, check: &BackupCheck) -> BackupVerdict {
        let query = async |place: HomeName| {
            let shown = self.last_backups(state, service, &place);
            let shown = if state.may_have_newer_backup(service, check, &place, None) {
                shown.await
            } else {
                tokio::time::timeout(UNSUSPECTED_TIMEOUT, shown).await.unwrap_or_else(|late| Err(late.into()))
            };
            let response = shown.map(PlaceResponse::Has).unwrap_or_else(|error| {
                tracing::warn!(%service, %place, "can't ask for a backup that is newer than its replica: {error:#}");
                PlaceResponse::Silent
            });
            (place, response)
        };

        let mut queries = Vec::new();
        for place in places_of(state, &Subject::Service(service.clone())) {
            queries.push(query(place));
        }
        state.backup_verdict(service, check, &join_all(queries).await.into_iter().collect())
    }

    async fn last_backups(
        &self,
        state: &State,
        service: &ServiceName,
        place: &HomeName,
    ) -> anyhow::Result<Vec<ShownBackup>> {
        let subject = &Subject::Service(service.clone());
        let data = &self.paths.data;
        let connection = &connect_to_place(&self.node, data, subject, place).await?;
        let backups =
            BackupPlace { state, subject, connection, purpose: ReadPurpose::Home, data }.present().await?;

        let incomplete = backups.snapshots.last().filter(|last| !backups.is_complete(last));
        let shown = backups.last_complete().into_iter().chain(incomplete).map(|snapshot| ShownBackup {
            source: source_of(place, snapshot),
            order: snapshot.order(),
            positions: snapshot.positions(),
            is_complete: backups.is_complete(snapshot),
        });
        Ok(shown.collect())
    }
}

/// Keeps [`leader_contact`] up to date.
pub(super) struct LeaderContactRecorder {
    node: Node,
    paths: Paths,
}

impl LeaderContactRecorder {
    pub fn new(node: Node, paths: Paths) -> Self {
        Self { node, paths }
    }
}

impl Worker for LeaderContactRecorder {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "leader-contact"
    }

    fn interval(&self) -> Option<Duration> {
        Some(LEADER_CONTACT_INTERVAL)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(LEADER_CONTACT_RETRY_DELAY))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.node.current_state(within(CALL_TIMEOUT)).await.context("can't reach the leader")?;

        // This error is not returned, because a quick retry would not mend a failed write.
        if let Err(error) = leader_contact::record(&self.paths) {
            tracing::warn!(%error, "can't record the contact with the leader");
        }
        Ok(())
    }
}

/// Asks a radiator for the positions (epoch and write number) of its replicas of these volumes.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShowPositions(Vec<VolumeName>);

impl MemberCall for ShowPositions {
    const NAME: &'static str = "replica-positions";
    type Response = BTreeMap<VolumeName, Position>;
}

impl ShowPositions {
    pub async fn handle_request(self, paths: Paths) -> anyhow::Result<BTreeMap<VolumeName, Position>> {
        let read = move |volume: VolumeName| match read_position(&paths.volume(volume.as_str())) {
            Ok(position) => Ok((volume, position)),
            Err(error) => Err(anyhow::anyhow!("can't read the image of {volume}: {error}")),
        };
        tokio::task::spawn_blocking(move || self.0.into_iter().map(read).collect()).await?
    }
}

/// Returns the positions of a radiator's replicas of a volume that is to be promoted, and of its service's others.
pub async fn positions_for_promotion(
    node: &Node,
    state: &State,
    volume: &VolumeName,
    holder: NodeId,
) -> Result<BTreeMap<VolumeName, Position>, CommandError> {
    let of_service = state.volumes.get(volume).into_iter().flat_map(|it| state.volumes_of(&it.service));
    let held = of_service.filter(|(_, it)| !it.driver.is_folder() && it.replicas.contains_key(&holder));
    let request = ShowPositions(held.map(|(name, _)| name.clone()).collect());

    call(node, holder, &request, CALL_TIMEOUT).await.map_err(|error| {
        let radiator = state.name_of(holder);
        CommandError::new(format!("{radiator} can't tell how old its replica of {volume} is: {error}"))
            .with_hint(format!("check that {radiator} is on and has its disk, or choose another radiator"))
    })
}
