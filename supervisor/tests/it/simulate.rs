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

/// What it prints; to stderr if it fails.
fn simulate(folder: &Path, weather: &[u8], options: &[&str]) -> Result<String, String> {
    fs::write(folder.join("home.yaml"), HOME).unwrap();
    fs::write(folder.join("weather.csv"), weather).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_thermidor"));
    command.args(["simulate", "home.yaml", "--weather", "weather.csv"]).args(options);
    let done = command.current_dir(folder).env("THERMIDOR_DATA", folder.join("none")).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if done.status.success() { Ok(text(done.stdout)) } else { Err(text(done.stderr)) }
}

#[test]
fn a_month_is_a_table_and_the_plots_are_of_the_year() {
    let folder = tempfile::tempdir().unwrap();
    let options = ["--month", "jan", "--plots", "plots/new"];
    let table = simulate(folder.path(), WEATHER.as_bytes(), &options).unwrap();
    for words in ["January of maison", "plain load", "Without following price", "salon 744 h"] {
        assert!(table.contains(words), "{table}");
    }
    for name in ["winter-week.svg", "summer-week.svg", "year.svg"] {
        let plot = fs::read_to_string(folder.path().join("plots/new").join(name)).unwrap();
        assert!(plot.contains("salon, °C") && plot.trim_end().ends_with("</svg>"), "{name}");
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
}
