//! The parts of the daemon, put together. Only the code that starts workers or passes requests on sees all of them.
//! Each part has just what it uses.

use super::home_watch::HomeWatch;
use super::updates::Updates;
use super::upgrade::Upgrades;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use thermidor_backups::backups::{Backups, Holds};
use thermidor_backups::restores;
use thermidor_backups::restores::Restores;
use thermidor_friends::friends::vault_config;
use thermidor_friends::tie_breaker::TieBreaker;
use thermidor_heat::shared::SharedHeat;
use thermidor_host::paths::Paths;
use thermidor_mail::{MailConfigs, MailParts};
use thermidor_model::spec::RecipeSpec;
use thermidor_radiator::apps::app_holds::AppHolds;
use thermidor_radiator::container_specs::{ContainerSpecs, WriteFiles};
use thermidor_radiator::containers::{Containers, ServiceHooks};
use thermidor_radiator::guard_client::GuardConnection;
use thermidor_radiator::images::build_contexts::BuildContexts;
use thermidor_radiator::images::image_handover::ImageHandover;
use thermidor_radiator::ingress::web_config;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::lease_page::GuardLeasePage;
use thermidor_radiator::observed::{AppRuns, SharedObserved};
use thermidor_radiator::usage::UsageMeter;
use thermidor_radiator::user_commands::CommandSessions;
use thermidor_radiator::volumes::Volumes;
use thermidor_raft::Node;
use thermidor_services::docker::{Engine, EngineConfig};
use thermidor_work::yacy_stop;
use thermidor_worker::Workers;

const HOOKS: ServiceHooks = ServiceHooks {
    around_start: |paths, shared, state, service, start| {
        Box::pin(restores::start_covered(paths, shared, state, service, start))
    },
    before_stop: |containers, service, spec, pid| {
        Box::pin(yacy_stop::request_shutdown(containers, service, spec, pid))
    },
    before_detach: |paths, volume| Box::pin(restores::uncover_volume(paths, volume)),
};

/// How a daemon runs.
#[derive(Debug, Clone)]
pub struct RunOptions {
    pub paths: Paths,
    /// The address to listen on. Its IP is one of this machine's, and other members reach this one at all of them.
    pub listen: SocketAddr,
    /// The address to advertise to the home, if a person has given one.
    pub advertise: Option<SocketAddr>,
    /// The container engine's socket.
    pub engine_socket: PathBuf,
}

/// The parts of the daemon. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// This member of the home.
    pub node: Node,
    pub leader: Leader,
    pub paths: Paths,
    pub engine: Engine,
    /// The observed state of this radiator.
    pub shared: SharedObserved,
    pub heat: SharedHeat,
    pub watch: HomeWatch,
    pub containers: Containers,
    pub app_holds: AppHolds,
    pub volumes: Volumes,
    pub backups: Backups,
    pub restores: Restores,
    pub tie_breaker: TieBreaker,
    pub build_contexts: BuildContexts,
    pub images: Arc<ImageHandover>,
    pub updates: Updates,
    pub upgrades: Upgrades,
    pub command_sessions: CommandSessions,
    pub usage: UsageMeter,
    pub workers: Workers,
    pub logins: super::page::Logins,
    mail_configs: MailConfigs,
    mail_pauses: Arc<parking_lot::Mutex<thermidor_mail::LoginPauses>>,
}

/// Returns the function that lets each feature write the files of its recipe.
fn recipe_files(node: Node, mail: MailConfigs) -> Arc<WriteFiles> {
    Arc::new(move |state, name, recipe, folder| match recipe {
        RecipeSpec::Mail(settings) => mail.write_mail_config(state, name, settings, folder),
        RecipeSpec::Vault(settings) => vault_config::write(&node, state, name, settings, folder),
        RecipeSpec::Web(_) => web_config::write(&node, state, folder),
        RecipeSpec::Jobs => thermidor_work::access::write_token(&node, folder),
        RecipeSpec::Yacy(_) => Ok(()),
    })
}

impl Context {
    pub fn mail(&self) -> MailParts {
        let Self { node, paths, engine, shared, mail_configs, mail_pauses, .. } = self.clone();
        MailParts { node, paths, engine, shared, configs: mail_configs, pauses: mail_pauses }
    }

    pub fn work(&self) -> thermidor_work::WorkParts {
        let Self { node, paths, engine, shared, heat, .. } = self.clone();
        thermidor_work::WorkParts { node, paths, engine, shared, heat }
    }

