//! SVG plots of a simulated year: the home's power by class, and below it each temperature.

use plotters::coord::Shift;
use plotters::coord::combinators::WithKeyPoints;
use plotters::coord::types::{RangedCoordf64, RangedCoordusize};
use plotters::prelude::*;
use std::error::Error;
use std::ops::Range;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::heat::ByClass;
use thermidor_planner::simulate::{HomeTotals, date_text, first_hour_of};

const WEEK_HOURS: usize = 7 * 24;

const WIDTH: u32 = 1000;
const PANEL_HEIGHT: u32 = 190;
const HEAD_HEIGHT: u32 = 44;
const FONT: &str = "sans-serif";

/// A class, its colour, and its power together with the classes that lie below it.
type Layer = (&'static str, RGBColor, fn(&ByClass) -> f64);

/// The highest layer comes first, because each is painted over the one before.
const LAYERS: [Layer; 4] = [
    ("element", RGBColor(213, 94, 0), ByClass::total),
    ("plain load", RGBColor(240, 200, 80), |w| w.services + w.useful_work + w.plain_load),
    ("useful work", RGBColor(0, 158, 115), |w| w.services + w.useful_work),
    ("services", RGBColor(0, 114, 178), |w| w.services),
];

type PlotArea<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type PlotChart<'a, 'b> =
    ChartContext<'a, SVGBackend<'b>, Cartesian2d<WithKeyPoints<RangedCoordusize>, RangedCoordf64>>;
type PlotResult<T> = Result<T, Box<dyn Error>>;

/// The hours of a plot, and how many make a point.
struct PlotSpan {
    hours: Range<usize>,
    hours_per_point: usize,
}

impl PlotSpan {
    /// Returns each point's hour of the year, and what `join` makes of the values of its hours.
    fn joined(&self, value: impl Fn(usize) -> f64, join: impl Fn(&[f64]) -> f64) -> Vec<(usize, f64)> {
        let n = self.hours_per_point;
        let point =
            |from: usize| (from + n.div_ceil(2), join(&(from..from + n).map(&value).collect::<Vec<_>>()));
        self.hours.clone().step_by(n).map(point).filter(|(_, value)| value.is_finite()).collect()
    }

    fn points(&self, value: impl Fn(usize) -> f64) -> Vec<(usize, f64)> {
        self.joined(value, |values| values.iter().sum::<f64>() / values.len() as f64)
    }

    /// The hours that have a date on the axis: each midnight of a week, and each first of a month.
    fn ticks(&self) -> Vec<usize> {
        match self.hours_per_point {
            1 => self.hours.clone().step_by(24).collect(),
            _ => (1..=12).map(first_hour_of).collect(),
        }
    }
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
        ("year.svg", "The year, in daily means", PlotSpan { hours: 0..hours, hours_per_point: 24 }),
    ] {
        let path = folder.join(name);
        let write = || -> PlotResult<()> {
            std::fs::create_dir_all(folder)?;
            Ok(std::fs::write(&path, svg(year, title, &span)?)?)
        };
        write().map_err(|e| CommandError::new(format!("can't write {}: {e}", path.display())))?;
        eprintln!("Wrote {}", path.display());
    }
    Ok(())
}

fn svg(year: &HomeTotals, title: &str, span: &PlotSpan) -> PlotResult<String> {
    let mut text = String::new();
    {
        let count = year.radiators.len() + 2;
        let size = (WIDTH, HEAD_HEIGHT + PANEL_HEIGHT * count as u32);
        let root = SVGBackend::with_string(&mut text, size).into_drawing_area();
        root.fill(&WHITE)?;
        let (head, body) = root.split_vertically(HEAD_HEIGHT);
        draw_title_and_legend(&head, title)?;

        let panels = body.split_evenly((count, 1));
        draw_power(&panels[0], year, span)?;
        draw_temperature(&panels[1], "outdoors, °C", span, span.points(|hour| year.outdoor_c[hour]), &[])?;

        for (panel, (name, radiator)) in panels[2..].iter().zip(&year.radiators) {
            let target = |hour: usize| radiator.hours[hour].target_c.unwrap_or(f64::NAN);
            let targets = [f64::min, f64::max]
                .map(|of| span.joined(target, |day| day.iter().copied().fold(f64::NAN, of)));
            let grey =
                if targets[0] == targets[1] { "its target" } else { "each day's lowest and highest target" };
            let actual = span.points(|hour| radiator.hours[hour].temperature_c);
            draw_temperature(panel, &format!("{name}, °C; grey: {grey}"), span, actual, &targets)?;
        }
        root.present()?;
    }
    Ok(text)
}

/// Draws the title and the legend above the panels, where they cover nothing.
fn draw_title_and_legend(area: &PlotArea<'_>, title: &str) -> PlotResult<()> {
    area.draw(&Text::new(title, (58, 12), (FONT, 22)))?;
    for ((name, colour, _), x) in LAYERS.into_iter().rev().zip((500..).step_by(120)) {
        area.draw(&Rectangle::new([(x, 16), (x + 12, 28)], colour.filled()))?;
        area.draw(&Text::new(name, (x + 18, 16), (FONT, 16)))?;
    }
    Ok(())
}

fn chart<'a, 'b: 'a>(
    area: &'a PlotArea<'b>,
    title: &str,
    span: &PlotSpan,
    values: Range<f64>,
) -> PlotResult<PlotChart<'a, 'b>> {
    let mut chart = ChartBuilder::on(area)
        .caption(title, (FONT, 16))
        .margin(8)
        .x_label_area_size(22)
        .y_label_area_size(50)
        .build_cartesian_2d(span.hours.clone().with_key_points(span.ticks()), values)?;

    chart
        .configure_mesh()
        .max_light_lines(0)
        .label_style((FONT, 14))
        .y_labels(5)
        .y_label_formatter(&|value| format!("{}", (value * 10.0).round() / 10.0))
        .x_label_formatter(&|hour| date_text(*hour))
        .draw()?;
    Ok(chart)
}

fn draw_power(area: &PlotArea<'_>, year: &HomeTotals, span: &PlotSpan) -> PlotResult<()> {
    let layers = LAYERS.map(|(_, colour, watts)| {
        let sum = |hour: usize| year.radiators.values().map(|r| watts(&r.hours[hour].given_w)).sum::<f64>();
        (colour, span.points(sum))
    });
    let most = layers[0].1.iter().map(|(_, watts)| *watts).fold(10.0, f64::max);
    let mut chart = chart(area, "heat of all radiators, W", span, 0.0..most * 1.05)?;
    for (colour, points) in layers {
        chart.draw_series(AreaSeries::new(points, 0.0, colour.filled()))?;
    }
    Ok(())
}

fn draw_temperature(
    area: &PlotArea<'_>,
    title: &str,
    span: &PlotSpan,
    actual: Vec<(usize, f64)>,
    targets: &[Vec<(usize, f64)>],
) -> PlotResult<()> {
    let all = || actual.iter().chain(targets.iter().flatten()).map(|(_, celsius)| *celsius);
    let lowest = all().fold(f64::MAX, f64::min);
    let highest = all().fold(f64::MIN, f64::max);
    let values = lowest - 1.0..highest + 1.0;
    let mut chart = chart(area, title, span, values)?;
    for target in targets {
        chart
            .draw_series(LineSeries::new(target.iter().copied(), RGBColor(150, 150, 150).stroke_width(2)))?;
    }
    chart.draw_series(LineSeries::new(actual, BLACK))?;
    Ok(())
}
