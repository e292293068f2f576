//! One year in the layouts that publishers have.

use super::*;

/// An hour of the year, with a temperature that identifies its day and a sun that identifies its hour.
struct Hour {
    month: usize,
    day: usize,
    hour: usize,
    celsius: f64,
    sun: usize,
}

fn hour(at: usize) -> Hour {
    let month = (1..=12).find(|month| at < first_hour_of(month + 1)).unwrap();
    let day = (at - first_hour_of(month)) / 24 + 1;
    let hour = at % 24;
    Hour {
        month,
        day,
        hour,
        celsius: (at / 24 % 30) as f64 + 0.5,
        sun: 600_usize.saturating_sub(100 * hour.abs_diff(12)),
    }
}

fn lines(hours: impl Iterator<Item = usize>, line: impl Fn(Hour) -> String) -> String {
    hours.map(|at| line(hour(at % YEAR_HOURS)) + "\n").collect()
}

fn year(line: impl Fn(Hour) -> String) -> String {
    lines(0..YEAR_HOURS, line)
}

fn iso(h: Hour) -> String {
    format!("2025-{:02}-{:02}T{:02}:00,{},{}", h.month, h.day, h.hour, h.celsius, h.sun)
}

#[track_caller]
fn assert_is_the_year(text: &str) -> Vec<String> {
    let read = WeatherYear::parse(text).unwrap_or_else(|error| panic!("{error}\n{text:.300}"));
    for (at, (celsius, sun)) in read.hours().iter().enumerate() {
        assert!(
            (celsius - hour(at).celsius).abs() < 1e-6 && *sun == hour(at).sun as f64,
            "hour {at}: {celsius}, {sun}\n{text:.300}"
        );
    }
    read.notes
}

