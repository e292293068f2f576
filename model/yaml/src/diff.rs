//! What `apply` would change, shown before it is done.

mod apps;
mod backups;
mod changes;
pub(crate) mod heating;
mod mail;
mod mail_refusals;
mod mounts;
pub(crate) mod networks;
mod settings;
mod sharing;
mod value_text;
mod volumes;

pub use changes::{Change, Difference, Kind};
use thermidor_model::spec::{
    BackupPlaceSpec, Heats, HomeSpec, PageSpec, PortSpec, RadiatorSpec, RecipeSpec, ServiceSpec,
    exact_size_text,
};

use mounts::{compare_mounts, handover_consequence, hidden_files};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use thermidor_model::backup::{BackupSpec, RETRY_DELAY_DEFAULT_MS};
use thermidor_model::gateway::GatewaySpec;
use thermidor_model::spec::units::{duration_text, size_text, span_text};
use thermidor_model::{RadiatorName, ServiceName, State};

/// Compares the present declaration with a new one, and with the home's state.
pub fn difference(old: Option<&HomeSpec>, new: &HomeSpec, state: &State) -> Difference {
    let mut out = Difference::default();
    compare_name(new, state, &mut out);
    compare_address(old, new, state, &mut out);
    compare_router(old, new, &mut out);
    heating::compare_time_zone(old, new, &mut out);
    heating::compare_home(old, new, state, &mut out);
    compare_radiators(old, new, state, &mut out);
    compare_placement(old, new, &mut out);
    compare_services(old, new, state, &mut out);
    apps::compare_apps(old, new, state, &mut out);
    sharing::compare_groups(old, new, state, &mut out);
    compare_sites(old, new, &mut out);
    volumes::compare_volumes(old, new, state, &mut out);
    compare_notify(old, new, &mut out);
    compare_gateway(old, new, state, &mut out);
    compare_registries(old, new, &mut out);
    compare_page(old.and_then(|old| old.page.as_ref()), new.page.as_ref(), &mut out);

    backups::compare_backups(old, new, &mut out);
    let up = |spec: &HomeSpec| value_text::upload_limits(&spec.backup_up);
    out.compare_field("backup.up".into(), old.map(up).unwrap_or_default(), up(new), "");
    compare_backup_places(old, new, &mut out);
    compare_tie_breaker(old, new, state, &mut out);
    list_cleared_overrides(new, state, &mut out);

    out.refusals.extend(new.places_refusal(state).map(|refusal| refusal.to_string()));
    out.refusals.extend(mail_refusals::check_home(new, state));
    out.refusals.extend(state.reused_mail_accounts(new).iter().map(ToString::to_string));
    out.refusals.extend(hidden_files(old, new, state));
    out.refuse(state.interrupted_restores(new));
    out.refuse(state.interrupted_updates(new));
    out.refuse(state.services_without_complete_radiator(new));
    out
}

fn compare_name(new: &HomeSpec, state: &State, out: &mut Difference) {
    if let Some(home) = &state.home
        && *home != new.home
    {
        match state.name_refusal(new) {
            Some(refusal) => out.refuse([refusal]),
            None => out.compare_field(
                "home".into(),
                home.to_string(),
                new.home.to_string(),
                "a vault restarts; friends will know this name",
            ),
        }
    }
}

fn compare_address(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let address = |spec: Option<&HomeSpec>| {
        spec.and_then(|s| s.address).map_or_else(String::new, |a| format!("{}/{}", a.ip, a.prefix))
    };
    let consequence =
        foreign_network(new, state).unwrap_or_else(|| "clients must use the new address".into());
    out.compare_field("address".into(), address(old), address(Some(new)), &consequence);
    out.refusals.extend(taken_address(new, state));
}

fn compare_router(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let router = |spec: &HomeSpec| if spec.router_forwards { "forward".to_owned() } else { String::new() };
    let consequence = if new.router_forwards {
        "the internet can reach mail, the vault and public sites"
    } else {
        "the forwards that the home has made are removed"
    };
    out.compare_field("router".into(), old.map(router).unwrap_or_default(), router(new), consequence);
}

