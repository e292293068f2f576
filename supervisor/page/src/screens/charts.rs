//! Curves and bars, as SVG. A time without readings is a gap.

use super::locale::Locale;
use super::scene::Scene;
use super::translations::Word;
use maud::{Html, html};
use std::collections::BTreeMap;
use std::ops::Range;
use thermidor_api::history::{HistoryPoint, PointMean, STEP_MS};
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::is_unreachable;
use thermidor_model::name::UnixMs;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

type Value = fn(&HistoryPoint) -> Option<f64>;

const TEMPERATURE: Value = |point| point.temperature_c;
const TARGET: Value = |point| point.target_c;
const HEAT: Value = |point| Some(point.given_w.total());

/// Where times and values lie in a picture.
struct Plot {
    times: Range<UnixMs>,
    step_ms: u64,
    values: (f64, f64),
    width: f64,
    /// The y of the lowest and of the highest value.
    heights: (f64, f64),
}

fn extremes(values: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    values.map(|value| (value, value)).reduce(|(low, high), (value, _)| (low.min(value), high.max(value)))
}

impl Plot {
    fn place(&self, point: &HistoryPoint, value: f64) -> (f64, f64) {
        let along = (point.at_ms + self.step_ms / 2).saturating_sub(self.times.start) as f64
            / (self.times.end - self.times.start) as f64;
        let up = (value - self.values.0) / (self.values.1 - self.values.0);
        (self.width * along.min(1.0), self.heights.0 + up * (self.heights.1 - self.heights.0))
    }

    /// Returns the path of a line, and the path of the area between that line and `ground`.
    fn paths(&self, points: &[HistoryPoint], value: Value, ground: f64) -> (String, String) {
        let known: Vec<_> =
            points.iter().filter_map(|point| Some((point.at_ms, self.place(point, value(point)?)))).collect();

        let mut line = String::new();
        let mut area = String::new();
        for run in known.chunk_by(|(before_ms, _), (at_ms, _)| at_ms - before_ms <= self.step_ms) {
            let places = Vec::from_iter(run.iter().map(|(_, (x, y))| format!("{x:.0} {y:.0}"))).join(" ");
            // A single point shows by its round ends.
            line += &format!("M{places}h0");
            area += &format!("M{:.0} {ground} {places}V{ground}z", run[0].1.0);
        }
        (line, area)
    }
}

/// Draws the last day of a room's temperature, or of its heat if it has no temperature.
pub(super) fn sparkline(points: &[HistoryPoint], now_ms: UnixMs, locale: &Locale) -> Html {
    let step_ms = HOUR_MS / 2;
    let times = (now_ms / step_ms + 1).saturating_sub(48) * step_ms..(now_ms / step_ms + 1) * step_ms;
    let mut means = BTreeMap::<UnixMs, PointMean>::new();
    for point in points.iter().filter(|point| times.contains(&point.at_ms)) {
        means.entry(point.at_ms - point.at_ms % step_ms).or_default().add(point, 1.0);
    }
    let points = Vec::from_iter(means.iter().map(|(at_ms, mean)| mean.point(*at_ms)));

    let has_temperature = points.iter().any(|point| point.temperature_c.is_some());
    let (value, least_range) = if has_temperature { (TEMPERATURE, 2.0) } else { (HEAT, 20.0) };
    let Some((low, high)) = extremes(points.iter().filter_map(value)) else { return html! {} };
    if points.len() <= 2 {
        return html! {};
    }

    let margin = (least_range - (high - low)).max(0.0) / 2.0;
    let plot =
        Plot { times, step_ms, values: (low - margin, high + margin), width: 1100.0, heights: (280.0, 50.0) };
    let (line, area) = plot.paths(&points, value, 340.0);
    let last =
        points.iter().rev().find_map(|point| Some(plot.place(point, value(point)?))).unwrap_or_default();
    let label = |value| if has_temperature { locale.degrees(value) } else { locale.watts(value) };
    let low = label(low);
    let high = label(high);

    html! {
        svg.day viewBox="-20 0 1480 340" role="img" aria-label=(locale.fill(Word::LastDay, &[&low, &high])) {
            path.under d=(area) {} path.line d=(line) {}
            circle cx=(last.0.round()) cy=(last.1.round()) r="30" {}
            text x="1460" y="320" { "24 h" }
        }
    }
}