#[test]
fn the_same_year_is_read_from_every_layout() {
    let comma = |h: &Hour| h.celsius.to_string().replace('.', ",");
    let column = |of: fn(Hour) -> String| year(of).trim_end().replace('\n', ",");

    for text in [
        // Ours, as spreadsheets save it
        format!(
            "\u{feff}sep=;\r\ndry_bulb_C;ghi_Wm2\r\n{};;\r\n",
            year(|h| format!("{};{}\r", comma(&h), h.sun))
        ),
        format!(
            "# mine\rghi_Wm2\tdry_bulb_C\r{}",
            year(|h| format!("{}\t{}", h.sun, h.celsius)).replace('\n', "\r")
        ),
        format!("\"dry_bulb_C\",\"ghi_Wm2\"\n{}", year(|h| format!("\"{}\",\"{}\"", comma(&h), h.sun))),
        format!("temperature (°C);ghi (W/m²)\n{}", year(|h| format!("{};{}", comma(&h), h.sun))),
        // EPW
        "LOCATION,Here\n".repeat(8)
            + &year(|h| {
                format!(
                    "{},{},{},{},60,?,{},0,0,0,0,0,0,{},0",
                    2020 - h.month,
                    h.month,
                    h.day,
                    h.hour + 1,
                    h.celsius,
                    h.sun
                )
            }),
        // PVGIS
        format!(
            "Latitude (decimal degrees): 45.000\nmonth,year\n1,2018\n2,2007\ntime(UTC),T2m,RH,G(h),Gb(n)\n{}\nT2m: 2-m air temperature\n",
            year(|h| format!(
                "{}{:02}{:02}:{:02}10,{},90,{},1",
                2020 - h.month,
                h.month,
                h.day,
                h.hour,
                h.celsius,
                h.sun
            ))
        ),
        // Open-Meteo
        format!(
            "latitude,longitude\n49.5,8.5\n\ntime,temperature_2m (°C),shortwave_radiation (W/m²)\n{}\ntime,rain\n2025-01-01,3\n",
            year(iso)
        ),
        format!(
            r#"{{"hourly_units":{{"temperature_2m":"°F"}},"hourly":{{"time":[{}],"temperature_2m":[{}],"shortwave_radiation":[{}]}}}}"#,
            column(
                |h| (1_735_689_600 + 3600 * (first_hour_of(h.month) + 24 * (h.day - 1) + h.hour)).to_string()
            ),
            column(|h| (h.celsius * 1.8 + 32.0).to_string()),
            column(|h| h.sun.to_string()),
        ),
        // DWD's reference year
        format!(
            "Station: Mannheim\nMM Monat\nt  Lufttemperatur [°C]\n\n     RW MM DD HH     t    p    B    D\n***\n{}",
            year(|h| format!(
                "3731500 {:2} {:2} {:2} {:5}  999 {:4} {:4}",
                h.month,
                h.day,
                h.hour + 1,
                h.celsius,
                h.sun / 4,
                3 * h.sun / 4
            ))
        ),
        // TMY3
        format!(
            "700000,\"A TOWN\",NC,-5.0,36.1,-79.9,273\n\
             Date (MM/DD/YYYY),Time (HH:MM),GHI (W/m^2),GHI source,Dry-bulb (C),Dry-bulb source,Dry-bulb uncert (code)\n{}",
            year(|h| format!(
                "{:02}/{:02}/1989,{:02}:00,{},1,{},A,7",
                h.month,
                h.day,
                h.hour + 1,
                h.sun,
                h.celsius
            ))
        ),
        // PVGIS as JSON
        format!(
            r#"{{"outputs":{{"months_selected":[],"tmy_hourly":[{}]}}}}"#,
            column(|h| format!(
                r#"{{"time(UTC)":"2018{:02}{:02}:{:02}00","T2m":{},"G(h)":{},"Gd(h)":1}}"#,
                h.month, h.day, h.hour, h.celsius, h.sun
            ))
        ),
        // A plain table: below a title, with a row of units, with quotes, and with offsets
        format!("My garden,,\n\nTime,Temperature,GHI\n{}", year(iso).replace('T', " ")),
        format!(
            "time,temperature,ghi\n,°F,W/m²\n{}",
            year(|h| iso(Hour { celsius: h.celsius * 1.8 + 32.0, ..h }))
        ),
        format!("time,temperature,ghi,note\n{}", year(|h| iso(h) + ",\"a \"\"wet\"\",\nday\"")),
        format!("time,temperature [C],ghi\n{}", year(iso).replace(":00,", ":00:00+01:00,")),
    ] {
        assert_eq!(assert_is_the_year(&text).len(), 1);
        assert_is_the_year(&format!("\u{feff}{}", text.replace('\n', "\r\n")));
    }
}

#[test]
fn dates_count_so_a_year_may_begin_in_july_or_run_backwards_and_the_latest_of_two_is_taken() {
    let older = year(|h| iso(Hour { celsius: -9.0, ..h }).replacen("2025", "2024", 1));
    for rows in [
        lines(4344..4344 + YEAR_HOURS, iso),
        lines((0..YEAR_HOURS).rev(), iso),
        older + "2024-02-29T00:00,1,1\n" + &year(iso),
    ] {
        let notes = assert_is_the_year(&format!("time,dry_bulb_C,ghi_Wm2\n{rows}"));
        assert_eq!(notes, ["time from `time`, temperature from `dry_bulb_C`, sun from `ghi_Wm2`"]);
    }
}

#[test]
fn a_year_without_dates_loses_its_29_february() {
    let leap = WeatherYear::parse(&format!(
        "hour,dry_bulb_C\n{}",
        (0..8784).map(|at| format!("{at},{}\n", at / 24 % 30)).collect::<String>()
    ));
    assert_eq!([58, 59].map(|day| leap.as_ref().unwrap().at(day * 24, 0.0).0), [28.0, 0.0]);
}

