//! Tests build contexts between members in one process, which have the daemon's handlers but none of its workers.

use crate::daemon::context::Context;
use crate::daemon::{RunOptions, commands, member_calls};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use thermidor_api::{CommandError, TypedRequest, request};
use thermidor_app_data::context_files;
use thermidor_app_data::context_files::ContextFiles;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::name::HomeName;
use thermidor_model::spec::BuildSpec;
use thermidor_model::testing::{RADIATORS, home_spec, mail};
use thermidor_model::{RadiatorName, State};
use thermidor_radiator::images::build_contexts::BuildContextKeeper;
use thermidor_radiator::images::build_contexts::*;
use thermidor_raft::{InitOptions, JoinOptions, Node, StartOptions};

const TIMEOUT: Duration = Duration::from_secs(60);

struct TestMember {
    parts: Context,
    /// Until this is set, the member votes but refuses the daemon's requests.
    here: Arc<OnceLock<Arc<Context>>>,
    _dir: TempDir,
}

impl TestMember {
    /// Creates a home, or joins that of `first`.
    async fn start(name: &str, first: Option<&TestMember>, witness: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().join("data"), run: dir.path().join("run") };
        paths.create().unwrap();

        let listen: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let data = paths.data.clone();
        let name = RadiatorName::new(name).unwrap();
        if let Some(first) = first {
            let token = first.parts.node.invite(TIMEOUT).await.unwrap().text();
            let options = JoinOptions { data, token, name, listen, advertise: None, witness };
            thermidor_raft::join(&options).await.unwrap();
        } else {
            let home = HomeName::new("maison").unwrap();
            let timing = Default::default();
            let options = InitOptions { data, home, radiator: name, listen, advertise: None, timing };
            thermidor_raft::init(&options).unwrap();
        }

        let here: Arc<OnceLock<Arc<Context>>> = Arc::default();
        let start = StartOptions {
            data: paths.data.clone(),
            listen,
            advertise: None,
            handlers: member_calls::handlers(&here),
            snapshot_interval: None,
        };
        let node = Node::start(start).await.unwrap();

        let options = RunOptions { paths, listen, advertise: None, engine_socket: "/nowhere".into() };
        Self { parts: Context::new(options, node).unwrap(), here, _dir: dir }
    }

    fn start_handling_requests(&self) {
        self.here.get_or_init(|| Arc::new(self.parts.clone()));
    }

    fn contexts(&self) -> &BuildContexts {
        &self.parts.build_contexts
    }

    fn has(&self, packed: &[u8]) -> bool {
        self.contexts().files.read(&hash_of(packed)).is_some()
    }

    async fn state(&self) -> Arc<State> {
        self.parts.node.current_state(within(TIMEOUT)).await.unwrap()
    }

    /// Sends what `thermidor apply` sends if mail is built from this context.
    async fn apply(&self, packed: &[u8]) -> Result<(), CommandError> {
        let mut spec = home_spec(1);
        spec.services.get_mut(&mail()).unwrap().build = Some(BuildSpec {
            context: "site".into(),
            dockerfile: "Dockerfile".into(),
            args: BTreeMap::new(),
            hash: Some(hash_of(packed)),
        });

        let request = request::Apply {
            revision_was: self.state().await.declared.as_ref().map_or(0, |declared| declared.revision),
            text: String::new(),
            spec: Box::new(spec),
            keep_overrides: false,
            contexts: BTreeMap::from([(hash_of(packed), packed.to_vec().into())]),
            sources: None,
        };
        commands::handle(&self.parts, request.into_table()).await.map(drop)
    }
}

fn hash_of(packed: &[u8]) -> String {
    blake3::hash(packed).to_hex().to_string()
}

/// Returns a context that is large enough to travel in several parts.
fn packed(seed: u8) -> Vec<u8> {
    (0..100_000_u32).map(|at| (at % 251) as u8 ^ seed).collect()
}

async fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < TIMEOUT, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts three voters, of which only the first handles the daemon's requests.
async fn start_three_voters(last_is_witness: bool) -> [TestMember; 3] {
    let first = TestMember::start(RADIATORS[0], None, false).await;
    first.start_handling_requests();
    let second = TestMember::start(RADIATORS[1], Some(&first), false).await;
    let third = TestMember::start(RADIATORS[2], Some(&first), last_is_witness).await;
    first.parts.node.set_voters([1, 2, 3].into(), within(TIMEOUT)).await.unwrap();
    wait_until("three voters", || first.parts.node.leadership().borrow().voters.len() == 3).await;
    [first, second, third]
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_needs_a_second_copy_and_gives_none_to_the_log_or_to_a_witness() {
    let [salon, bureau, witness] = start_three_voters(true).await;
    witness.start_handling_requests();
    let site = packed(1);
    let refused = salon.apply(&site).await.unwrap_err();
    assert!(
        refused.to_string().contains("too few radiators") && refused.to_string().contains("bureau"),
        "{refused}"
    );
    assert!(salon.state().await.declared.is_none());

    bureau.start_handling_requests();
    salon.apply(&site).await.unwrap();
    assert!(salon.has(&site) && bureau.has(&site));
    let state = witness.state().await;
    assert!(state.declared.is_some() && state.contexts.is_empty());

    assert!(witness.contexts().get(&hash_of(&site), None).await.is_err());
    assert!(witness.apply(&packed(2)).await.unwrap_err().to_string().contains("a witness only votes"));
    assert!(witness.contexts().files.names().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_radiator_that_missed_apply_fetches_the_context_from_any_that_has_it_undamaged() {
    let [salon, bureau, cave] = start_three_voters(false).await;
    bureau.start_handling_requests();
    let site = packed(1);
    let hash = hash_of(&site);
    salon.apply(&site).await.unwrap();

    let state = cave.state().await;
    assert_eq!(cave.contexts().for_build(&state, &hash), Err(ContextError::OnItsWay));
    let is_planned = || cave.parts.containers.specs.plans()[&mail()].is_ok();
    assert!(!is_planned());

    std::fs::write(salon.parts.paths.data.join(context_files::FOLDER).join(&hash), "rot").unwrap();
    let workers = thermidor_worker::Workers::default();
    workers.spawn(BuildContextKeeper::new(cave.contexts().clone(), cave.parts.shared.clone()));
    wait_until("its container can be configured", is_planned).await;
    assert!(cave.has(&site));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_context_is_reported_until_it_is_applied_again_and_stops_no_backup() {
    let salon = TestMember::start(RADIATORS[0], None, false).await;
    let site = packed(1);
    salon.apply(&site).await.unwrap();
    salon.contexts().files.remove(&hash_of(&site)).unwrap();
    let state = salon.state().await;
    assert!(salon.contexts().state_for_export(&state).await.contexts.is_empty());

    let workers = thermidor_worker::Workers::default();
    workers.spawn(BuildContextKeeper::new(salon.contexts().clone(), salon.parts.shared.clone()));
    let problems = || {
        thermidor_model::problem::sentences_of(
            &salon.parts.shared.lock().problems(&thermidor_model::ProblemSubject::Home),
        )
        .join("\n")
    };
    wait_until("the report", || problems().contains("mail: no radiator that answers has its build context"))
        .await;

    salon.apply(&site).await.unwrap();
    let exported = salon.contexts().state_for_export(&state).await;
    assert!(exported.contexts[&hash_of(&site)].to_vec() == site);
    wait_until("the end of the report", || problems().is_empty()).await;

    salon.contexts().files.remove(&hash_of(&site)).unwrap();
    salon.contexts().state_for_export(&state).await;
    assert!(salon.has(&site), "the file is written again from memory");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_that_join_has_put_aside_is_used_again_and_others_stay_there() {
    let salon = TestMember::start(RADIATORS[0], None, false).await;
    let site = packed(1);
    let other = packed(2);
    salon.apply(&other).await.unwrap();
    salon.apply(&site).await.unwrap();

    let data = &salon.parts.paths.data;
    let folder = context_files::FOLDER;
    std::fs::create_dir(data.join("former.1")).unwrap();
    std::fs::rename(data.join(folder), data.join("former.1").join(folder)).unwrap();
    let later = data.join("former.2").join(folder);
    std::fs::create_dir_all(&later).unwrap();
    std::fs::write(later.join(hash_of(&site)), "rot").unwrap();

    let used = salon.state().await.used_context_files();
    assert_eq!(salon.contexts().get_all(&used).await, BTreeMap::new());
    assert_eq!([salon.has(&site), salon.has(&other)], [true, false]);
    salon.contexts().delete_unused(Duration::ZERO).await.unwrap();
    assert_eq!(ContextFiles::within(data.join("former.1")).names().unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_context_is_deleted_but_not_while_an_apply_may_still_declare_it() {
    let salon = TestMember::start(RADIATORS[0], None, false).await;
    let old = packed(1);
    let used = packed(2);
    let coming = packed(3);
    salon.apply(&old).await.unwrap();
    salon.apply(&used).await.unwrap();

    assert_eq!(salon.state().await.used_context_files(), [(mail(), hash_of(&used))].into());
    salon.contexts().write(&hash_of(&coming), Bytes::from(coming.clone())).await.unwrap();
    let unused_max = Duration::from_millis(200);
    salon.contexts().delete_unused(unused_max).await.unwrap();
    assert!(salon.has(&old) && salon.has(&coming));

    tokio::time::sleep(unused_max).await;
    // The same happens when another radiator's `apply` asks this one to hold the context.
    salon.contexts().get(&hash_of(&coming), None).await.unwrap();
    salon.contexts().delete_unused(unused_max).await.unwrap();
    assert_eq!([salon.has(&old), salon.has(&used), salon.has(&coming)], [false, true, true]);
}
