//! Keys that the home refuses during an upgrade, while a member would not know them.

use crate::Feature;
use crate::name::ServiceName;
use crate::spec::{
    AppSpec, ComfortSpec, HomeSpec, MailFeatures, MailSpec, RadiatorSpec, RecipeSpec, ServiceSpec,
};
use crate::state::State;

pub(crate) fn needs_upgrade(what: &str) -> String {
    format!(
        "a radiator with an older version does not know {what}: upgrade those that `thermidor status` names"
    )
}

/// The refusal of a key; `what` is "it", or the part of it that is new.
pub fn unknown_key(path: &str, what: &str) -> String {
    format!("`{path}`: {}", needs_upgrade(what))
}

pub fn mail_of(spec: &HomeSpec) -> impl Iterator<Item = (&ServiceName, &MailSpec)> {
    spec.services.iter().filter_map(|(name, service)| match &service.recipe {
        Some(RecipeSpec::Mail(settings)) => Some((name, settings)),
        _ => None,
    })
}

/// Why the newer settings of mail can't be used yet, during an upgrade.
pub fn unknown_mail_features(new: &HomeSpec, state: &State) -> Option<String> {
    if state.home.is_none() || state.has(Feature::Safeguards) {
        return None;
    }
    let unknown = |settings: &MailSpec| {
        let feature = first_new_key(settings).filter(|_| !state.has(Feature::MailFeatures));
        feature.or_else(|| first_send_limit(&settings.features))
    };
    let (name, key) = mail_of(new).find_map(|(name, settings)| Some((name, unknown(settings)?)))?;
    Some(unknown_key(&format!("services.{name}.settings.{key}"), "it"))
}

fn first_send_limit(features: &MailFeatures) -> Option<String> {
    let own = features.send_limits.keys().next().map(|name| format!("accounts.{name}.send_limit"));
    features.send_limit.map(|_| "send_limit".to_owned()).or(own)
}

pub fn first_new_key(settings: &MailSpec) -> Option<String> {
    let MailFeatures {
        domains,
        aliases,
        catch_all,
        quota_bytes,
        quotas,
        no_search_index: _,
        dots_in_folders: _,
        sieve,
        dkim,
        spam_filter,
        junk: _,
        relays,
        dns,
        pages,
        acme,
        calendars,
        webmail,
        held_by,
        holds_for,
        auto_update,
        send_limit: _,
        send_limits: _,
    } = &*settings.features;
    let used = [
        ("domains", !domains.is_empty()),
        ("aliases", !aliases.is_empty()),
        ("catch_all", !catch_all.is_empty()),
        ("quota", quota_bytes.is_some()),
        ("sieve", *sieve),
        ("dkim", *dkim),
        ("spam_filter", *spam_filter),
        ("relay", !relays.is_empty()),
        ("dns", dns.is_some()),
        ("pages", *pages),
        ("certificate", *acme),
        ("calendars", *calendars),
        ("webmail", *webmail),
        ("held_by", !held_by.is_empty()),
        ("holds_for", !holds_for.is_empty()),
        ("auto_update", *auto_update),
    ];
    let with_address =
        settings.accounts.iter().find(|(_, account)| account.aliases.iter().any(|a| a.contains('@')));
    used.iter()
        .find_map(|(key, is_used)| is_used.then(|| key.to_string()))
        .or_else(|| quotas.keys().next().map(|name| format!("accounts.{name}.quota")))
        .or_else(|| with_address.map(|(name, _)| format!("accounts.{name}.aliases")))
}