#[test]
fn short_gaps_are_filled_and_reported_and_a_long_one_is_named() {
    let with_gap = |gap: std::ops::Range<usize>| {
        format!("time,temperature,ghi\n{}", lines((0..YEAR_HOURS).filter(|at| !gap.contains(at)), iso))
    };
    let marked = with_gap(30..40)
        .replace("01-05T03:00,4.5", "01-05T03:00,-999")
        .replace("01-06T03:00,5.5", "01-06T03:00,");
    assert_eq!(
        assert_is_the_year(&marked)[1],
        "12 of its hours had no temperature and were filled in, at most 10 in a row"
    );

    let long = WeatherYear::parse(&with_gap(744..1000)).unwrap_err().to_string();
    assert!(long.starts_with("it has no temperature from 1 Feb to 11 Feb"), "{long}");
}

#[test]
fn a_station_without_sun_runs_and_says_so_and_utc_far_from_greenwich_becomes_local() {
    let rows =
        year(|h| format!("  44;2025{:02}{:02}{:02};  3;{:6};100;eor", h.month, h.day, h.hour, h.celsius));
    let station =
        WeatherYear::parse(&format!("STATIONS_ID;MESS_DATUM;QN_9;TT_TU;RF_TU;eor\n{rows}")).unwrap();
    assert!(
        station.at(24, 0.0) == (1.5, 0.0) && station.notes[0].contains("`TT_TU`, no sun"),
        "{:?}",
        station.notes
    );

    let utc = (0..YEAR_HOURS).map(|at| {
        iso(Hour { celsius: hour(at).celsius, sun: hour(at).sun, ..hour((at + 6) % YEAR_HOURS) }) + "\n"
    });
    assert!(
        assert_is_the_year(&format!("time,temperature,ghi\n{}", utc.collect::<String>()))[1]
            .contains("moved by -6 h")
    );
}

#[test]
fn an_error_names_the_line_and_what_to_do() {
    let error = |text: &str| WeatherYear::parse(text).unwrap_err().to_string();
    let ours = |rows: &str| error(&format!("hour,dry_bulb_C,ghi_Wm2\n\n{rows}"));

    assert_eq!(ours("0,280,0"), "line 3: the temperature must be a number from -70 to 60, not `280`");
    assert!(ours("0,68,0").ends_with("if the file is in °F, add `(°F)` to the name of its column"));
    assert_eq!(ours("0,1,0\n2,1,0"), "line 4: hour 2 follows hour 0: give each once, in order");
    assert!(ours("0,6,5,0").starts_with("line 3: it has 4 columns and the header 3"));
    assert!(ours("0,1,0").starts_with("it has 1 hours"));

    assert_eq!(error(" \n"), "the file is empty");
    assert!(error("time,rain,wind\n2025-01-01T00:00,1,0").ends_with("`time`, `temperature` and `ghi`"));
    assert!(
        error("time,temperature,Temperature\n2025-01-01T00:00,1,0").starts_with("line 1: several columns")
    );
    assert!(error("date,temperature\n2025-07-01,1").starts_with("line 1: there is no column `time`"));
    assert_eq!(error("time,temperature (°R)"), "line 1: the temperature must be in °C, °F or K, not in `°R`");
    assert!(error("time,temperature,ghi\r\n\r\n,°C,kW/m²").starts_with("line 3: the sun must be in W/m²"));

    let stations = "STATIONS_ID;MESS_DATUM;TT_TU\n44;2025010100;1\n45;2025010100;20";
    assert!(error(stations).starts_with("line 3: it is about `45`"));
    let ambiguous = error("time,temperature\n3/4/2025 0:00,1");
    assert_eq!(ambiguous, "line 2: it has no valid date and time: write them as in 2026-01-31 18:00");
    for wrong in ["soon", "2025-02-30T00:00"] {
        let rows = format!("time,temperature\n2025-01-01T00:00,1\n{wrong},1\n2025-01-01T02:00,1");
        assert!(error(&rows).starts_with("line 3: it has no valid date"), "{wrong}");
    }
}