/// Compares `stores:`, which only the texts have. A change is never a removal, for which a script would need `--yes`.
pub fn compare_stores(old_text: &str, new_text: &str, out: &mut Difference) {
    let stores = |text: &str| match crate::stores::stores_in(text) {
        None => "the default store".to_owned(),
        Some(all) if all.is_empty() => "none".to_owned(),
        Some(all) => all.join(", "),
    };
    out.compare_field("stores".into(), stores(old_text), stores(new_text), "");
}

/// Returns a refusal if the floating address is a member's own address, which that member would lose with every move.
fn taken_address(new: &HomeSpec, state: &State) -> Option<String> {
    let ip = new.address?.ip;
    let owner = state.members.values().find(|member| member.address.ip() == ip)?;
    Some(format!("`address`: {ip} is {}'s own address: choose one that no machine has", owner.name))
}

/// Returns a warning if the floating address is in a network in which no member is known. That is not refused, because
/// a radiator may have a second network.
fn foreign_network(new: &HomeSpec, state: &State) -> Option<String> {
    let address = new.address?;
    let network = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()) >> (32 - address.prefix.clamp(1, 32)),
        IpAddr::V6(ip) => ip.to_bits() >> (128 - address.prefix.clamp(1, 128)),
    };

    let comparable = |ip: IpAddr| ip.is_ipv4() == address.ip.is_ipv4() && !ip.is_loopback();
    let members: Vec<_> = state.members.values().filter(|member| comparable(member.address.ip())).collect();
    let first = members.first()?;
    if members.iter().any(|member| network(member.address.ip()) == network(address.ip)) {
        return None;
    }

    Some(format!(
        "no radiator is known in that network, and only one that is can answer there; {} has {}",
        first.name,
        first.address.ip()
    ))
}

fn compare_radiators(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = BTreeMap::new();
    let before = old.map_or(&none, |o| &o.radiators);
    for (name, radiator) in &new.radiators {
        match before.get(name) {
            // An unlisted radiator comes from the home's membership, and not from this file.
            None if new.unlisted.contains(name) && old.is_none() => {}
            Some(_) if is_listed(old, name) && new.unlisted.contains(name) => {}
            None => {
                let joined = state.node(name).is_some();
                let consequence =
                    if joined { "" } else { "expected: it has not joined yet, see `thermidor invite`" };
                out.add(format!("radiators.{name}"), radiator_text(radiator), consequence);
                heating::compare_radiator(name, &Default::default(), &radiator.heating, out);
            }
            Some(was) => {
                let what = |key: &str| format!("radiators.{name}.{key}");
                let fields = |r: &RadiatorSpec| {
                    [
                        ("heats", heats_text(&r.heats)),
                        ("power", power_text(r)),
                        ("sensor", r.sensor.as_ref().map_or_else(String::new, value_text::sensor)),
                        ("comfort", r.comfort.as_ref().map_or_else(String::new, value_text::comfort)),
                    ]
                };
                for ((key, from), (_, to)) in fields(was).into_iter().zip(fields(radiator)) {
                    out.compare_field(what(key), from, to, "");
                }
                heating::compare_radiator(name, &was.heating, &radiator.heating, out);
            }
        }
    }

    let removed = before.iter().filter(|(name, _)| is_listed(old, name) && !is_listed(Some(new), name));
    for (name, radiator) in removed {
        let consequence = if state.node(name).is_some() {
            heating::removed_member_consequence(old, radiator)
        } else {
            "no longer expected"
        };
        out.remove(format!("radiators.{name}"), radiator_text(radiator), consequence);
    }
}

fn is_listed(spec: Option<&HomeSpec>, name: &RadiatorName) -> bool {
    spec.is_some_and(|spec| spec.listed_radiator(name).is_some())
}

