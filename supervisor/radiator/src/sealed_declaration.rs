//! Seals the variables and the source files of a declaration before it goes into the home's log, and opens them for
//! this radiator's containers and commands. What is opened here must never be proposed.

use super::home_keys;
use super::kept_sources::KeptSources;
use crate::apps::export::RemovedProjects;
use crate::command_errors::not_on_a_witness;
use anyhow::Context as _;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use thermidor_api::CommandError;
use thermidor_api::sources::{SOURCES_MAX_BYTES, SourceFiles};
use thermidor_model::spec::{
    AppSpec, EnvValue, HomeSpec, SOURCES_SECRET, SealedValues, ServiceSpec, UnknownPlaceholder,
    VALUES_SECRET, ValueMask, is_declarations_secret,
};
use thermidor_model::state::{Declared, Role, Sealed};
use thermidor_model::{Command, ServiceName, State};
use thermidor_raft::Node;
use thermidor_yaml::without_variables;
use tracing::warn;

/// Seals and opens the home's declaration, and caches what it has opened. Cheap to clone.
#[derive(Clone)]
pub struct SealedDeclaration {
    node: Node,
    values: Arc<Mutex<OpenedValues>>,
    /// What a radiator has lent to this witness. No command sees it.
    lent: Arc<Mutex<Arc<SealedValues>>>,
    /// The cached mask, with the state for which it was made.
    mask: Arc<Mutex<(Weak<State>, Arc<ValueMask>)>>,
    /// The cached result of [`Self::state_with_settings`], with the state for which it was made.
    with_settings: Arc<Mutex<(Weak<State>, Arc<State>)>>,
}

/// The last values that could be opened. They bridge the moment in which the secrets are sealed under a new home key
/// that has not arrived here yet.
#[derive(Default)]
struct OpenedValues {
    sealed: Option<Sealed>,
    values: Arc<SealedValues>,
}

impl SealedDeclaration {
    pub fn new(node: Node) -> Self {
        Self {
            node,
            values: Arc::default(),
            lent: Arc::default(),
            mask: Arc::default(),
            with_settings: Arc::default(),
        }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn is_witness(&self) -> bool {
        self.node.identity().own.role == Role::Witness
    }

    /// Puts placeholders into a new declaration, and returns its secrets.
    pub fn seal(
        &self,
        state: &State,
        text: &mut String,
        spec: &mut HomeSpec,
        sources: Option<&SourceFiles>,
        removed: &RemovedProjects,
    ) -> Result<BTreeMap<String, Sealed>, CommandError> {
        if self.is_witness() {
            return Err(not_on_a_witness());
        }

        let mut seal = || -> anyhow::Result<_> {
            let key = self.placeholder_key()?;
            let earlier = self.values(state);
            let held = self.held_by_updates(state, spec);
            let mut kept = sources.map(|sources| KeptSources::new(spec, sources.clone()));
            if let Some(kept) = &mut kept {
                kept.removed.clone_from(removed);
            }

            let mut values = SealedValues::take(spec, &key);
            if let Some(public) = without_variables(text) {
                values.take_text(text, &public, &key);
            }
            for (name, stored) in held {
                spec.services.entry(name.clone()).and_modify(|service| {
                    service.app = stored.app.clone();
                    service.build = stored.build.clone();
                });
                values.keep(&earlier, stored);
            }

            let ways_back = state.ways_back(spec);
            ways_back.iter().for_each(|former| values.keep(&earlier, former));
            // The stored declaration may be sealed before this one arrives.
            if let Some(stored) = state.spec()
                && !ways_back.is_empty()
            {
                values.add(SealedValues::take(&mut stored.clone(), &key));
            }
            if let Some(kept) = &mut kept
                && !ways_back.is_empty()
                && let Some(in_force) = self.with_values(state)
                && let Some(before) = self.kept(state)?
            {
                kept.add_earlier(before, in_force.text, &in_force.spec);
            }

            let mut clear = Vec::new();
            if !values.is_empty() {
                clear.push((VALUES_SECRET, serde_json::to_vec(&values)?));
            }
            if let Some(kept) = kept {
                let fits = serde_json::to_vec(&sources)?.len() <= SOURCES_MAX_BYTES;
                anyhow::ensure!(fits, "its source files are too large");
                clear.push((SOURCES_SECRET, serde_json::to_vec(&kept)?));
            }
            let sealed =
                |(name, json): (&str, Vec<u8>)| Ok((name.into(), home_keys::seal(&self.node, name, &json)?));
            clear.into_iter().map(sealed).collect()
        };
        seal()
            .map_err(|e| CommandError::new(format!("can't seal the declaration: {e:#}; nothing was changed")))
    }

    fn placeholder_key(&self) -> anyhow::Result<[u8; 32]> {
        home_keys::derive(&self.node, "placeholders of a declaration")
    }

    /// The command that seals what the stored declaration has in clear.
    pub(crate) fn sealing_of_stored(&self, state: &State) -> anyhow::Result<Command> {
        let mut declared = state.declared.clone().context("the home has no home.yaml")?;
        let key = self.placeholder_key()?;
        let stored = state.secrets.get(VALUES_SECRET).map(|sealed| self.open(VALUES_SECRET, sealed));
        let mut values: SealedValues = stored.transpose()?.unwrap_or_default();

        values.add(SealedValues::take(&mut declared.spec, &key));
        values.open_text(&mut declared.text);
        if let Some(public) = without_variables(&declared.text) {
            values.take_text(&mut declared.text, &public, &key);
        }

        let values = home_keys::seal(&self.node, VALUES_SECRET, &serde_json::to_vec(&values)?)?;
        Ok(Command::SealDeclaration { declared: Box::new(declared), values })
    }

    /// The services that must not change during their update, and don't. They stay as they are stored: in clear, or
    /// sealed under an earlier key, they would look changed with new placeholders.
    fn held_by_updates<'s>(
        &self,
        state: &'s State,
        new: &HomeSpec,
    ) -> Vec<(&'s ServiceName, &'s ServiceSpec)> {
        let is_held = |(name, stored): &(&ServiceName, &ServiceSpec)| {
            let both = || self.service(state, stored).ok().zip(new.services.get(*name));
            state.is_update_in_the_way(name)
                && both().is_some_and(|(was, now)| (&was.app, &was.build) == (&now.app, &now.build))
        };
        state.spec().into_iter().flat_map(|spec| &spec.services).filter(is_held).collect()
    }

