//! Handles the requests of the command line, most of which become commands for the home.

use super::mail_accounts::{account_command, list_accounts};
use super::readdress::try_address;
use super::revoke_member::leave_stolen;
use super::upgrade;
use crate::daemon::context::Context;
use std::time::Duration;
use thermidor_api::leader_view::LeaderView;
use thermidor_api::peers::PeerReport;
use thermidor_api::status::{Explanation, VERSION};
use thermidor_api::{CommandError, Done, EncodedResponse, Request, RestoreRequest, refusal, status};
use thermidor_backups::{backups, restores};
use thermidor_friends::{friends, recovery_kit};
use thermidor_heat::mode::{set_heat, set_mode, turn_on};
use thermidor_heat::sensor::trial;
use thermidor_heat::target::{boost, dial, set_target, set_target_until};
use thermidor_heat::{energy, history};
use thermidor_model::kept_backups::KeepOrder;
use thermidor_model::spec::unknown_name;
use thermidor_model::state::Off;
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{Command, NodeId, RadiatorName, ServiceName, State, VolumeName};
use thermidor_radiator::apps::{container_names, host_folders};
use thermidor_radiator::command_support::{find_volume, member, propose_command};
use thermidor_radiator::ingress::web_config;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::volumes::scrub::check_volume;
use thermidor_radiator::volumes::snapshots::snapshot;
use thermidor_radiator::volumes::trim::trim;
use thermidor_radiator::volumes::{failed_volume, repair};
use thermidor_radiator::{command_support, home_keys, usage};
use thermidor_raft::Node;

/// A radiator that was silent for longer does not count as a holder of data when another one leaves.
const HOLDER_SILENT_MAX_MS: u64 = 10_000;

/// How long a command waits for the home's state on a member that has just joined.
const FIRST_STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Handles any request that has a single response. If it fails because the home refuses this machine or has no
/// majority, the error says so.
pub async fn handle(context: &Context, request: Request) -> Result<EncodedResponse, CommandError> {
    let node = &context.node;
    let needs_others = command_support::needs_others(&request);
    let error = match execute(context, request).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };

    if let Some(reason) = node.refusal()
        && context.leader.query_view().await.is_none()
    {
        return Err(CommandError { exit: error.exit, ..refusal::error(&reason.to_string()) });
    }

    let lacks_quorum = error.is_no_quorum() || (needs_others && context.leader.query_view().await.is_none());
    if lacks_quorum && let Some(missing) = command_support::missing_voters(node) {
        return Err(missing.error());
    }
    Err(error)
}

/// A member that has just joined gets requests before the leader has sent it the state, when it knows no radiator or
/// service yet.
async fn wait_for_first_state(node: &Node) {
    let mut states = node.state();
    let id = node.id();
    let has_joined = states.wait_for(|state| state.members.contains_key(&id));
    if tokio::time::timeout(FIRST_STATE_TIMEOUT, has_joined).await.is_err() {
        tracing::warn!("answering a command although this member is not in the state that it has");
    }
}

