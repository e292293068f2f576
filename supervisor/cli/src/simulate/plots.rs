//! SVG plots of a simulated year: the home's power by class, and below it each temperature.

use plotters::coord::Shift;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use std::error::Error;
use std::ops::Range;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::heat::ByClass;
use thermidor_planner::simulate::HomeTotals;

const WEEK_HOURS: usize = 7 * 24;
const WIDTH: u32 = 1000;
const PANEL_HEIGHT: u32 = 190;
const FONT: &str = "sans-serif";

/// A class, its colour, and its power together with the classes that lie below it.
type Layer = (&'static str, RGBColor, fn(&ByClass) -> f64);

/// The highest first, because each is painted over the one before.
const LAYERS: [Layer; 4] = [
    ("element", RGBColor(213, 94, 0), ByClass::total),
    ("plain load", RGBColor(240, 200, 80), |w| w.services + w.useful_work + w.plain_load),
    ("useful work", RGBColor(0, 158, 115), |w| w.services + w.useful_work),
    ("services", RGBColor(0, 114, 178), |w| w.services),
];

type PlotArea<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type PlotChart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;
type Plotted<T> = Result<T, Box<dyn Error>>;

/// The hours of a plot, and how many make a point.
struct PlotSpan {
    hours: Range<usize>,
    hours_per_point: usize,
}

impl PlotSpan {
    /// The means of a value, by the day of the year; the first day is 1.
    fn points(&self, value: impl Fn(usize) -> f64) -> Vec<(f64, f64)> {
        let n = self.hours_per_point;
        let point = |from: usize| (day(from + n), (from..from + n).map(&value).sum::<f64>() / n as f64);
        self.hours.clone().step_by(n).map(point).collect()
    }
}

fn day(hour: usize) -> f64 {
    1.0 + hour as f64 / 24.0
}

/// Writes the plots of the coldest week, the warmest week and the year.
pub fn write(folder: &Path, year: &HomeTotals) -> Result<(), CommandError> {
    let hours = year.outdoor_c.len();
    let warmth = |from: &usize| year.outdoor_c[*from..from + WEEK_HOURS].iter().sum::<f64>();
    let mut weeks: Vec<usize> = (0..=hours - WEEK_HOURS).step_by(24).collect();
    weeks.sort_by(|a, b| warmth(a).total_cmp(&warmth(b)));
    let week = |from: usize| PlotSpan { hours: from..from + WEEK_HOURS, hours_per_point: 1 };
    for (name, title, span) in [
        ("winter-week.svg", "The coldest week", week(weeks[0])),
        ("summer-week.svg", "The warmest week", week(weeks[weeks.len() - 1])),
        ("year.svg", "The year in daily means", PlotSpan { hours: 0..hours, hours_per_point: 24 }),
    ] {
        let path = folder.join(name);
        let write = || -> Plotted<()> {
            std::fs::create_dir_all(folder)?;
            Ok(std::fs::write(&path, svg(year, title, &span)?)?)
        };
        write().map_err(|e| CommandError::new(format!("can't write {}: {e}", path.display())))?;
        eprintln!("Wrote {}", path.display());
    }
    Ok(())
}

fn svg(year: &HomeTotals, title: &str, span: &PlotSpan) -> Plotted<String> {
    let mut text = String::new();
    {
        let count = year.radiators.len() + 2;
        let root =
            SVGBackend::with_string(&mut text, (WIDTH, PANEL_HEIGHT * count as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        let panels = root.split_evenly((count, 1));
        power(&panels[0], &format!("{title}, by day of the year: heat, W"), year, span)?;
        temperature(&panels[1], "outdoors, °C", span, span.points(|hour| year.outdoor_c[hour]), Vec::new())?;
        for (panel, (name, radiator)) in panels[2..].iter().zip(&year.radiators) {
            let mut target = span.points(|hour| radiator.hours[hour].target_c.unwrap_or(f64::NAN));
            target.retain(|(_, celsius)| celsius.is_finite());
            let actual = span.points(|hour| radiator.hours[hour].temperature_c);
            temperature(panel, &format!("{name}, °C; grey: its target"), span, actual, target)?;
        }
        root.present()?;
    }
    Ok(text)
}

fn chart<'a, 'b: 'a>(
    area: &'a PlotArea<'b>,
    title: &str,
    span: &PlotSpan,
    values: Range<f64>,
) -> Plotted<PlotChart<'a, 'b>> {
    let mut chart = ChartBuilder::on(area)
        .caption(title, (FONT, 16))
        .margin(8)
        .x_label_area_size(22)
        .y_label_area_size(50)
        .build_cartesian_2d(day(span.hours.start)..day(span.hours.end), values)?;
    let whole = |value: &f64| format!("{value:.0}");
    chart.configure_mesh().max_light_lines(0).y_labels(5).x_label_formatter(&whole).draw()?;
    Ok(chart)
}

fn power(area: &PlotArea<'_>, title: &str, year: &HomeTotals, span: &PlotSpan) -> Plotted<()> {
    let layers = LAYERS.map(|(name, colour, watts)| {
        let sum = |hour: usize| year.radiators.values().map(|r| watts(&r.hours[hour].given_w)).sum::<f64>();
        (name, colour, span.points(sum))
    });
    let most = layers[0].2.iter().map(|(_, watts)| *watts).fold(10.0, f64::max);
    let mut chart = chart(area, title, span, 0.0..most * 1.05)?;
    for (name, colour, points) in layers {
        chart
            .draw_series(AreaSeries::new(points, 0.0, colour.filled()))?
            .label(name)
            .legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 10, y + 5)], colour.filled()));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperMiddle)
        .background_style(WHITE.mix(0.8))
        .draw()?;
    Ok(())
}

fn temperature(
    area: &PlotArea<'_>,
    title: &str,
    span: &PlotSpan,
    actual: Vec<(f64, f64)>,
    target: Vec<(f64, f64)>,
) -> Plotted<()> {
    let all = || actual.iter().chain(&target).map(|(_, celsius)| *celsius);
    let values = all().fold(f64::MAX, f64::min) - 1.0..all().fold(f64::MIN, f64::max) + 1.0;
    let mut chart = chart(area, title, span, values)?;
    chart.draw_series(LineSeries::new(target, RGBColor(150, 150, 150)))?;
    chart.draw_series(LineSeries::new(actual, BLACK))?;
    Ok(())
}
