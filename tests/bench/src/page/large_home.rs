//! How long Home takes to render for a home that is too large for the lab: a real home's view, with its lines repeated.

use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::time::Instant;
use thermidor_api::history::{HistoryPoint, STEP_MS};
use thermidor_api::page::view::HomeView;
use thermidor_api::page::{SiteFacts, Viewer};
use thermidor_api::{client, request};
use thermidor_host::clock::unix_ms;
use thermidor_lab::home::Home;
use thermidor_model::heat::{Activity, ByClass};
use thermidor_model::page::PageRole;
use thermidor_page::screens::{self, Extras, Language, Locale, Screen};

const RADIATORS: usize = 12;
const SERVICES: usize = 100;
/// The 25 hours that the daemon sends.
const POINTS: u64 = 300;
const TIMES: usize = 21;

/// The slower of the family's Home, which lists all services, and the admin's.
pub fn rendering(ground: &BenchEnvironment, home: &Home) -> Result<Figure> {
    let mut view = enlarged_view(home)?;
    let curves = view.status.radiators.iter().map(|line| (line.name.clone(), curve(view.now_ms)));
    let extras = Extras { last_day: Arc::new(curves.collect()), ..Extras::default() };
    let locale = Locale { language: Language::English, zone: jiff::tz::TimeZone::UTC };
    let mut figures = Vec::new();
    for role in [PageRole::Family, PageRole::Admin] {
        view.viewer.role = role;
        let (mut times_ms, mut html) = (Vec::new(), String::new());
        for _ in 0..TIMES {
            let began = Instant::now();
            html = screens::page(&Screen::Home, &view, &extras, &SiteFacts::default(), &locale).into_string();
            times_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        ensure!(html.matches("id=\"room-").count() == RADIATORS, "Home does not show all rooms: {html}");
        let median = quantile(&times_ms, 0.5);
        ground.log(format!("a large Home, {role}: {median:.2} ms, {} kB before gzip", html.len() / 1000));
        figures.push(Figure::new("page_render_large", "ms", median, times_ms).with_goal(Bound::AtMost(50.0)));
    }
    figures.into_iter().max_by(|a, b| a.value.total_cmp(&b.value)).context("no role")
}

fn enlarged_view(home: &Home) -> Result<HomeView> {
    let here = home.current_radiator();
    let paths = home.lab.radiator(here)?.paths()?;
    let (state, status) = (client::ask(&paths, request::State)?, client::ask(&paths, request::Status)?);
    let viewer = Viewer { person: "marie".into(), role: PageRole::Family, is_secure: true };
    let mut view = HomeView::of(&state, status, viewer, here.to_owned(), unix_ms());
    let (radiators, services) = (view.status.radiators.clone(), view.status.services.clone());
    for (number, mut line) in (radiators.len()..RADIATORS).zip(radiators.into_iter().cycle()) {
        let plan = view.rooms.get(&line.name).context("a radiator has no room")?.clone();
        line.name = format!("room-{number}");
        view.rooms.insert(line.name.clone(), plan);
        view.status.radiators.push(line);
    }
    for (number, mut line) in (services.len()..SERVICES).zip(services.into_iter().cycle()) {
        let facts = view.apps.get(&line.name).context("a service is not declared")?.clone();
        line.name = format!("service-{number}");
        line.active = Some(view.status.radiators[number % RADIATORS].name.clone());
        view.apps.insert(line.name.clone(), facts);
        view.status.services.push(line);
    }
    Ok(view)
}

fn curve(now_ms: u64) -> Vec<HistoryPoint> {
    let point = |steps_ago: u64| {
        let wave = (steps_ago as f64 / 20.0).sin();
        HistoryPoint {
            at_ms: (now_ms / STEP_MS - steps_ago) * STEP_MS,
            temperature_c: Some(20.0 + wave),
            target_c: Some(20.0),
            outdoor_c: Some(5.0),
            demand_w: Some(100.0 - 50.0 * wave),
            given_w: ByClass { services: 20.0, plain_load: 80.0 - 50.0 * wave, ..ByClass::default() },
            activity: Activity::Heating,
        }
    };
    (0..POINTS).rev().map(point).collect()
}