async fn execute(context: &Context, request: Request) -> Result<EncodedResponse, CommandError> {
    let Context { node, leader, paths, .. } = context;
    // These requests don't wait, because they show what is wrong when the state does not arrive.
    if !matches!(
        request,
        Request::Status(_) | Request::State(_) | Request::Workers(_) | Request::CheckPeers { .. }
    ) {
        wait_for_first_state(node).await;
    }

    let state = node.state().borrow();
    let propose = |command| propose_command(node, command);
    match request {
        Request::Status(reply) => {
            let mut home =
                super::home_watch::status(&context.watch, &state, leader.query_view().await.as_ref());
            context.restores.add_progress(&state, &mut home.restores).await;
            reply.with(home)
        }
        Request::FindBackup { service, options, reply } => {
            reply.with(context.restores.preview(&state, &service, options).await?)
        }
        Request::BackupHistory { subject, reply } => {
            reply.with(context.restores.history(&state, &subject).await?)
        }
        Request::Explain { service, reply } => reply.with(explain(node, leader, &state, service).await?),
        Request::Workers(reply) => reply.with(context.workers.statuses()),
        Request::Usage(reply) => reply.with(usage::of_home(node, &state).await),
        Request::Disks { radiator, reply } => reply.with(usage::survey_of(node, &state, radiator).await?),
        Request::Jobs(reply) => reply.with(thermidor_work::access::of_home(node, &state)?),
        Request::History { radiator, from_ms, until_ms, reply } => {
            reply.with(history::read_chunk(node, &state, radiator, from_ms..until_ms).await?)
        }
        Request::Energy { month, reply } => reply.with(energy::report(node, &state, month).await),
        Request::State(reply) => reply.with(context.containers.specs.sealed.opened_state(&state)),
        Request::Sources(reply) => reply.with(context.containers.specs.sealed.sources(&state)?),
        Request::Export { service, reply } => {
            // A stop of a moment ago may not be known here yet.
            let current = command_support::current_state(node).await.ok();
            reply.with(context.containers.specs.handle_export(current.as_deref(), &state, &service).await?)
        }
        Request::Secrets(reply) => reply.with(state.secret_names().map(ToString::to_string).collect()),
        Request::WebAuthority(reply) => reply.with(web_config::root_pem(node, &state)?),
        Request::MailAccounts { service, reply } => reply.with(list_accounts(&state, &service)?),
        Request::Invite { ttl_s, reply } => {
            let token = node.invite(Duration::from_secs(ttl_s)).await;
            reply.with(token?.text())
        }
        Request::InviteWitness { ttl_s, reply } => {
            let token = node.invite_witness(Duration::from_secs(ttl_s)).await;
            reply.with(token?.text())
        }
        Request::CheckPeers { ports, reply } => {
            reply.with(PeerReport::of(&state, node.check_peers(&ports).await))
        }
        Request::TryAddress { radiator, ip, port, reply } => {
            reply.with(try_address(node, leader, &radiator, ip, port).await?)
        }
        Request::JoinCode(reply) => reply.with(node.join_code()),
        Request::Leave { radiator, reply } => {
            let member = member(&state, &radiator)?;
            if let Some(refusal) = state.last_member_refusal() {
                return Err(refusal.into());
            }
            ensure_data_stays(leader, &state, &radiator, member).await?;
            leader.request_removal(member).await?;
            reply.with(Done::member_removed())
        }
        Request::LeaveStolen { radiator, reply } => {
            reply.with(leave_stolen(leader, node, &state, &radiator).await?)
        }
        Request::PrintKit(reply) => reply.with(recovery_kit::print_kit(node).await?),
        Request::ReplaceKit(reply) => reply.with(recovery_kit::replace_kit(node).await?),
        Request::SplitKit { among, needed, reply } => {
            reply.with(recovery_kit::split_kit(node, &among, needed).await?)
        }
        Request::InviteFriend { ttl_s, name, reply } => {
            reply.with(friends::invite_friend(node, ttl_s, name).await?)
        }
        Request::AcceptFriend { code, addresses, name, reply } => {
            reply.with(friends::accept_friend(node, &code, &addresses, name).await?)
        }
        Request::Friends { look, reply } => reply.with(friends::list(node, paths, look).await?),
        Request::RemoveFriend { home, delete_data, reply } => {
            let command = friends::removal_command(node, paths, &state, home, delete_data).await?;
            reply.with(propose(command).await?)
        }
        Request::Backups(reply) => reply.with(backups::list(node).await?),
        Request::PreparePlace { name, place, password, reply } => {
            let kit = recovery_kit::ensure_kit(node).await?;
            reply.with(
                thermidor_friends::places::prepare(node, &paths.data, kit, (&name, &place), password).await?,
            )
        }
        Request::TestTieBreaker { place, password, reply } => {
            reply.with(context.tie_breaker.test(&place, password.as_deref()).await?)
        }
        Request::RunBackup { subject, to, task, reply } => {
            reply.with(backups::start_backups(node, leader, &state, subject, to, task.into()).await?)
        }
        Request::ReleaseBackups { service, kept, reply } => {
            reply.with(propose(Command::KeepBackups { service, order: KeepOrder::Release(kept) }).await?)
        }
        Request::ChangeBackups { request, reply } => {
            reply.with(backups::start_change(node, &state, request).await?)
        }
        Request::CheckVolume { volume, on, accept_loss, reply } => {
            let view = leader.query_view().await;
            let view = view.as_ref();
            let on = on.as_ref();
            match failed_volume::begin(node, &state, view, &volume, on, accept_loss).await? {
                Some(started) => reply.with(started),
                None => reply.with(check_volume(node, &volume).await?),
            }
        }
        Request::ImageCheck { volume, node: holder, reply } => {
            reply.with(failed_volume::query_holder(node, &state, &volume, holder, None).await?)
        }
        Request::RepairVolume { volume, begin, reply } => {
            reply.with(repair::query_active(node, &state, &volume, begin).await?)
        }
        Request::Promote { volume, radiator, reply } => {
            reply.with(promote_replica(node, leader, &state, volume, &radiator).await?)
        }
        Request::Apply { revision_was, mut text, mut spec, keep_overrides, contexts, sources, reply } => {
            thermidor_mail::check_declared_logins(&context.mail(), &state, &spec).await?;
            context.tie_breaker.test_if_new(&spec).await?;

            let specs = &context.containers.specs;
            let removed = specs.removed_after(&state, &spec);
            let sealed = specs.sealed.seal(&state, &mut text, &mut spec, sources.as_deref(), &removed)?;
            context.build_contexts.distribute(&state, &spec, contexts).await?;

            let view = leader.query_view().await;
            let not_grown = view.map(|leader| leader.undersized_volumes(&state)).unwrap_or_default();
            let declare = Command::Declare { revision_was, text, spec, keep_overrides, not_grown, sealed };
            let done = propose(declare).await?;

            // The command goes on with this member's state, in which a follower may not have the change yet.
            if let Err(e) = command_support::current_state(node).await {
                tracing::warn!("the declaration is accepted, but has not arrived here yet: {}", e.text);
            }
            reply.with(done)
        }
        Request::Mail { service, request } => {
            thermidor_mail::handle_request(&context.mail(), service, request).await
        }
        Request::Update { request } => context.updates.handle(&state, request).await,
        Request::Upgrade { radiator, step } => upgrade::forward(node, radiator, step).await,
        Request::PageInvite { person, role, ttl_s, reply } => {
            reply.with(context.logins.invite(person, role, ttl_s).await?)
        }
        Request::PageToken { name, role, reply } => reply.with(context.logins.add_token(name, role).await?),
        Request::PageLogins(reply) => reply.with(context.logins.list()),
        Request::PageRevoke { who, reply } => reply.with(context.logins.revoke(&who).await?),
        Request::Put { value, reply } => {
            reply.with(propose(Command::Put { value: value.into_bytes() }).await?)
        }
        Request::Move { service, radiator, reply } => {
            reply.with_warnings(leader.request_move(service, &radiator).await?)
        }
        Request::LeftByMove { service, radiator, reply } => reply.with(
            thermidor_radiator::health::loose_data::left_by_move(node, leader, &state, &service, &radiator)
                .await,
        ),
        Request::RepeatJobs { app, jobs, reply } => reply
            .with(propose(Command::RepeatJobs { app, jobs: jobs.into_iter().collect(), due: true }).await?),
        Request::Off { radiator, until_ms, power_off, reply } => {
            reply.with_warnings(leader.request_off(&radiator, Off { until_ms, power_off }).await?)
        }
        Request::Staying { radiator, power_off, reply } => {
            reply.with(leader.staying_after_off(&radiator, power_off).await?)
        }
        Request::On { radiator, reply } => reply.with(turn_on(node, radiator).await?),
        Request::Target { radiator, celsius, reply } => {
            reply.with_warnings(set_target(node, radiator, celsius).await?)
        }
        Request::TargetUntil { radiator, celsius, until_ms, reply } => {
            reply.with_warnings(set_target_until(node, radiator, celsius, until_ms).await?)
        }
        Request::Dial { radiator, celsius, reply } => {
            reply.with_warnings(dial(node, radiator, celsius).await?)
        }
        Request::Boost { radiator, until_ms, reply } => {
            let view = leader.query_view().await;
            let temperature_c =
                view.zip(state.node(&radiator)).and_then(|(view, id)| view.reports.get(&id)?.temperature_c);
            reply.with_warnings(boost(node, radiator, temperature_c, until_ms).await?)
        }
        Request::SetHeat { radiator, on, reply } => reply.with(set_heat(node, radiator, on).await?),
        Request::TestSensors { radiator, reply } => {
            reply.with(trial::query_sensors(node, &state, radiator).await?)
        }
        Request::TryNtfy { url, token, reply } => reply.with(
            thermidor_radiator::notify::notifier::try_ntfy(node, &state, &url, token.as_deref()).await?,
        ),
        Request::NotifyTest(reply) => {
            reply.with(thermidor_radiator::notify::notifier::test(&context.watch.sealed, &state).await?)
        }
        Request::SetMode { mode, reply } => reply.with(set_mode(node, mode).await?),
        Request::AcceptFolders { app, reply } => {
            reply.with(host_folders::accept(&context.containers, app).await?)
        }
        Request::Trim { volume, reply } => reply.with(trim(node, &state, &volume).await?),
        Request::Snapshot { volume, on, order, reply } => {
            reply.with(snapshot(node, &state, &volume, on.as_ref(), order).await?)
        }
        Request::SetStopped { service, stopped, reply } => {
            reply.with(propose(stop_command(&state, service, stopped)?).await?)
        }
        Request::SetPartStopped { app, part, stopped, reply } => {
            reply.with(propose(Command::SetPartStopped { app, part, stopped }).await?)
        }
        Request::SetSecret { name, value, reply } => {
            reply.with(propose(secret_command(node, &state, name, value)?).await?)
        }
        Request::MailAccount { service, account, password, aliases, remove, reopen, reply } => {
            if reopen {
                thermidor_mail::check_reopening(&context.mail(), &state, &service, &account).await?;
            }
            reply.with(
                propose(account_command(&state, service, account, password, aliases, remove, reopen)?)
                    .await?,
            )
        }
        Request::ConfirmFriend { home, words, reply } => {
            reply.with(propose(Command::ConfirmFriend { home, words }).await?)
        }
        Request::ReaddressFriend { home, addresses, reply } => {
            reply.with(propose(Command::ReaddressFriend { home, addresses }).await?)
        }
        Request::ConfirmGeneration { home, generation, reply } => {
            reply.with(propose(Command::ConfirmGeneration { home, generation }).await?)
        }
        Request::ConfirmKit { home, words, reply } => {
            reply.with(propose(Command::ConfirmKit { home, words }).await?)
        }
        Request::Resume(reply) => {
            reply.with(propose(Command::Overrule { generation: later_generation(&state)? }).await?)
        }
        Request::Restore { service, request, reply } => {
            reply.with(propose(restore_command(&state, service, request)?).await?)
        }
        Request::RemoveVolume { volume, reply } => {
            reply.with(propose(Command::RemoveVolume { volume }).await?)
        }
        Request::Logs { .. }
        | Request::Attach(_)
        | Request::Events { .. }
        | Request::RestoreTo { .. }
        | Request::RenewImages(_)
        | Request::CopyData { .. } => {
            Err(CommandError::new("this request has several answers and can't be sent here"))
        }
    }
}

