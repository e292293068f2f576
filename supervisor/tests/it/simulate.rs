//! `thermidor simulate` as a person runs it, on a machine that belongs to no home.

use std::fs;
use std::path::Path;
use std::process::Command;

const HOME: &str = "
home: maison
radiators:
  salon: { heats: room, power: 500, sensor: { file: /run/salon }, comfort: { target: 19 } }
filler: [ load ]
energy: { price: { usual: 0.25, \"22:00-06:00\": 0.15 } }
services:
  notes: { image: example/notes:1, environment: { TOKEN: \"secret:token\" } }
";
const WEATHER: &str = include_str!("../../../examples/weather/mannheim.csv");

/// Simulates [`HOME`], and returns its stdout, or its stderr if it fails.
fn simulate(folder: &Path, weather: &[u8], options: &[&str]) -> Result<String, String> {
    simulate_home(folder, HOME, weather, options)
}

fn simulate_home(folder: &Path, home: &str, weather: &[u8], options: &[&str]) -> Result<String, String> {
    fs::write(folder.join("home.yaml"), home).unwrap();
    fs::write(folder.join("weather.csv"), weather).unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_thermidor"));
    command.args(["simulate", "home.yaml", "--weather", "weather.csv"]).args(options);
    let output = command.current_dir(folder).env("THERMIDOR_DATA", folder.join("none")).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn a_month_is_a_table_and_the_plots_are_of_the_year() {
    let folder = tempfile::tempdir().unwrap();
    let options = ["--month", "jan", "--plots", "plots/new"];
    let table = simulate(folder.path(), WEATHER.as_bytes(), &options).unwrap();
    for expected in ["January of maison", "plain load", "Without following price", "salon 744 h"] {
        assert!(table.contains(expected), "{table}");
    }

    let has_date =
        |plot: &str| ["Jan", "Feb", "Jul", "Dec"].iter().any(|month| plot.contains(&format!(" {month}\n")));
    for name in ["winter-week.svg", "summer-week.svg", "year.svg"] {
        let plot = fs::read_to_string(folder.path().join("plots/new").join(name)).unwrap();
        assert!(
            plot.contains("salon, °C") && has_date(&plot) && plot.trim_end().ends_with("</svg>"),
            "{name}"
        );
    }
}

#[test]
fn a_spreadsheets_file_gives_the_same_json() {
    let folder = tempfile::tempdir().unwrap();
    let json = |weather: &[u8]| simulate(folder.path(), weather, &["--month", "2", "-o", "json"]).unwrap();
    let saved = format!("\u{feff}{}", WEATHER.replace(',', ";").replace('.', ",").replace('\n', "\r\n"));
    let printed = json(&saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    assert_eq!(printed, json(WEATHER.as_bytes()));

    let value: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(value["days"], 28);
    assert!(value["as_declared"]["kwh"]["plain_load"].as_f64().unwrap() > 50.0, "{printed}");
}

#[test]
fn a_wrong_line_of_weather_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let error = simulate(folder.path(), b"hour,dry_bulb_C,ghi_Wm2\n0,warm,0\n", &[]).unwrap_err();
    assert!(error.contains("can't read weather.csv: line 2: the temperature"), "{error}");

    let error = simulate(folder.path(), b"time,temperature\n,\xb0C\n", &[]).unwrap_err();
    assert!(error.contains("weather.csv: line 2 is not UTF-8 text: save the file as UTF-8"), "{error}");
}

fn one_room(keys: &str) -> String {
    let usual = "heats: room, sensor: { file: /run/salon }, comfort: { target: 20 }";
    format!("home: maison\nfiller: [ load ]\nradiators:\n  salon: {{ {usual}, {keys} }}\n")
}

fn salon(keys: &str) -> serde_json::Value {
    let folder = tempfile::tempdir().unwrap();
    let json = simulate_home(folder.path(), &one_room(keys), WEATHER.as_bytes(), &["-o", "json"]).unwrap();
    serde_json::from_str::<serde_json::Value>(&json).unwrap()["as_declared"]["radiators"]["salon"].clone()
}

#[test]
fn a_mini_pc_is_told_that_it_does_not_heat_a_room() {
    let folder = tempfile::tempdir().unwrap();
    let text =
        simulate_home(folder.path(), &one_room("power: 35, idle: 8"), WEATHER.as_bytes(), &[]).unwrap();
    assert!(text.contains("Assumed for salon: a room of 14 m²"), "{text}");

    let verdict = text.lines().last().unwrap();
    assert!(
        verdict.starts_with("salon needs ") && verdict.contains("and has 35; its computer gives"),
        "{text}"
    );
    assert!(include_str!("../../../docs/guides/energy.md").contains(verdict), "{verdict}");
}

#[test]
fn a_room_that_is_known_by_last_year_s_kwh_takes_them_again() {
    for room in ["kwh: 2000", "kwh: 2000, area: 35"] {
        let kwh = salon(&format!("power: 3000, room: {{ {room} }}"))["kwh"]["plain_load"].as_f64().unwrap();
        assert!((1940.0..2060.0).contains(&kwh), "{room}: {kwh}");
    }
}

#[test]
fn the_manual_s_shares_of_machines_are_those_of_the_simulation() {
    let cells = |line: &'static str| line.split('|').map(str::trim).collect::<Vec<_>>();
    let rows = include_str!("../../../docs/start/machines.md").lines().map(cells);
    let rows: Vec<_> = rows.filter(|cells| cells.len() == 6 && cells[3].ends_with('%')).collect();
    assert!(rows.len() >= 5);

    for cells in rows {
        let power = cells[2].trim_end_matches(" W");
        let shares = ["area: 14, built: 2005", "area: 25, built: 1975"].map(|room| {
            let share = salon(&format!("power: {power}, room: {{ {room} }}"))["need"]["computer_share"]
                .as_f64()
                .unwrap();
            format!("{:.0} %", 100.0 * share)
        });
        assert_eq!(shares, cells[3..5], "{cells:?}");
    }
}