    fn open<T: DeserializeOwned>(&self, name: &str, sealed: &Sealed) -> anyhow::Result<T> {
        // The error of the parser may quote the text.
        serde_json::from_str(&home_keys::open(&self.node, name, sealed)?)
            .ok()
            .context("the secret is damaged")
    }

    fn values(&self, state: &State) -> Arc<SealedValues> {
        let mut cached = self.values.lock();
        let new = state.secrets.get(VALUES_SECRET).filter(|sealed| cached.sealed.as_ref() != Some(*sealed));
        if let Some(sealed) = new
            && !self.is_witness()
        {
            match self.open(VALUES_SECRET, sealed) {
                Ok(values) => {
                    *cached = OpenedValues { sealed: Some(sealed.clone()), values: Arc::new(values) }
                }
                Err(e) => warn!("can't open the variables of home.yaml: {e:#}"),
            }
        }
        cached.values.clone()
    }

    /// Gives a witness the values that a radiator has lent it. They stay in memory.
    pub(crate) fn hold(&self, lent: SealedValues) {
        *self.lent.lock() = Arc::new(lent);
    }

    /// The table in which this member looks the URLs of notifications up.
    pub(crate) fn channel_values(&self, state: &State) -> Arc<SealedValues> {
        if self.is_witness() { self.lent.lock().clone() } else { self.values(state) }
    }

    /// The present state, with the URLs and commands of sensors, plugs and filler as they were declared.
    pub fn state_with_settings(&self) -> Arc<State> {
        let state = self.node.state().borrow();
        let mut cached = self.with_settings.lock();
        if !cached.0.ptr_eq(&Arc::downgrade(&state)) {
            let mut opened = State::clone(&state);
            if let Some(declared) = &mut opened.declared {
                self.values(&state).open_settings(&mut declared.spec);
            }
            *cached = (Arc::downgrade(&state), Arc::new(opened));
        }
        cached.1.clone()
    }

    /// Returns a service of this state with its values as they were declared.
    pub fn service(&self, state: &State, spec: &ServiceSpec) -> Result<ServiceSpec, UnknownPlaceholder> {
        self.values(state).open(spec)
    }