fn radiator_text(radiator: &RadiatorSpec) -> String {
    if radiator.heating.is_power_guessed {
        return String::new();
    }
    format!("{}, {}", heats_text(&radiator.heats), power_text(radiator))
}

fn power_text(radiator: &RadiatorSpec) -> String {
    if radiator.heating.is_power_guessed { String::new() } else { format!("{} W", radiator.power_w) }
}

fn heats_text(heats: &Heats) -> String {
    match heats {
        Heats::Room => "room".to_string(),
        Heats::Water { tank_l } => format!("water of {tank_l} l"),
    }
}

fn compare_placement(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let was = old.map(|o| o.placement).unwrap_or_default();
    let now = new.placement;
    let watts = |w: f64| format!("{w} W");
    out.compare_field("placement.move_gain_w".into(), watts(was.move_gain_w), watts(now.move_gain_w), "");
    let stay = |s: u64| thermidor_model::spec::units::duration_text(s * 1000);
    out.compare_field(
        "placement.minimum_stay".into(),
        stay(was.minimum_stay_s),
        stay(now.minimum_stay_s),
        "",
    );
    let moves = |m: u32| m.to_string();
    out.compare_field(
        "placement.moves_per_day".into(),
        moves(was.moves_per_day),
        moves(now.moves_per_day),
        "",
    );
}

fn compare_services(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = BTreeMap::new();
    let before = old.map_or(&none, |o| &o.services);
    let renamed = state.renamed(new);
    for (name, service) in new.services.iter().filter(|(_, service)| service.app.is_none()) {
        match before.get(name).filter(|was| was.app.is_none()) {
            None => {
                let was = renamed.iter().find(|(_, heir)| *heir == name).map(|(was, _)| was);
                let consequence = match (was, accounts(state, name)) {
                    (Some(was), _) => format!("it continues with the volumes of {was}"),
                    (None, Some(accounts)) if is_mail(service) => {
                        format!("it gets its accounts back: {accounts}")
                    }
                    _ => String::new(),
                };
                out.add(format!("services.{name}"), source_text(service), consequence);
            }
            Some(was) => {
                compare_service(name, was, service, out);
                compare_mounts(name, was, service, new, state, out);
            }
        }
    }

    let is_gone = |name: &ServiceName| new.services.get(name).is_none_or(|now| now.app.is_some());
    for (name, service) in before.iter().filter(|(name, was)| was.app.is_none() && is_gone(name)) {
        let consequence = match renamed.get(name) {
            Some(heir) => {
                let backups = backups::renamed_consequence(name, service, heir, new, state);
                renamed_text(name, heir, is_mail(&new.services[heir]), state) + &backups
            }
            None => removed_text(name, service, state) + &handover_consequence(name, service, new, state),
        };
        out.remove(format!("services.{name}"), source_text(service), consequence);
    }
}

fn is_mail(service: &ServiceSpec) -> bool {
    matches!(service.recipe, Some(RecipeSpec::Mail(_)))
}

/// The accounts of a service that were made with `thermidor mail account`.
fn accounts(state: &State, service: &ServiceName) -> Option<String> {
    let names: Vec<&str> = state.mail_accounts.get(service)?.keys().map(String::as_str).collect();
    if names.is_empty() { None } else { Some(names.join(", ")) }
}

/// What happens to a service that is removed, and to its data.
fn removed_text(name: &ServiceName, service: &ServiceSpec, state: &State) -> String {
    match (service.volumes.is_empty(), accounts(state, name)) {
        (true, None) => "it stops".into(),
        (false, None) => "it stops; its volumes are kept".into(),
        (_, Some(accounts)) => {
            format!(
                "it stops; its volumes and the accounts made by command ({accounts}) are kept in case it returns"
            )
        }
    }
}

/// What happens to a service that gets another name.
fn renamed_text(name: &ServiceName, heir: &ServiceName, heir_is_mail: bool, state: &State) -> String {
    match accounts(state, name) {
        None => format!("it stops; {heir} continues with its volumes"),
        Some(accounts) if heir_is_mail => {
            format!(
                "it stops; {heir} continues with its volumes and the accounts made by command ({accounts})"
            )
        }
        Some(accounts) => format!(
            "it stops; {heir} continues with its volumes, but has no use for the accounts made by command ({accounts})"
        ),
    }
}