    pub fn new(options: RunOptions, node: Node) -> anyhow::Result<Self> {
        let leader = Leader::new(node.clone());
        let paths = options.paths;
        let config = EngineConfig::new(node.identity().own.home.to_string(), &paths.data);
        let guard_dir = Some(paths.run.clone());
        let engine = Engine::new(EngineConfig { socket: options.engine_socket, guard_dir, ..config })?;
        let shared = SharedObserved::new(AppRuns::load(&paths.run));

        // The engine masks the home's secrets, so it is only complete once the sealed declaration is there.
        let build_contexts = BuildContexts::new(node.clone(), &paths);
        let mail_configs = MailConfigs::new(node.clone(), paths.clone());
        let write_files = recipe_files(node.clone(), mail_configs.clone());
        let specs = ContainerSpecs::new(node.clone(), paths.clone(), build_contexts.clone(), write_files);
        let sealed = specs.sealed.clone();
        let engine = engine.with_mask(move || sealed.mask());
        let home = node.state();
        let own_id = node.id();
        let engine = engine.with_layer_rules(move |service| home.borrow().layer_rules(service, own_id));

        let volumes = Volumes::new(node.id(), paths.clone(), shared.clone(), node.state());
        let containers = Containers {
            node: node.clone(),
            paths: paths.clone(),
            engine: engine.clone(),
            specs: specs.clone(),
            firewall: Arc::new(thermidor_network::Firewall::new(&paths.run).into()),
            listing: Arc::default(),
            guard: GuardConnection::new(paths.run.clone(), shared.clone()),
            page: Arc::new(GuardLeasePage::new(paths.lease_page())),
            shared: shared.clone(),
            hooks: HOOKS,
        };

        let mail = mail_configs.clone();
        let backups = Backups {
            node: node.clone(),
            leader: leader.clone(),
            paths: paths.clone(),
            queue: Default::default(),
            refused: Arc::default(),
            engine: engine.clone(),
            specs,
            mail_config: Arc::new(move |state, name, settings| mail.mail_config(state, name, settings)),
            build_contexts: build_contexts.clone(),
            holds: Holds::new(node.clone(), paths.clone(), shared.clone()),
        };
        let restores = Restores {
            node: node.clone(),
            leader: leader.clone(),
            paths: paths.clone(),
            shared: shared.clone(),
            progress: Default::default(),
            containers: Some(containers.clone()),
        };

        let images = ImageHandover::new(containers.clone());
        let updates =
            Updates { containers: containers.clone(), restores: restores.clone(), fetches: Arc::default() };

        let heat = SharedHeat::default();
        let upgrades = Upgrades::new(node.clone(), leader.clone(), paths.clone());
        let watch = HomeWatch {
            upgrades: upgrades.clone(),
            node: node.clone(),
            leader: leader.clone(),
            heat: heat.clone(),
            reports: Default::default(),
            leaderless: Arc::default(),
            shared: shared.clone(),
            sealed: containers.specs.sealed.clone(),
        };

        Ok(Self {
            command_sessions: CommandSessions::new(containers.clone()),
            usage: UsageMeter::new(containers.clone()),
            logins: super::page::Logins::new(node.clone(), leader.clone()),
            workers: Workers::default(),
            mail_pauses: Arc::default(),
            app_holds: AppHolds::new(node.clone()),
            tie_breaker: TieBreaker::new(node.clone(), leader.clone(), paths.clone(), shared.clone()),
            node,
            leader,
            paths,
            engine,
            shared,
            heat,
            watch,
            containers,
            volumes,
            backups,
            restores,
            build_contexts,
            images,
            updates,
            upgrades,
            mail_configs,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use thermidor_backup::volume_files::{BEFORE, STAGING};
    use thermidor_model::reconcile::Step;
    use thermidor_model::testing::{declare, home_spec, mail};
    use thermidor_radiator::executor::execute;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_start_goes_through_the_hooks_of_restores() {
        let home = SmallHome::new().await;
        home.apply(declare(&home.state(), home_spec(1))).await;

        let root = home.paths.volume("box").join("mnt");
        let staged = root.join(STAGING).join("volumes/box");
        [&staged, &root.join(BEFORE)].iter().for_each(|folder| fs::create_dir_all(folder).unwrap());
        fs::write(staged.join("a"), "restored").unwrap();
        fs::write(root.join(".thermidor-swap"), r#"{"version":1,"turn":0,"phase":"Out"}"#).unwrap();

        let paths = home.paths.clone();
        let listen = home.node.address();
        let options = RunOptions { paths, listen, advertise: None, engine_socket: "/nowhere".into() };
        let context = Context::new(options, home.node.clone()).unwrap();
        // The start itself fails, because there is no guard.
        execute(&context.containers, &context.volumes, &mail(), &Step::Start { epoch: 1 }).await.unwrap_err();
        assert_eq!(fs::read_to_string(root.join("a")).unwrap(), "restored");
    }
}