/// A room's temperature and target, and below them its heat.
pub(super) fn history(points: &[HistoryPoint], span: ChartSpan, scene: &Scene<'_>) -> Html {
    let locale = scene.locale;
    let times = span.times(scene.view.now_ms, locale);
    let plot = |values, height| Plot {
        times: times.clone(),
        step_ms: span.step_ms(),
        values,
        width: 1000.0,
        heights: (height, 0.0),
    };
    let summary = |word, (low, high), text: &dyn Fn(f64) -> String| {
        locale.fill(Word::FromTo, &[&locale.say(word), &text(low), &text(high)])
    };

    let Some(heat_w) = extremes(points.iter().filter_map(HEAT)) else {
        return html! { p.soft { (scene.say(Word::NoHistory)) } };
    };
    let most_w = (heat_w.1 / 10.0).ceil().max(1.0) * 10.0;
    let both = extremes(points.iter().flat_map(|point| [point.temperature_c, point.target_c]).flatten());

    html! {
        .chart {
            @if let (Some((low, high)), Some(measured)) = (both, extremes(points.iter().filter_map(TEMPERATURE))) {
                @let low = (low - 0.2).floor();
                @let step = ((high + 0.2 - low) / 4.0).ceil();
                @let plot = plot((low, low + 4.0 * step), 400.0);
                .scale aria-hidden="true" { @for tick in [4.0, 3.0, 2.0, 1.0, 0.0] { span { (locale.degrees(low + tick * step)) } } }
                svg.tall viewBox="0 0 1000 400" preserveAspectRatio="none" role="img"
                    aria-label=(summary(Word::Temperature, measured, &|c| locale.degrees(c))) {
                    path.grid d="M0 0h1000M0 100h1000M0 200h1000M0 300h1000M0 400h1000" {}
                    path.line.aim d=(plot.paths(points, TARGET, 400.0).0) {}
                    path.line d=(plot.paths(points, TEMPERATURE, 400.0).0) {}
                }
            }
            @let (line, area) = plot((0.0, most_w), 100.0).paths(points, HEAT, 100.0);
            .scale aria-hidden="true" { span { (locale.watts(most_w)) } span { "0" } }
            svg.low viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label=(summary(Word::Heat, heat_w, &|w| locale.watts(w))) {
                path.grid d="M0 0h1000M0 100h1000" {} path.area d=(area) {} path.line d=(line) {}
            }
            p.hours.months[span == ChartSpan::Year].middle[span != ChartSpan::Day] aria-hidden="true" {
                @for label in span.labels(&times, locale) { span { (label) } }
            }
        }
        ul.key {
            @if both.is_some() { li.k-line { (scene.say(Word::Temperature)) } li.k-aim { (scene.say(Word::Target)) } }
            li.k1 { (scene.say(Word::Heat)) }
        }
    }
}

/// Returns the share of the present heat that services and jobs use. The history can't tell their heat from that of an
/// idle machine.
fn useful_share(home: &HomeStatus) -> Option<f64> {
    let mut useful_w = 0.0_f64;
    let mut all_w = 0.0_f64;
    for line in home.radiators.iter().filter(|line| !is_unreachable(line)) {
        let Some(given) = line.heat.as_ref().map(|heat| heat.given) else { continue };
        let here = home.services.iter().filter(|service| service.active.as_ref() == Some(&line.name));
        let services_w: f64 = here.filter_map(|service| service.power_w).sum();
        // Elastic services are in both figures, so their sum could flatter.
        useful_w += services_w.max(given.useful_work).min(given.services + given.useful_work);
        all_w += given.total();
    }
    (home.quorum && all_w > 0.0).then_some(useful_w / all_w)
}