fn source_text(service: &ServiceSpec) -> String {
    match (&service.recipe, &service.image, &service.build) {
        (Some(RecipeSpec::Mail(mail)), _, _) => format!("mail for {}", mail.domain),
        (Some(RecipeSpec::Yacy(yacy)), _, _) => match (yacy.declared_network(), yacy.contributes) {
            (Some(network), _) => format!("yacy in {network}"),
            (None, Some(_)) => "yacy in freeworld".into(),
            (None, None) => "yacy in webportal, unless its volume has another network".into(),
        },
        (Some(RecipeSpec::Vault(vault)), _, _) => {
            format!("vault, {} for each friend", size_text(vault.lend_bytes))
        }
        (Some(RecipeSpec::Web(_)), _, _) => "web server".into(),
        (Some(RecipeSpec::Jobs), _, _) => "batch jobs".into(),
        (None, _, Some(build)) => format!("built from {}", build.context),
        (None, Some(image), None) => image.clone(),
        (None, None, None) => String::new(),
    }
}

const RESTARTS: &str = "the service restarts";

fn compare_lan(name: &ServiceName, was: &ServiceSpec, now: &ServiceSpec, out: &mut Difference) {
    let text = |service: &ServiceSpec| service.lan.map_or_else(String::new, |lan| lan.to_string());
    let consequence = if was.reaches_lan() == now.reaches_lan() { "" } else { RESTARTS };
    out.compare_field(format!("services.{name}.lan"), text(was), text(now), consequence);
}

fn compare_service(name: &ServiceName, was: &ServiceSpec, now: &ServiceSpec, out: &mut Difference) {
    let what = |key: &str| format!("services.{name}.{key}");
    let optional = |text: &Option<String>| text.clone().unwrap_or_default();
    out.compare_field(what("image"), optional(&was.image), optional(&now.image), RESTARTS);
    settings::compare_settings(name, was.recipe.as_ref(), now.recipe.as_ref(), out);
    let build = |s: &ServiceSpec| optional_text(&s.build, value_text::build);
    out.compare_field(what("build"), build(was), build(now), RESTARTS);
    let variables = format!("services.{name}.environment");
    apps::compare_by_name(&variables, &was.environment, &now.environment, |_| RESTARTS, out);

    let restarting_keys = |s: &ServiceSpec| {
        [
            ("command", optional_text(&s.command, |words| value_text::command_line(words))),
            ("entrypoint", optional_text(&s.entrypoint, |words| value_text::command_line(words))),
            ("healthcheck", optional_text(&s.healthcheck, value_text::health)),
            ("user", optional(&s.user)),
            ("working_dir", optional(&s.working_dir)),
            ("init", if s.init { "true".to_string() } else { String::new() }),
            ("mem_limit", s.memory_max_bytes.map_or_else(String::new, exact_size_text)),
            ("cpus", optional_text(&s.cpus_max, f64::to_string)),
        ]
    };
    for ((key, from), (_, to)) in restarting_keys(was).into_iter().zip(restarting_keys(now)) {
        out.compare_field(what(key), from, to, RESTARTS);
    }

    compare_lan(name, was, now, out);
    // A gateway's ports are shown with `passes`.
    let is_own = |s: &ServiceSpec, port: &PortSpec| {
        !(matches!(s.recipe, Some(RecipeSpec::Vault(_)))
            && port.target == thermidor_model::gateway::PASSED_PORT)
    };
    let own_ports =
        |s: &ServiceSpec| -> Vec<_> { s.ports.iter().copied().filter(|port| is_own(s, port)).collect() };
    compare_sets(what("ports"), &own_ports(was), &own_ports(now), port_text, "", out);

    let grace = |s: &ServiceSpec| format!("{}s", s.stop_grace_s);
    out.compare_field(what("stop_grace_period"), grace(was), grace(now), "");
    out.compare_field(what("restart"), was.restart.to_string(), now.restart.to_string(), "");
    compare_common_keys(&format!("services.{name}"), was, now, out);
}