    /// Returns an app with its values as they were declared, or `None` if it is not declared or can't be opened.
    pub fn app(&self, state: &State, name: &ServiceName) -> Option<AppSpec> {
        let opened = self.service(state, state.declared_service(name)?);
        opened.inspect_err(|e| warn!(service = %name, "{e}")).ok()?.app.map(|app| *app)
    }

    fn kept(&self, state: &State) -> anyhow::Result<Option<KeptSources>> {
        state.secrets.get(SOURCES_SECRET).map(|sealed| self.open(SOURCES_SECRET, sealed)).transpose()
    }

    pub(crate) fn removed_projects(&self, state: &State) -> anyhow::Result<RemovedProjects> {
        Ok(self.kept(state)?.map(|kept| kept.removed).unwrap_or_default())
    }

    /// The stored declaration with the values of its placeholders, as far as this member can open them.
    fn with_values(&self, state: &State) -> Option<Declared> {
        let values = self.values(state);
        let mut declared = state.declared.clone()?;

        values.open_text(&mut declared.text);
        values.open_settings(&mut declared.spec);
        for service in declared.spec.services.values_mut() {
            if let Ok(clear) = values.open(service) {
                *service = clear;
            }
        }
        Some(declared)
    }

    /// The declaration as it was applied, as far as this member can open it, and its source files.
    fn opened(&self, state: &State) -> Option<(Declared, anyhow::Result<Option<SourceFiles>>)> {
        let mut declared = self.with_values(state)?;
        let in_force = |kept: KeptSources| {
            let (sources, earlier_text) = kept.of(&declared.spec);
            if let Some(text) = earlier_text {
                declared.text = text;
            }
            sources
        };
        let sources = self.kept(state).map(|kept| kept.map(in_force));
        Some((declared, sources))
    }

    /// The state as commands see it. On a witness the placeholders stay.
    pub fn opened_state(&self, state: &State) -> State {
        let mut opened = state.clone();
        opened.secrets.retain(|name, _| !is_declarations_secret(name));
        opened.declared = self.opened(state).map(|(declared, _)| declared);
        opened
    }

    /// Returns the declaration's source files, or `None` if an earlier version has applied it. Fails unless this member
    /// can open all of the declaration.
    pub fn sources(&self, state: &State) -> Result<Option<SourceFiles>, CommandError> {
        if self.is_witness() && state.secrets.keys().any(|name| is_declarations_secret(name)) {
            return Err(not_on_a_witness());
        }

        let open = || -> anyhow::Result<_> {
            if let Some(sealed) = state.secrets.get(VALUES_SECRET) {
                self.open::<SealedValues>(VALUES_SECRET, sealed)?;
            }
            self.opened(state).map_or(Ok(None), |(_, sources)| sources)
        };
        open().map_err(|e| {
            CommandError::new(format!("this radiator can't open what was applied last: {e:#}"))
                .with_hint("run the command on another radiator")
        })
    }

    /// Returns the mask that hides the declaration's values in the engine's messages.
    pub fn mask(&self) -> Arc<ValueMask> {
        let state = self.node.state().borrow();
        let mut cached = self.mask.lock();
        if !cached.0.ptr_eq(&Arc::downgrade(&state)) {
            *cached = (Arc::downgrade(&state), Arc::new(self.mask_of(&state)));
        }
        cached.1.clone()
    }

