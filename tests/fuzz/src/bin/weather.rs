//! A file of weather. Few inputs have a whole year, so most end at a row, or at the gaps between the rows.

#![no_main]
#![allow(dead_code, reason = "only the readers of the product's modules are called")]

#[path = "../../../../model/planner/src/simulate"]
mod simulate {
    mod columns;
    mod error;
    pub mod weather;
}

use simulate::weather::WeatherYear;
use thermidor_fuzz::seed;

libfuzzer_sys::fuzz_target!(init: seeds(), |text: &str| {
    match WeatherYear::parse(text) {
        Ok(year) => assert!(year.hours().iter().all(|(celsius, sun)| celsius.is_finite() && sun.is_finite())),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});

fn seeds() {
    for text in [
        "sep=;\r\ndry_bulb_C;ghi_Wm2\r\n1,5;0\r\n",
        "time,temperature,ghi\n,°F,W/m²\n2025-01-01 00:00,34,0\n2025-01-01T01:00:00+01:00,35,0\n",
        &("LOCATION,Here\n".repeat(8) + "2019,1,1,24,60,?,1.5,0,0,0,0,0,0,100,0\n"),
        "month,year\n1,2018\ntime(UTC),T2m,RH,G(h),Gb(n)\n20190101:0010,1.5,90,0,1\n\nT2m: air temperature\n",
        "latitude,longitude\n49.5,8.5\n\ntime,temperature_2m (°C),shortwave_radiation (W/m²)\n2025-01-01T00:00,1.5,0\n",
        r#"{"hourly_units":{"temperature_2m":"°F"},"hourly":{"time":[1735689600],"temperature_2m":[34],"shortwave_radiation":[0]}}"#,
        r#"{"outputs":{"tmy_hourly":[{"time(UTC)":"20180101:0000","T2m":1.5,"G(h)":0}]}}"#,
        "Station: Mannheim\n\n     RW MM DD HH     t    p    B    D\n***\n3731500  1  1 24   1.5  999    0    0\n",
        "Date (MM/DD/YYYY),Time (HH:MM),GHI (W/m^2),Dry-bulb (C)\n01/01/1989,24:00,0,1.5\n",
        "STATIONS_ID;MESS_DATUM;QN_9;TT_TU;RF_TU;eor\n  44;2025010100;  3;   1.5;100;eor\n",
    ] {
        seed(&[text]);
    }

    // One row every two days is a year whose gaps are filled.
    let rows = (0..183).map(|day| format!("{},{},{}\n", 1_735_732_800 + day * 2 * 86_400, day % 30, day));
    seed(&[format!("time,temperature,ghi\n{}", String::from_iter(rows))]);
}