/// Compares the keys that services and apps both have, and whose change restarts nothing.
fn compare_common_keys(path: &str, was: &ServiceSpec, now: &ServiceSpec, out: &mut Difference) {
    let what = |key: &str| format!("{path}.{key}");
    let audience =
        if now.internet { "its ports answer all IPv6 clients" } else { "over IPv6 only the LAN reaches it" };
    out.compare_field(what("internet"), was.internet.to_string(), now.internet.to_string(), audience);
    let held = |service: &ServiceSpec| optional_text(&service.hold_replies, bool::to_string);
    let risk =
        if now.hold_replies == Some(false) { "a power cut may lose what it has confirmed" } else { "" };
    out.compare_field(what("hold_replies"), held(was), held(now), risk);
    out.compare_field(what("disposable"), was.disposable.join(", "), now.disposable.join(", "), "");
    out.compare_field(what("heat"), value_text::heat(was.heat).into(), value_text::heat(now.heat).into(), "");
    out.compare_field(
        what("place"),
        value_text::place(&was.place),
        value_text::place(&now.place),
        "it may move",
    );
}

/// Describes a backup, as in `every 1h to alice, 22:00-06:00, a test restore every 7 days, again after 10m`.
fn backup_text(backup: &BackupSpec) -> String {
    let mut text = format!("every {}", duration_text(backup.interval_ms));
    let beside = if backup.to.is_empty() { " spread over" } else { ", spread over" };
    for (preposition, friends) in [(" to", &backup.to), (beside, &backup.spread)] {
        if !friends.is_empty() {
            let names: Vec<&str> = friends.iter().map(|friend| friend.as_str()).collect();
            text.push_str(&format!("{preposition} {}", names.join(" and ")));
        }
    }

    for window in &backup.windows {
        text.push_str(&format!(", {}", span_text(*window)));
    }
    if backup.test_restore_interval_ms > 0 {
        const DAY_MS: u64 = 86_400_000;
        let interval =
            match (backup.test_restore_interval_ms / DAY_MS, backup.test_restore_interval_ms % DAY_MS) {
                (days @ 2.., 0) => format!("{days} days"),
                _ => duration_text(backup.test_restore_interval_ms),
            };
        text.push_str(&format!(", a test restore every {interval}"));
    }
    if backup.retry_ms != RETRY_DELAY_DEFAULT_MS {
        text.push_str(&format!(", again after {}", duration_text(backup.retry_ms)));
    }
    if !backup.exclude.is_empty() {
        text.push_str(&format!(", without {}", backup.exclude.join(" and ")));
    }
    if let Some(mode) = backup.mode {
        text.push_str(&format!(", while {}", mode.as_str()));
    }
    text
}

/// Describes a value, or returns an empty string if there is none.
fn optional_text<T>(value: &Option<T>, describe: impl Fn(&T) -> String) -> String {
    value.as_ref().map_or_else(String::new, describe)
}

fn port_text(port: &PortSpec) -> String {
    let header = if port.proxy_protocol { " with a PROXY header" } else { "" };
    format!("{}:{}{header}", port.published, port.target)
}

/// Compares two lists without regard to their order.
fn compare_sets<T>(
    what: String,
    was: &[T],
    now: &[T],
    show: fn(&T) -> String,
    consequence: &str,
    out: &mut Difference,
) {
    let was: BTreeSet<String> = was.iter().map(show).collect();
    let now: BTreeSet<String> = now.iter().map(show).collect();
    for gone in was.difference(&now) {
        out.remove(what.clone(), gone.clone(), consequence);
    }
    for new in now.difference(&was) {
        out.add(what.clone(), new.clone(), consequence);
    }
}