/// Promotes a radiator's replica, after the commands that prepare for it.
async fn promote_replica(
    node: &Node,
    leader: &Leader,
    state: &State,
    volume: VolumeName,
    radiator: &RadiatorName,
) -> Result<Done, CommandError> {
    let mut command = promote(state, volume, radiator, leader.query_view().await.as_ref())?;
    if let Command::Promote { volume, node: holder, positions, .. } = &mut command {
        *positions = restores::positions_for_promotion(node, state, volume, *holder).await?;
        leader.prepare_promotion(volume, *holder).await?;
    }

    let state = node.state().borrow();
    if let Some(keep) = state.keeping_before(&command) {
        propose_command(node, keep).await?;
    }
    propose_command(node, command).await
}

fn stop_command(state: &State, service: ServiceName, stopped: bool) -> Result<Command, CommandError> {
    if stopped && state.is_restoring(&service) {
        return Err(CommandError::new(format!("a restore of {service} is under way, and needs its volumes"))
            .with_hint(format!("wait for its end, or run `thermidor restore {service} --cancel` first")));
    }
    Ok(Command::SetStopped { service, stopped })
}

fn secret_command(
    node: &Node,
    state: &State,
    name: String,
    value: Option<String>,
) -> Result<Command, CommandError> {
    // The same value stays the same bytes, so that an account whose password it is keeps its app passwords.
    let seal = |plain: String| match state.secrets.get(&name) {
        Some(known)
            if known.key == state.keys.sealed_under
                && home_keys::open(node, &name, known).is_ok_and(|known| known == plain) =>
        {
            Ok(known.clone())
        }
        _ => home_keys::seal(node, &name, plain.as_bytes()).map_err(|e| CommandError::new(e.to_string())),
    };
    let sealed = value.map(seal).transpose()?;
    Ok(Command::SetSecret { name, sealed })
}

