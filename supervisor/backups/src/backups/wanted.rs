//! Which backups the home's state asks for, and which radiator makes each.

use std::collections::{BTreeMap, BTreeSet};
use thermidor_backup::schedule::{BackupSchedule, JobKey};
pub(crate) use thermidor_friends::home_backup::{home_backup_radiator, retry_ms};
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{BackupRecord, BackupSpec, HOME_INTERVAL_MS, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::state::{Overrides, State};
use thermidor_model::telemetry::Serving;
use thermidor_model::{NodeId, ServiceName};
use thermidor_radiator::leader::Leader;

/// The interval of a backup that is due at once. It is not 0, so that the scheduler does not spin.
const AT_ONCE_MS: u64 = 1;

/// All records, by subject and friend.
pub fn records(state: &State) -> BTreeMap<JobKey, BackupRecord> {
    let all = state.backups.iter().flat_map(|(subject, records)| {
        records
            .keys()
            .map(move |place| ((subject.clone(), place.clone()), state.backup_record(subject, place)))
    });
    all.collect()
}

/// Returns the records for schedules and ages, in which a backup that lacks one of its service's folders counts as
/// not made.
pub fn complete_records(state: &State) -> BTreeMap<JobKey, BackupRecord> {
    let mut all = records(state);
    for ((subject, _), record) in &mut all {
        let own = declared(state).find(|(name, _)| name.as_str() == subject.as_str());
        if own.is_some_and(|(_, spec)| !spec.folders.is_subset(&record.folders)) {
            record.made = None;
            record.proven = None;
        }
    }
    all
}

/// Subjects that may be in a friend's vault.
pub fn subjects_at(state: &State, friend: &HomeName) -> BTreeSet<Subject> {
    let known = state.backups.iter().filter(|(_, records)| records.contains_key(friend));
    let scheduled = wanted_backups(state).into_iter().filter(|schedule| schedule.friends.contains(friend));
    known.map(|(subject, _)| subject.clone()).chain(scheduled.map(|schedule| schedule.subject)).collect()
}

/// The wanted backups: of each service what home.yaml declares, at places and at friends that lend space, and of
/// the home itself at each place and each of these friends.
pub fn wanted_backups(state: &State) -> Vec<BackupSchedule> {
    let lends = |friend: &&HomeName| state.takes_backups(friend);
    let mut schedules = Vec::new();
    let mut home_targets: BTreeSet<&HomeName> = state.backup_places().map(|(name, _)| name).collect();

    for (service, spec) in declared(state) {
        let mut friends: Vec<HomeName> = spec.to.iter().filter(lends).cloned().collect();
        // The first backup fixes how many friends are needed, so a mistake in the list must not reach it.
        let has_begun = state.recorded_spread(&Subject::Service(service.clone())).is_some();
        let is_ready =
            !spec.spread.is_empty() && (has_begun || spec.spread.iter().all(|friend| lends(&friend)));
        if is_ready && state.is_spread(&HomeName::spread()) {
            friends.push(HomeName::spread());
        }

        home_targets.extend(spec.spread.iter().filter(lends));
        if friends.is_empty() {
            continue;
        }
        home_targets.extend(spec.to.iter().filter(lends));
        schedules.push(BackupSchedule {
            subject: Subject::Service(service.clone()),
            friends,
            interval_ms: spec.interval_ms,
            windows: spec.windows.clone(),
            test_restore_interval_ms: spec.test_restore_interval_ms,
            retry_delay_ms: spec.retry_ms,
        });
    }

    if home_targets.is_empty() {
        return schedules;
    }

    let retry_delay_ms = retry_ms(state);
    let content = content_hash(state);
    for friend in home_targets {
        let record = state.backups.get(&Subject::HomeItself).and_then(|records| records.get(friend));
        let is_same = record.is_some_and(|record| record.content.as_ref() == Some(&content));
        schedules.push(BackupSchedule {
            subject: Subject::HomeItself,
            friends: vec![friend.clone()],
            interval_ms: if is_same { HOME_INTERVAL_MS } else { AT_ONCE_MS },
            windows: Vec::new(),
            test_restore_interval_ms: 0,
            retry_delay_ms,
        });
    }
    schedules
}

/// Services that are to be backed up.
pub fn declared(state: &State) -> impl Iterator<Item = (&ServiceName, &BackupSpec)> {
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    services.filter_map(|(name, spec)| Some((name, spec.backup.as_ref()?)))
}

/// Returns the services that are to get their first backup, and have not run yet. That backup would be empty.
/// Unless a person has requested it, a service that is still starting gets some minutes to write its files.
pub async fn not_yet_run(state: &State, leader: &Leader, is_requested: bool) -> BTreeSet<Subject> {
    let is_starting = |it: &Serving| !is_requested && it.awaits_response && it.unchanged_ms < 600_000;
    let is_new = |name: &&ServiceName| {
        let mut records =
            state.backups.get(&Subject::Service((*name).clone())).into_iter().flat_map(|all| all.values());
        records.all(|record| record.made.is_none())
    };

    let mut new: Vec<_> = declared(state).map(|(name, _)| name).filter(is_new).collect();
    if !new.is_empty()
        && let Some(view) = leader.query_view().await
    {
        let has_run = |name: &ServiceName| {
            let mut instances = view.reports.values().filter_map(|report| report.instances.get(name));
            let has_started = instances.any(|it| {
                it.running && !is_starting(&it.serving) || it.ended_count > 0 || it.serving.has_succeeded
            });
            has_started || state.overrides.stopped.contains(name) || state.is_shared_folder(name)
        };
        new.retain(|name| state.awaits_first_data(name) || !has_run(name));
    }
    new.into_iter().cloned().map(Subject::Service).collect()
}

/// Returns a hash of what people have declared, made or paired, and of nothing that changes automatically. Targets,
/// boosts and modes are left to the daily backup, since an automation may set them every minute.
pub fn content_hash(state: &State) -> String {
    let friends: BTreeMap<_, _> =
        state.friends.iter().map(|(n, f)| (n, (&f.identity, f.confirmed_ms))).collect();
    let Overrides { stopped, stopped_parts, holds, targets_c: _, target_ends_ms: _, mode: _, heat_off: _ } =
        &state.overrides;
    let home_content = (
        state.generation,
        state.declared.as_ref().map(|d| (d.revision, &d.text)),
        (stopped, stopped_parts, holds),
        &state.kept_backups,
        &state.secrets,
        &state.mail_accounts,
        state.contexts.keys().collect::<Vec<_>>(),
        &state.authority_pem,
        friends,
        // A friend that has accepted a new kit gets the home under it at once.
        state.kit_change.as_ref().map(|change| change.waiting.keys().collect::<Vec<_>>()),
    );

    // This always serializes; should it fail, the home is backed up once more than needed.
    let mut text = serde_json::to_vec(&home_content).unwrap_or_else(|_| unix_ms().to_le_bytes().to_vec());

    // A recovered home must know which folders of apps were copied.
    text.extend(state.volumes.values().flat_map(|volume| volume.settled.keys()).flat_map(|at| at.bytes()));
    // It must also know which share each friend holds.
    for spread in state.backups.keys().filter_map(|subject| state.recorded_spread(subject)) {
        text.push(spread.needed);
        text.extend(
            spread.holders.iter().flat_map(|(name, holder)| name.as_str().bytes().chain([holder.number])),
        );
    }

    for records in state.mail.values() {
        text.extend(serde_json::to_vec(&(&records.people, &records.dkim)).unwrap_or_default());
    }
    blake3::hash(&text).to_hex().to_string()
}

/// Radiators that can back a subject up, while `leader` leads and those in `gone` are silent: the best one first, the
/// next if it does not answer.
pub fn backup_candidates(
    state: &State,
    subject: &Subject,
    leader: Option<NodeId>,
    gone: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let mut candidates = match subject {
        Subject::HomeItself => home_backup_radiator(state, leader).into_iter().collect(),
        Subject::Service(service) => backup_radiators(state, service),
    };
    // If all are gone, the order stays as it was.
    candidates.sort_by_key(|node| gone.contains(node));
    candidates
}

/// Radiators that can back a service up, the best one first: a standby that is in sync on all of its volumes, because
/// nothing there waits for the disk; then the active one; then those that are off. A host folder exists only where it
/// is used.
pub fn backup_radiators(state: &State, service: &ServiceName) -> Vec<NodeId> {
    let active = state.active_radiator(service);
    if state.has_backups_read_in_place(service) {
        return active.into_iter().collect();
    }

    // A test restore runs the service, so those that may not run it come last too.
    let place = state.declared_service(service).map(|spec| &spec.place);
    let is_on = |node: &NodeId| {
        state
            .members
            .get(node)
            .is_some_and(|m| m.off.is_none() && place.is_none_or(|place| place.allows(&m.name)))
    };

    let standbys = state.members_with_data(service).into_iter().filter(|node| Some(*node) != active);
    let (on, off): (Vec<NodeId>, Vec<NodeId>) = standbys.partition(is_on);
    on.into_iter().chain(active).chain(off).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::{SILENCE_MAX_MS, backup_statuses};
    use super::*;
    use thermidor_api::leader_view::LeaderView;
    use thermidor_model::backup::FailureEnds;
    use thermidor_model::friends::{Friend, FriendIdentity, PublicKey};
    use thermidor_model::state::{Off, Role};
    use thermidor_model::testing::{box_volume, mail, serving_home};

    pub fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    /// Three radiators serve mail, which is to be backed up to alice, who is a friend, and to carol, who is not.
    pub fn state() -> State {
        let mut state = serving_home(3, 1);
        let spec = &mut state.declared.as_mut().unwrap().spec;
        let backup = BackupSpec {
            spread: Vec::new(),
            interval_ms: 3_600_000,
            to: vec![home("alice"), home("carol")],
            windows: vec![],
            test_restore_interval_ms: 0,
            retry_ms: 120_000,
            ..BackupSpec::default()
        };
        spec.services.get_mut(&mail()).unwrap().backup = Some(backup);

        let identity = FriendIdentity {
            key: PublicKey([1; 32]),
            transport: PublicKey([2; 32]),
            generation: 1,
            addresses: vec!["alice.example".into()],
            calls_us: None,
        };
        let words = ["a", "b", "c", "d"].map(String::from);
        let friend =
            Friend { identity, words, confirmed_ms: Some(1), claimed_generation: None, kit_claims: vec![] };
        state.friends.insert(home("alice"), friend);
        state
    }

    #[test]
    fn a_standby_in_sync_backs_up_else_the_active() {
        let mut state = state();
        assert_eq!(state.services[&mail()].active, Some(1));
        assert_eq!(backup_radiators(&state, &mail()), [2, 3, 1]);

        state.members.get_mut(&2).unwrap().off = Some(Off { until_ms: None, power_off: false });
        assert_eq!(backup_radiators(&state, &mail()), [3, 1, 2]);

        let volume = state.volumes.get_mut(&box_volume()).unwrap();
        volume.in_sync = [1].into();
        assert_eq!(backup_radiators(&state, &mail()), [1]);

        let volume = state.volumes.get_mut(&box_volume()).unwrap();
        volume.in_sync = [1, 2, 3].into();
        volume.driver = thermidor_model::spec::VolumeDriver::Local;
        assert_eq!(backup_radiators(&state, &mail()), [1], "a folder is only where it is used");
    }

    #[test]
    fn a_new_host_folder_is_backed_up_by_the_active_and_no_earlier_backup_counts() {
        let mut state = state();
        let subject = Subject::Service(mail());
        let folders = BTreeSet::from(["/mnt/photos".to_owned()]);
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        service.backup.as_mut().unwrap().folders = folders.clone();
        assert_eq!(backup_radiators(&state, &mail()), [1]);

        let mut age_with = |folders| {
            let now = Some(unix_ms());
            let record = BackupRecord { made: now, proven: now, folders, ..BackupRecord::default() };
            state.backups.insert(subject.clone(), [(home("alice"), record)].into());
            backup_statuses(&state).0[0].age_ms
        };
        assert_eq!(age_with(BTreeSet::new()), None);
        assert!(age_with(folders).is_some());
    }

    #[test]
    fn an_unreachable_standby_makes_no_backups_although_it_is_in_sync() {
        let state = state();
        let of = |gone: &[NodeId]| {
            let gone = gone.iter().copied().collect();
            backup_candidates(&state, &Subject::Service(mail()), Some(1), &gone)
        };
        assert_eq!(of(&[]), [2, 3, 1]);
        assert_eq!(of(&[2]), [3, 1, 2]);
        assert_eq!(of(&[2, 3]), [1, 2, 3]);
        assert_eq!(of(&[1, 2, 3]), of(&[]), "where nobody is heard it is as if all were");
    }

    #[test]
    fn a_member_that_never_reported_is_silent_since_the_leadership_began() {
        let mut view = LeaderView { leader: 1, silent_ms: [(2, 40)].into(), ..LeaderView::default() };
        assert_eq!([1, 2, 3].map(|node| view.silence_ms(node)), [0, 40, 0], "it has just begun");
        view.leading_ms = SILENCE_MAX_MS + 1;
        assert_eq!([1, 2, 3].map(|node| view.silence_ms(node)), [0, 40, SILENCE_MAX_MS + 1]);
    }

    #[test]
    fn a_change_of_the_kit_is_backed_up_at_once_with_every_subject_known() {
        use thermidor_model::friends::{KitAcceptance, KitChange, KitRecord};
        let mut state = state();
        let before = KitRecord {
            made_ms: 1,
            printed_ms: None,
            rehearsed_ms: None,
            split: None,
            key: PublicKey([9; 32]),
        };
        let was = content_hash(&state);

        let words = std::array::from_fn(|_| "word".to_owned());
        let waiting = [(home("alice"), KitAcceptance { words, announced_ms: None })].into();
        state.kit_change = Some(KitChange { begun_ms: 1, before, waiting, opens: Default::default() });
        assert_ne!(content_hash(&state), was, "it is left again at once");

        let subjects = subjects_at(&state, &home("alice"));
        assert_eq!(subjects, [Subject::HomeItself, Subject::Service(mail())].into());
    }

    #[test]
    fn the_leader_backs_the_home_itself_up_and_while_a_witness_leads_an_active() {
        let mut state = state();
        let witness = thermidor_model::testing::join(&mut state, "grenier", Role::Witness);
        assert_eq!(home_backup_radiator(&state, Some(3)), Some(3));
        assert_eq!(home_backup_radiator(&state, Some(witness)), Some(1), "mail is active on it, so it is up");
        assert_eq!(home_backup_radiator(&state, None), Some(1));
    }

    #[test]
    fn only_friends_whose_words_were_compared_and_who_lend_space_are_backed_up_to() {
        let mut state = state();
        let all = wanted_backups(&state);
        assert_eq!(all.len(), 2);
        assert_eq!(
            (&all[0].subject, all[0].friends.as_slice()),
            (&Subject::Service(mail()), &[home("alice")][..])
        );
        assert_eq!((&all[1].subject, all[1].interval_ms), (&Subject::HomeItself, AT_ONCE_MS));

        let (_, warnings) = backup_statuses(&state);
        assert!(warnings.iter().any(|w| w.to_string().contains("there is no friend carol")), "{warnings:?}");
        assert_eq!(warnings.len(), 1, "a first backup that is still to come is no problem");

        state.friends.get_mut(&home("alice")).unwrap().confirmed_ms = None;
        assert_eq!(wanted_backups(&state), []);
    }

    #[test]
    fn a_friend_that_needs_a_person_is_a_warning_though_the_backup_there_is_in_time() {
        let mut state = state();
        let now = unix_ms();
        let record = |passes| {
            let failure = thermidor_model::backup::BackupFailure::next(
                None,
                now,
                passes,
                "it has lost something".into(),
            );
            BackupRecord {
                made: Some(now),
                proven: Some(now),
                failure: Some(failure),
                ..BackupRecord::default()
            }
        };

        let mut warned = |passes| {
            let known = [(home("alice"), record(passes))].into();
            state.backups.insert(Subject::Service(mail()), known);
            let (statuses, warnings) = backup_statuses(&state);
            assert!(!statuses[0].late, "{statuses:?}");
            warnings.iter().any(|w| {
                w.to_string().contains("alice has failed") && w.to_string().contains("it has lost something")
            })
        };

        assert!(warned(FailureEnds::ByAPerson));
        assert!(!warned(FailureEnds::ByItself), "one that is away comes back");
    }

    #[test]
    fn a_vault_that_lends_more_than_its_volume_holds_is_a_warning() {
        use thermidor_model::spec::{RecipeSpec, VaultSpec};
        let is_warned = |lend_bytes| {
            let mut state = state();
            let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
            service.recipe = Some(RecipeSpec::Vault(VaultSpec {
                passes: Default::default(),
                addresses: vec![],
                lend_bytes,
                friends: BTreeMap::new(),
            }));
            backup_statuses(&state).1.iter().any(|warning| warning.to_string().contains("or lower `lend`"))
        };
        assert!(is_warned(1 << 50) && !is_warned(1 << 10));
    }

    #[test]
    fn a_friends_clock_that_keeps_old_backups_from_being_deleted_is_one_warning() {
        let mut state = state();
        let record = BackupRecord { clock_ahead_ms: Some(400 * 86_400_000), ..BackupRecord::default() };
        let mut warnings_with = |subject: Subject| {
            state.backups.insert(subject, [(home("alice"), record.clone())].into());
            let (_, warnings) = backup_statuses(&state);
            warnings
                .iter()
                .filter(|warning| warning.to_string().contains("its clock is 400 days ahead"))
                .count()
        };

        assert_eq!(
            warnings_with(Subject::Service("films".parse().unwrap())),
            0,
            "it is not backed up any more"
        );
        assert_eq!(warnings_with(Subject::Service(mail())), 1);
        assert_eq!(warnings_with(Subject::HomeItself), 1);
    }

    #[test]
    fn the_home_itself_is_backed_up_again_when_something_of_it_has_changed() {
        let mut state = state();
        let record =
            BackupRecord { made: Some(1), content: Some(content_hash(&state)), ..BackupRecord::default() };
        state.backups.entry(Subject::HomeItself).or_default().insert(home("alice"), record);
        assert_eq!(
            wanted_backups(&state)[1].interval_ms,
            HOME_INTERVAL_MS,
            "what is noted of a backup is no change"
        );

        let counted = thermidor_model::Command::RecordEnergy { node: 1, ledger: Default::default() };
        thermidor_model::testing::done(&mut state, counted);
        assert_eq!(wanted_backups(&state)[1].interval_ms, HOME_INTERVAL_MS, "nor is counted energy");

        let salon = thermidor_model::RadiatorName::new("salon").unwrap();
        state.overrides.targets_c.insert(salon.clone(), 21.0);
        state.overrides.target_ends_ms.insert(salon.clone(), 5);
        state.overrides.heat_off.insert(salon);
        state.overrides.mode.until_ms = Some(5);
        assert_eq!(wanted_backups(&state)[1].interval_ms, HOME_INTERVAL_MS, "nor is a turn of a thermostat");
        state.overrides.stopped.insert(mail());
        assert_eq!(wanted_backups(&state)[1].interval_ms, AT_ONCE_MS);
    }
}