fn compare_notify(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let text = |spec: Option<&HomeSpec>| {
        spec.and_then(|s| s.notify.as_ref()).map_or_else(String::new, |n| {
            let mail =
                n.smtp.iter().map(|smtp| format!("{} through {}:{}", n.to.join(", "), smtp.host, smtp.port));
            mail.chain(n.urls().map(|(key, _)| key.to_owned())).collect::<Vec<_>>().join("; ")
        })
    };

    let from = text(old);
    let to = text(Some(new));
    if from == to && old.and_then(|o| o.notify.as_ref()) != new.notify.as_ref() {
        out.push(Kind::Changed, "notify", "", "", "a login, a URL or the sender");
    } else {
        out.compare_field("notify".into(), from, to, "");
    }

    let silenced =
        |spec: &HomeSpec| spec.silence.iter().map(|silence| silence.as_str()).collect::<Vec<_>>().join(", ");
    out.compare_field("silence".into(), old.map(silenced).unwrap_or_default(), silenced(new), "");
}

/// Lists the targets that were set by command, and that `apply` clears.
fn list_cleared_overrides(new: &HomeSpec, state: &State, out: &mut Difference) {
    for (radiator, by_cli) in &state.overrides.targets_c {
        let Some(comfort) = new.radiators.get(radiator).and_then(|r| r.comfort.as_ref()) else { continue };
        out.remove(
            format!("target of {radiator}"),
            format!("{by_cli} by command, {} in YAML", comfort.target_c),
            "cleared; --keep-overrides keeps it",
        );
    }
}

fn compare_backup_places(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    for name in BTreeSet::from_iter(old.into_iter().chain([new]).flat_map(|spec| spec.backup_places.keys())) {
        let text = |spec: Option<&HomeSpec>| {
            spec.and_then(|spec| spec.backup_places.get(name)).map(backup_place_text).unwrap_or_default()
        };
        let consequence = if new.backup_places.contains_key(name) {
            ""
        } else {
            "the backups there stay, but the home no longer uses them, and no later recovery kit opens them"
        };
        out.compare_field(format!("backup_places.{name}"), text(old), text(Some(new)), consequence);
    }
}

fn compare_tie_breaker(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let name = |spec: &HomeSpec| spec.tie_breaker.as_ref().map(ToString::to_string).unwrap_or_default();
    let consequence = match new.tie_breaker {
        Some(_) => "a home of two radiators survives the loss of either",
        None => "a home of two radiators stops when the one that votes is lost",
    };
    out.compare_field("tie_breaker".into(), old.map(name).unwrap_or_default(), name(new), consequence);
    out.refuse(new.tie_breaker_refusal(state));
}

fn backup_place_text(place: &BackupPlaceSpec) -> String {
    let mut text = place.address.to_string();
    text.extend(place.password.iter().map(|name| format!(", password {}", value_text::secret(name))));
    if !place.host_keys.is_empty() {
        text += &format!(", host keys {}", value_text::root(&place.host_keys.concat()));
    }
    text.extend(place.certificate.map(|fingerprint| format!(", certificate {fingerprint}")));
    text.extend(place.takes_turns_with.iter().map(|other| format!(", takes turns with {other}")));
    text
}

fn compare_gateway(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let was = old.and_then(|old| old.gateway.as_ref());
    let now = new.gateway.as_ref();
    let consequence = match now {
        Some(gateway) if !state.friends.contains_key(&gateway.via) => {
            "it is not a friend yet: pair with `thermidor friend accept`"
        }
        Some(_) => "DNS records and friends need its address",
        None => "the internet no longer reaches the home through it",
    };
    let via =
        |gateway: Option<&GatewaySpec>| gateway.map(|gateway| gateway.via.to_string()).unwrap_or_default();
    out.compare_field("gateway".into(), via(was), via(now), consequence);

    let ports = |gateway: Option<&GatewaySpec>| -> Vec<_> {
        gateway.and_then(|gateway| gateway.ports.clone()).into_iter().flatten().collect()
    };
    compare_sets("gateway.ports".into(), &ports(was), &ports(now), u16::to_string, "", out);

    let sends = |gateway: Option<&GatewaySpec>| {
        optional_text(&gateway.and_then(|gateway| gateway.sends), ToString::to_string)
    };
    out.compare_field("gateway.sends".into(), sends(was), sends(now), "");
}