fn restore_command(
    state: &State,
    service: ServiceName,
    request: RestoreRequest,
) -> Result<Command, CommandError> {
    if matches!(request, RestoreRequest::Begin { .. }) && state.overrides.stopped.contains(&service) {
        return Err(CommandError::new(format!("{service} is stopped, and a restore needs its volumes"))
            .with_hint(format!("run `thermidor service start {service}` first")));
    }
    Ok(Command::Restore { order: restores::resolve_request(state, &service, request)?, service })
}

/// Fails if a radiator may be the last one that still has some data.
async fn ensure_data_stays(
    leader: &Leader,
    state: &State,
    radiator: &RadiatorName,
    node: NodeId,
) -> Result<(), CommandError> {
    // Without a leader, nobody can leave.
    let Some(view) = leader.query_view().await else { return Ok(()) };

    let is_reachable = |id| view.silence_ms(id) <= HOLDER_SILENT_MAX_MS;
    match state.volumes_reachable_only_on(node, is_reachable).first() {
        None => Ok(()),
        Some((volume, others)) => {
            let others = others.join(" and ");
            Err(CommandError::new(format!(
                "{radiator} may be the only radiator that still has the data of {volume}: {others} does not answer"
            ))
            .with_hint(format!(
                "switch {others} on first. If that disk is lost, let that radiator leave instead, and keep {radiator} \
                 until `thermidor volume ls` shows another one in sync"
            )))
        }
    }
}