/// Why apps and web sites can't be used yet, during an upgrade.
pub fn unknown_apps(new: &HomeSpec, state: &State) -> Option<String> {
    if state.home.is_none() || state.has(Feature::Safeguards) {
        return None;
    }
    let first =
        |has: fn(&ServiceSpec) -> bool| new.services.iter().find(|(_, s)| has(s)).map(|(name, _)| name);
    let of_app = |key: &str, has: fn(&AppSpec) -> bool| {
        let (name, _) = new.services.iter().find(|(_, service)| service.app.as_deref().is_some_and(has))?;
        Some(format!("apps.{name}.{key}"))
    };
    let of_safeguards = of_app("sync_writes", |app| app.sync_writes)
        .or_else(|| of_app("auto_update", |app| app.auto_update))
        .or_else(|| of_app("folder", |app| app.is_folder))
        .or_else(|| of_app("host.shared", |app| !app.shared_paths.is_empty()))
        .or_else(|| {
            let (name, ..) = new.web_server().filter(|(.., web)| web.auto_update_off)?;
            Some(format!("services.{name}.settings.auto_update"))
        });
    let path = first(|s| s.app.is_some())
        .map(|name| format!("apps.{name}"))
        .or_else(|| first(|s| !s.web.is_empty()).map(|name| format!("services.{name}.web")))
        .or_else(|| {
            first(|s| matches!(s.recipe, Some(RecipeSpec::Web(_))))
                .map(|name| format!("services.{name}.recipe"))
        })
        .filter(|_| !state.has(Feature::Apps))
        .or(of_safeguards)?;
    Some(unknown_key(&path, "it"))
}

/// The first thing in a home that needs `Feature::LivingApps`.
fn first_of_living_apps(new: &HomeSpec) -> Option<String> {
    let of_mail = mail_of(new).find_map(|(name, MailSpec { features, .. })| {
        let switches = [
            ("webmail", features.webmail),
            ("dots_in_folders", features.dots_in_folders),
            ("search_index", features.no_search_index),
        ];
        let switch = switches.into_iter().find_map(|(key, is_used)| is_used.then_some(key));
        switch.or(features.junk.first_key()).map(|key| format!("`services.{name}.settings.{key}`"))
    });
    let site = new.sites().find(|(_, site)| !site.path.is_empty());
    let of_app = new.services.iter().find_map(|(name, service)| {
        let app = service.app.as_ref()?;
        let network = app.shared_networks().next().map(|network| format!("the shared network {network}"));
        network.or_else(|| (!app.once.is_empty()).then(|| format!("`apps.{name}.once`")))
    });
    of_mail.or(site.map(|(name, _)| format!("`web.path` of {name}"))).or(of_app)
}

/// Why the newest keys can't be used yet, during an upgrade.
pub fn unknown_newest_keys(new: &HomeSpec, state: &State) -> Option<String> {
    if let Some(what) = first_of_living_apps(new)
        && state.home.is_some()
        && !state.has(Feature::LivingApps)
    {
        return Some(format!("{what}: {}", needs_upgrade("it")));
    }
    if state.home.is_none() || state.has(Feature::Verdict) {
        return None;
    }
    let router = new.router_forwards.then(|| "router".to_owned());
    let url =
        new.notify.as_ref().and_then(|notify| notify.urls().next()).map(|(key, _)| format!("notify.{key}"));
    let of_radiator = new.radiators.iter().find_map(|(name, RadiatorSpec { comfort, heating, .. })| {
        let keys = [
            ("element.reports", heating.plug_reports().is_some()),
            ("meter", heating.meter.is_some()),
            ("comfort.schedule", comfort.as_ref().is_some_and(ComfortSpec::has_weekdays)),
            ("room.kwh", heating.room.is_some_and(|room| room.year_kwh.is_some())),
        ];
        keys.iter().find(|(_, is_used)| *is_used).map(|(key, _)| format!("radiators.{name}.{key}"))
    });
    let limit = new.heating.energy.limit.as_ref().map(|_| "energy.limit".to_owned());
    let path = router
        .or(url)
        .or(of_radiator)
        .or(limit)
        .or_else(|| new.silence.first().map(|_| "silence".to_owned()));
    let path = path.or_else(|| new.first_key_of_gateways());
    let path =
        path.or_else(|| new.first_key_of_work()).or_else(|| new.page.as_ref().map(|_| "page".to_owned()))?;
    Some(unknown_key(&path, "it"))
}