fn compare_page(old: Option<&PageSpec>, new: Option<&PageSpec>, out: &mut Difference) {
    let state = |page: Option<&PageSpec>| match page {
        None => String::new(),
        Some(page) if page.is_closed => "closed".to_owned(),
        Some(page) => format!("port {}", page.port),
    };
    let consequence =
        if new.is_none() { "it is open on port 7472 if `thermidor page` was ever run" } else { "" };
    out.compare_field("page".into(), state(old), state(new), consequence);

    let old = old.cloned().unwrap_or_default();
    let new = new.cloned().unwrap_or_default();
    let names = |page: &PageSpec| -> Vec<_> { page.names.iter().cloned().collect() };
    compare_sets("page.names".into(), &names(&old), &names(&new), String::clone, "", out);
    let range = |page: &PageSpec| format!("{} to {} °C", page.family_range_c.0, page.family_range_c.1);
    out.compare_field("page.family_range".into(), range(&old), range(&new), "");

    for name in BTreeSet::from_iter(old.titles.keys().chain(new.titles.keys())) {
        let title = |page: &PageSpec| page.titles.get(name).cloned().unwrap_or_default();
        out.compare_field(format!("page.titles.{name}"), title(&old), title(&new), "");
    }
}

fn compare_registries(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let hosts: BTreeSet<&String> =
        old.into_iter().chain([new]).flat_map(|spec| spec.registries.keys()).collect();
    for host in hosts {
        let text = |spec: Option<&HomeSpec>| match spec.and_then(|spec| spec.registries.get(host)) {
            Some(login) => format!("user {}, password secret:{}", login.user, login.password.0),
            None => String::new(),
        };
        out.compare_field(format!("registries.{host}"), text(old), text(Some(new)), "");
    }
}

fn compare_sites(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let was = old.map(site_texts).unwrap_or_default();
    let now = site_texts(new);
    for key in was.keys().chain(now.keys()).collect::<BTreeSet<_>>() {
        let from = was.get(key).cloned().unwrap_or_default();
        let to = now.get(key).cloned().unwrap_or_default();
        let consequence = if from.is_empty() { "`thermidor web` shows what it needs" } else { "" };
        out.compare_field(key.0.clone(), from, to, consequence);
    }
}

/// Describes each site. The key is the site's path in the YAML and its name.
fn site_texts(spec: &HomeSpec) -> BTreeMap<(String, String), String> {
    let mut all = BTreeMap::new();
    for (service, site) in spec.sites() {
        let section = if site.part.is_some() { "apps" } else { "services" };
        let part = site.part.as_ref().map_or_else(String::new, |part| format!(" of {part}"));
        let tls = if site.tls { " with TLS" } else { "" };
        let is_own = spec.web_server().is_some_and(|(_, _, web)| web.is_signed_at_home(&site.name));
        let signed = if is_own { ", signed by the home" } else { "" };
        let is_open = spec.web_server().is_some_and(|(_, _, web)| web.open_names.contains(&site.name));
        let open = if is_open { ", open to the internet" } else { "" };
        let is_closed = spec.web_server().is_some_and(|(_, _, web)| web.closed_names.contains(&site.name));
        let closed = if is_closed { ", for the LAN only" } else { "" };
        let stripped = if site.strip_path { ", without the path" } else { "" };
        let text =
            format!("{} at port {}{part}{tls}{stripped}{signed}{open}{closed}", site.address(), site.port);
        all.insert((format!("{section}.{service}.web"), site.address()), text);
    }

    for site in spec.mail_sites() {
        all.insert((format!("services.{}.web", site.service), site.name.clone()), site.name);
    }
    all
}