async fn explain(
    node: &Node,
    leader: &Leader,
    state: &State,
    service: ServiceName,
) -> Result<Explanation, CommandError> {
    let Some(view) = leader.query_view().await else {
        return Err(CommandError::no_quorum("no leader answers: a majority of the voters must be reachable"));
    };

    match view.reasons.get(&service) {
        Some(reason) => Ok(Explanation {
            version: VERSION,
            service: service.to_string(),
            reason: reason.clone(),
            containers: container_names::on_active(node, state, &service).await,
            obstacles: status::app_obstacles(state, &view, &service),
        }),
        None => {
            let known = view.reasons.keys().map(ServiceName::as_str);
            Err(CommandError::from(unknown_name("service", service.as_str(), known)))
        }
    }
}

/// Returns the later generation that makes this home stand down.
fn later_generation(state: &State) -> Result<u64, CommandError> {
    state.newer_generation.as_ref().map(|known| known.generation).ok_or_else(|| {
        CommandError::new(
            "this home does not know of a recovered copy of itself, so there is nothing to resume",
        )
    })
}

/// Returns the command that promotes a radiator's replica, unless the replica is unreported, empty or incomplete.
fn promote(
    state: &State,
    volume: VolumeName,
    radiator: &RadiatorName,
    leader: Option<&LeaderView>,
) -> Result<Command, CommandError> {
    let node = member(state, radiator)?;
    let record = find_volume(state, &volume)?;
    let report = |node: &NodeId| leader.and_then(|leader| leader.reports.get(node)?.replicas.get(&volume));
    let is_torn = |node: &NodeId| report(node).is_some_and(|replica| replica.torn);

    let Some(replica) = report(&node) else {
        return Err(CommandError::new(format!(
            "{radiator} has not reported its replica of {volume}, so it is not known what it holds"
        ))
        .with_hint(format!(
            "switch {radiator} on, and wait until `thermidor volume show {volume}` shows its replica"
        )));
    };

    if replica.epoch == 0 && record.epoch > 0 && !matches!(replica.state, ReplicaState::Failed(_)) {
        return Err(CommandError::new(format!("the replica of {volume} on {radiator} is empty: it never had the data"))
            .with_hint(
                "if the data should be there, check that the disk of its volumes is mounted; otherwise choose another \
                 radiator, or restore the service from its backup",
            ));
    }

    if is_torn(&node) {
        let name = |node: &NodeId| state.members.get(node).map(|member| member.name.to_string());
        let others: Vec<String> = record
            .replicas
            .keys()
            .filter(|other| **other != node && !is_torn(other))
            .filter_map(name)
            .collect();
        let others = if others.is_empty() { "no other radiator".into() } else { others.join(", ") };
        return Err(CommandError::new(format!(
            "the replica of {volume} on {radiator} is incomplete: its last resync was interrupted. A \
             complete replica is on {others}: turn that on again, or restore the service from its backup"
        )));
    }

    Ok(Command::Promote {
        epoch: record.epoch,
        set_was: record.set_version,
        volume,
        node,
        positions: Default::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use thermidor_model::telemetry::{ReplicaReport, Report};
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn a_copy_that_was_interrupted_is_never_promoted() {
        let state = serving_home(3, 1);
        let volume = box_volume();
        let replica = |epoch, torn| ReplicaReport {
            epoch,
            state: ReplicaState::Waiting,
            behind_bytes: 0,
            used_bytes: 0,
            not_grown_bytes: 0,
            scrub: None,
            resyncs: BTreeMap::new(),
            unproved: true,
            torn,
            disk_full: false,
        };
        let report = |node, epoch, torn| Report {
            node,
            cores: 1,
            replicas: [(box_volume(), replica(epoch, torn))].into(),
            ..Report::default()
        };

        let reports = [(2, report(2, 1, true)), (3, report(3, 1, false))].into();
        let leader = LeaderView { leader: 2, reports, ..LeaderView::default() };
        let promote = |node: u64| {
            let radiator = state.members[&node].name.clone();
            promote(&state, volume.clone(), &radiator, Some(&leader))
        };

        let refused = promote(2).unwrap_err().to_string();
        let first = &state.members[&1].name;
        let third = &state.members[&3].name;
        assert!(
            refused.contains("incomplete") && refused.contains(&format!("{first}, {third}")),
            "{refused}"
        );
        assert!(promote(3).is_ok());
        assert!(promote(1).unwrap_err().to_string().contains("has not reported"));

        let reports = [(1, report(1, 0, false))].into();
        let leader = LeaderView { leader: 2, reports, ..LeaderView::default() };
        let empty = super::promote(&state, volume, first, Some(&leader)).unwrap_err();
        assert!(empty.text.contains("is empty"), "{empty}");
    }

    #[test]
    fn an_order_about_nobody_names_the_command_that_lists_them() {
        let state = serving_home(3, 1);
        let nobody = RadiatorName::new("nobody").unwrap();
        assert!(member(&state, &nobody).unwrap_err().to_string().contains("thermidor radiator ls"));
    }
}
