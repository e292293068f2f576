//! Which columns have the temperature and the sun.

use super::sheet::Sheet;
use crate::simulate::error::TableError;
use thermidor_model::spec::units::TEMPERATURE_UNITS;

/// Ours, PVGIS's and NASA's, Open-Meteo's, the DWD's, MeteoSwiss's, and plain ones. The best comes first.
const TEMPERATURES: &str =
    "drybulbc t2m temperature2m tttu tt10 tre200h0 airtemperature temperature temp t ta tavg tmk";
const OTHER_TEMPERATURES: &str = "dew wet apparent feel soil ground surface sea min max flag qual indoor inside intemp tempin innen intrieur interieur room taup";
/// The ends of columns that say something about another one, as in TMY3.
const REMARKS: [&str; 5] = ["source", "uncert", "uncertainty", "status", "unit"];
const OUTDOORS: &str = "out auen aussen ext garden garten";
const SUNS: &str = "ghiwm2 ghi gh shortwaveradiation allskysfcswdwn solarradiation gre000h0 swgdn sun";

/// Lower case letters and digits, without a unit in brackets. PVGIS's `G(h)` has none.
pub(super) fn plain_name(name: &str) -> String {
    let name = name.split(['(', '[']).next().filter(|_| !name.contains("(h)")).unwrap_or(name);
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

pub(super) struct WeatherColumns {
    pub temperature: usize,
    /// A factor, and an offset that is added after it.
    pub to_celsius: (f64, f64),
    /// Their sum is the sun; empty: the table has none.
    pub sun: Vec<usize>,
}

impl WeatherColumns {
    pub fn of(sheet: &Sheet<'_>) -> Result<Self, TableError> {
        let header = &sheet.header;
        let names: Vec<String> = header.fields.iter().map(|name| plain_name(name)).collect();
        let named =
            |words: &str| words.split(' ').find_map(|word| names.iter().position(|name| name == word));
        let has = |name: &str, words: &str| words.split(' ').any(|word| name.contains(word));
        let like = |words: &str, not: &str| names.iter().position(|name| has(name, words) && !has(name, not));
        let only_number = || {
            let (times, first) = (sheet.time?.used(), sheet.rows.first()?);
            let mut numbers = (0..names.len()).filter(|at| {
                !times.contains(at) && first.field(*at).replace(',', ".").parse::<f64>().is_ok()
            });
            numbers
                .next()
                .filter(|at| numbers.next().is_none() && !has(&names[*at], "dew humid rain wind rad sun"))
        };
        let mut likely: Vec<usize> = (0..names.len())
            .filter(|at| has(&names[*at], "temp drybulb") && !has(&names[*at], OTHER_TEMPERATURES))
            .filter(|at| !REMARKS.iter().any(|word| names[*at].ends_with(word)))
            .collect();
        let is_outdoors = |at: &usize| has(&names[*at], OUTDOORS) && !has(&names[*at], "extra south");
        let outdoors: Vec<usize> = likely.iter().copied().filter(is_outdoors).collect();
        match (outdoors.len(), named(TEMPERATURES)) {
            (0, None) => {}
            (1, _) | (_, None) => likely = outdoors,
            (_, Some(plain)) => likely = vec![plain],
        }
        if likely.len() > 1 {
            let titles: Vec<&str> = likely.iter().map(|at| header.field(*at)).collect();
            return Err(TableError::Temperatures { line: header.line, columns: titles.join(", ") });
        }
        let temperature = likely.first().copied().or_else(only_number);
        let temperature = temperature.ok_or_else(|| TableError::NoTemperature {
            line: header.line,
            columns: header.fields.join(", "),
        })?;
        // A history may have several sensors, and a download several stations.
        if let Some((column, first)) =
            named("entityid stationsid station stn numposte stationabbr locationid").zip(sheet.rows.first())
            && let Some(row) = sheet.rows.iter().find(|row| row.field(column) != first.field(column))
        {
            return Err(TableError::Mixed {
                line: row.line,
                first: first.field(column).into(),
                other: row.field(column).into(),
            });
        }
        let title = header.field(temperature).replace('℉', " F").to_lowercase();
        let unit = title.rsplit(|c: char| !c.is_ascii_alphabetic()).find(|word| !word.is_empty());
        let unit = match unit.map(|word| word.trim_start_matches("deg")) {
            Some("f" | "fahrenheit" | "tempf") => "F",
            Some("k" | "kelvin") => "K",
            _ => "C",
        };
        let to_celsius = match TEMPERATURE_UNITS.iter().find(|(name, ..)| *name == unit) {
            // The KNMI counts tenths.
            _ if named("stn").and(named("yyyymmdd")).is_some() => (0.1, 0.0),
            found => found.map_or((1.0, 0.0), |(_, factor, offset)| (*factor, *offset)),
        };
        let global =
            named(SUNS).or_else(|| like("global ghi solarrad irradiance", "sum energy flag clear tilt"));
        let is_in_watts = |at: &usize| sheet.has_hours && !header.field(*at).contains("J/");
        // The DWD's reference years have direct and diffuse sun.
        let parts = || Some(vec![named("b")?, named("d")?]);
        let sun = global.filter(is_in_watts).map(|at| vec![at]).or_else(parts).unwrap_or_default();
        Ok(Self { temperature, to_celsius, sun })
    }

    pub fn text(&self, sheet: &Sheet<'_>) -> String {
        let titles = |columns: &[usize], between: &str| {
            let title =
                |at: &usize| format!("`{:.40}`", sheet.header.field(*at).replace(char::is_control, " "));
            columns.iter().map(title).collect::<Vec<_>>().join(between)
        };
        let time = sheet.time.map_or("hours from 1 January".to_owned(), |time| {
            format!("time from {}", titles(&time.used(), " "))
        });
        let sun = match self.sun.is_empty() {
            true => "no sun, so rooms need more heat than they will".to_owned(),
            false => format!("sun from {}", titles(&self.sun, " + ")),
        };
        format!("{time}, temperature from {}, {sun}", titles(&[self.temperature], ""))
    }
}