/// Draws the heat of all radiators since midnight, or nothing before the first reading.
pub(super) fn today(scene: &Scene<'_>) -> Html {
    let locale = scene.locale;
    let now_ms = scene.view.now_ms;
    let midnight_ms = locale.midnight_before(now_ms);

    // Sum up the energy by hour and by class of heat.
    let mut hours_wh = [[0.0; 4]; 24];
    // The first point after a gap may stand for only a few seconds of its step.
    let pairs = scene.extras.last_day.values().flat_map(|points| points.windows(2));
    let whole = pairs.filter(|pair| pair[1].at_ms - pair[0].at_ms <= STEP_MS).map(|pair| &pair[1]);
    for point in whole.filter(|point| (midnight_ms..now_ms).contains(&point.at_ms)) {
        let given = point.given_w;
        let hours = STEP_MS.min(now_ms - point.at_ms) as f64 / HOUR_MS as f64;
        let sums = hours_wh[locale.local(point.at_ms).hour() as usize].iter_mut();
        for (sum, w) in sums.zip([given.services, given.useful_work, given.plain_load, given.element]) {
            *sum += w * hours;
        }
    }

    let class_wh: [f64; 4] = std::array::from_fn(|class| hours_wh.iter().map(|hour| hour[class]).sum());
    let all_wh = class_wh.iter().sum::<f64>();
    let most_wh = hours_wh.iter().map(|hour| hour.iter().sum()).fold(0.0, f64::max);
    if all_wh <= 0.0 || !scene.home.heats {
        return html! {};
    }

    let bars = |class: usize| -> String {
        let top = |hour: &[f64; 4]| (640.0 * hour[..=class].iter().sum::<f64>() / most_wh).round();
        let shown = hours_wh.iter().enumerate().filter(|(_, hour)| hour[class] > 0.0);
        shown.map(|(at, hour)| format!("M{} 640v-{}h17V640z", 20 * at, top(hour))).collect()
    };
    let price = scene.home.radiators.iter().find_map(|line| line.heat.as_ref()?.price);
    let names = [Word::BaseLoad, Word::UsefulWork, Word::PlainLoad, Word::Element];

    html! {
        section #today .card.today {
            div {
                h2 { (scene.say(Word::HeatToday)) }
                .sums {
                    p {
                        b { (scene.estimate_mark()) @if all_wh < 1000.0 { (locale.number(all_wh, 0)) " Wh" } @else { (locale.number(all_wh / 1000.0, 1)) " kWh" } }
                        small { (scene.say(Word::Given)) }
                    }
                    @if let Some(price) = price { p { b { (locale.number(price, 2)) "\u{a0}€" } small { (scene.say(Word::PriceNow)) } } }
                    @if let Some(share) = useful_share(scene.home) {
                        p { b { "~" (locale.number(100.0 * share, 0)) "\u{202f}%" } small { (scene.say(Word::UsefulNow)) } }
                    }
                }
            }
            div {
                svg.bars viewBox="0 0 477 640" preserveAspectRatio="none" role="img"
                    aria-label=(locale.fill(Word::ByTheHour, &[&format!("{} Wh", locale.number(most_wh, 0))])) {
                    path.later d="M0 625h480" {}
                    @for class in [3, 2, 1, 0] { path.{ "k" (class) } d=(bars(class)) {} }
                }
                p.hours aria-hidden="true" { @for hour in ["00:00", "06:00", "12:00", "18:00"] { span { (hour) } } }
                ul.key { @for (class, name) in names.into_iter().enumerate() { @if class == 0 || class_wh[class] > 0.0 { li.{ "k" (class) } { (scene.say(name)) } } } }
            }
        }
    }
}

/// The time that a room's chart covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChartSpan {
    Day,
    Week,
    Year,
}

impl ChartSpan {
    pub(super) const ALL: [(Self, &str, Word); 3] = [
        (Self::Day, "span=day", Word::Day),
        (Self::Week, "span=week", Word::Week),
        (Self::Year, "span=year", Word::Year),
    ];

    pub(super) fn in_query(query: &str) -> Self {
        Self::ALL
            .into_iter()
            .find(|(_, pair, _)| query.split('&').any(|it| it == *pair))
            .map_or(Self::Day, |it| it.0)
    }

    /// Returns the time between two points, which gives a chart at most 300 of them.
    pub fn step_ms(self) -> u64 {
        match self {
            Self::Day => STEP_MS,
            Self::Week => HOUR_MS,
            Self::Year => 2 * DAY_MS,
        }
    }

    pub fn times(self, now_ms: UnixMs, locale: &Locale) -> Range<UnixMs> {
        let midnight_ms = locale.midnight_before(now_ms);
        let (end_ms, length_ms) = match self {
            Self::Day => (midnight_ms + ((now_ms - midnight_ms) / HOUR_MS + 1) * HOUR_MS, DAY_MS),
            Self::Week => (midnight_ms + DAY_MS, 7 * DAY_MS),
            Self::Year => {
                let days_left = locale.local(now_ms).days_in_month() - locale.local(now_ms).day() + 1;
                (midnight_ms + days_left as u64 * DAY_MS, 366 * DAY_MS)
            }
        };
        end_ms.saturating_sub(length_ms)..end_ms
    }

    /// Returns the labels for columns of equal width. An hour stands at its column's beginning, a day or a month for
    /// the whole column.
    pub(super) fn labels(self, times: &Range<UnixMs>, locale: &Locale) -> Vec<String> {
        let columns = [6, 7, 12][self as usize];
        let width_ms = (times.end - times.start) / columns;
        let label = |begins_ms: UnixMs| match self {
            Self::Day => locale.clock(begins_ms),
            Self::Week => locale.weekday_at(begins_ms + width_ms / 2).to_owned(),
            Self::Year => locale.month_at(begins_ms + width_ms / 2).to_owned(),
        };
        (0..columns).map(|column| label(times.start + column * width_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_readings_is_a_gap() {
        let point = |step: u64, temperature_c| HistoryPoint {
            at_ms: step * STEP_MS,
            temperature_c,
            ..HistoryPoint::default()
        };
        let points = [
            point(0, Some(0.0)),
            point(1, Some(1.0)),
            point(2, None),
            point(3, Some(1.0)),
            point(7, Some(0.0)),
        ];

        let plot = Plot {
            times: 0..10 * STEP_MS,
            step_ms: STEP_MS,
            values: (0.0, 1.0),
            width: 100.0,
            heights: (10.0, 0.0),
        };
        assert_eq!(plot.paths(&points, TEMPERATURE, 10.0).0, "M5 10 15 0h0M35 0h0M75 10h0");
    }
}