    fn mask_of(&self, state: &State) -> ValueMask {
        let Some((Declared { spec, .. }, sources)) = self.opened(state) else { return ValueMask::default() };
        // What this radiator can't open it has not given to its engine either.
        let variables = sources.ok().flatten().unwrap_or_default().variables;

        let of_services = spec.services.values().flat_map(|service| service.environment.values());
        let of_services = of_services.filter_map(|value| match value {
            EnvValue::Secret(name) => Some(name),
            EnvValue::Plain(_) => None,
        });
        let of_apps = spec.services.values().flat_map(|service| &service.app).flat_map(|app| app.secrets());
        let secrets =
            of_services.chain(of_apps).filter_map(|name| home_keys::open_named(&self.node, state, name).ok());

        ValueMask::of(&spec, &variables, secrets.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container_specs::ContainerSpecs;
    use crate::images::build_contexts::BuildContexts;
    use thermidor_model::testing::declare;
    use thermidor_model::update::{Update, UpdateOptions, UpdateStage};
    use thermidor_testing::small_home::SmallHome;

    fn declared() -> HomeSpec {
        let text = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\napps: { wiki: a.yaml }\n\
                    services: { notes: { image: n, command: [ serve, hunter2 ] } }";
        let compose = "services: { a: { image: x, environment: { PW: hunter2 }, configs: [ c ] } }\n\
                       configs: { c: { content: hunter2 } }";
        let files =
            |path: &str| if path == "a.yaml" { Ok(compose.into()) } else { thermidor_yaml::no_files(path) };
        thermidor_yaml::parse(text, "home.yaml", &BTreeMap::new(), &files).unwrap().0
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sealing_what_an_earlier_version_has_declared_changes_no_container() {
        let home = SmallHome::new().await;
        let contexts = BuildContexts::new(home.node.clone(), &home.paths);
        let specs = ContainerSpecs::new(
            home.node.clone(),
            home.paths.clone(),
            contexts,
            Arc::new(|_, _, _, _| Ok(())),
        );
        let hashes = || {
            let app = specs.plans()["wiki"].as_ref().unwrap().hash();
            (app, specs.plans()["notes"].as_ref().unwrap().hash())
        };
        let is_in_clear = || serde_json::to_string(&*home.state()).unwrap().contains("hunter2");

        home.apply(declare(&home.state(), declared())).await;
        let before = hashes();
        assert!(is_in_clear() && specs.sealed.sources(&home.state()).unwrap().is_none());
        assert_eq!(specs.sealed.mask().apply("no hunter2"), "no ***");

        let sources =
            SourceFiles { files: [(".env".into(), "PW=hunter2".into())].into(), ..Default::default() };
        let mut again = declare(&home.state(), declared());
        let Command::Declare { text, spec, sealed, .. } = &mut again else { unreachable!() };
        *sealed = specs.sealed.seal(&home.state(), text, spec, Some(&sources), &BTreeMap::new()).unwrap();
        home.apply(again).await;

        assert!(!is_in_clear());
        assert_eq!(hashes(), before);
        assert_eq!(specs.sealed.opened_state(&home.state()).spec(), Some(&declared()));
        assert_eq!(specs.sealed.sources(&home.state()).unwrap(), Some(sources));
        assert_eq!(specs.sealed.mask().apply("no hunter2"), "no ***");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_variables_of_a_declaration_to_which_an_update_may_go_back_can_still_be_opened() {
        let home = SmallHome::new().await;
        let sealing = SealedDeclaration::new(home.node.clone());
        let notes = "notes".parse().unwrap();

        let mut first = declare(&home.state(), declared());
        let Command::Declare { text, spec, sealed, .. } = &mut first else { unreachable!() };
        *sealed = sealing.seal(&home.state(), text, spec, None, &BTreeMap::new()).unwrap();
        home.apply(first).await;

        let mut state = State::clone(&home.state());
        state.services.get_mut::<ServiceName>(&notes).unwrap().epoch = 1;
        let former = state.spec().unwrap().services[&notes].clone();

        let after_applying = |image: &str| {
            let mut next = declared();
            let service = next.services.get_mut(&notes).unwrap();
            (service.image, service.command) = (Some(image.into()), Some(vec!["other".into()]));
            let secrets =
                sealing.seal(&state, &mut String::new(), &mut next, None, &BTreeMap::new()).unwrap();
            SealedDeclaration::new(home.node.clone()).service(&State { secrets, ..state.clone() }, &former)
        };
        assert_eq!(after_applying("n:2").unwrap(), declared().services[&notes]);
        assert_eq!(after_applying("n"), Err(UnknownPlaceholder));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_app_that_is_stored_in_clear_does_not_look_changed_during_its_update() {
        let home = SmallHome::new().await;
        home.apply(declare(&home.state(), declared())).await;
        let wiki: ServiceName = "wiki".parse().unwrap();
        let mut state = State::clone(&home.state());

        let going_back = Update {
            number: 1,
            options: UpdateOptions { changes: BTreeMap::new(), wait_s: 1, timeout_s: 1 },
            stage: UpdateStage::Swapping,
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes: Default::default(),
            applied: None,
        };
        state.updates.insert(wiki.clone(), going_back);

        let mut again = declared();
        SealedDeclaration::new(home.node.clone())
            .seal(&state, &mut String::new(), &mut again, None, &BTreeMap::new())
            .unwrap();
        assert_eq!(again.services[&wiki], declared().services[&wiki]);
        assert_ne!(again, declared(), "the other service is sealed");
    }
}
