//! The history of a radiator, also when it is dead.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use thermidor_api::history::STEP_MS;
use thermidor_host::clock::unix_ms;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::lab;

const DAY_MS: u64 = 86_400_000;

/// A stored record with nothing but a temperature, in hundredths of °C.
fn record(at_ms: u64, temperature: i16) -> Vec<u8> {
    let mut bytes = ((at_ms / STEP_MS) as u32).to_le_bytes().to_vec();
    bytes.extend(
        [temperature, i16::MIN, i16::MIN, i16::MIN, 0, 0, 0, 0].into_iter().flat_map(i16::to_le_bytes),
    );
    bytes.push(0);
    bytes.extend_from_slice(&blake3::hash(&bytes).as_bytes()[..3]);
    bytes
}

#[test]
fn two_years_of_a_radiator_reach_the_others_and_show_while_it_is_dead() {
    let home = Home::new(lab("history", &["salon", "bureau"], &[]).unwrap(), "salon");
    home.form().unwrap();
    let room = |celsius| {
        format!(
            "{{ heats: room, power: 50, sensor: {{ command: [echo, \"{celsius}\"] }}, comfort: {{ target: 20 }} }}"
        )
    };
    home.apply(&format!("home: maison\nradiators:\n  salon: {}\n  bureau: {}\n", room(21.5), room(18.5)))
        .unwrap();

    let csv = |since: &str| {
        home.run_here(&["history", "bureau", "--since", since, "--every", "1d", "--csv"]).unwrap()
    };
    let wait_until = |what: &str, is_so: &dyn Fn() -> bool| {
        let poll = || {
            std::thread::sleep(Duration::from_millis(500));
            Ok(is_so().then_some(()))
        };
        until(Duration::from_secs(120), what, poll).unwrap();
    };

    wait_until("the present of the bureau", &|| csv("1h").contains(",18.5,20,"));
    home.run_here(&["history", "attic"]).unwrap_err();

    // Give bureau two years of records.
    let salon = home.lab.radiator("salon").unwrap();
    let bureau = home.lab.radiator("bureau").unwrap();
    let folder = |on: &Radiator| on.paths().unwrap().data.join("history/bureau");
    let end_ms = (unix_ms() - 2 * DAY_MS) / STEP_MS * STEP_MS;
    let mut months: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    for at_ms in (end_ms - 730 * DAY_MS..end_ms).step_by(12 * STEP_MS as usize) {
        let month = jiff::Timestamp::from_millisecond(at_ms as i64).unwrap().strftime("%Y-%m");
        months.entry(month.to_string()).or_default().extend(record(at_ms, 1725));
    }
    fs::create_dir_all(folder(bureau)).unwrap();
    months.iter().for_each(|(month, records)| fs::write(folder(bureau).join(month), records).unwrap());

    // The daemon fetches records soon after its start. It is killed so that it saves nothing newer.
    salon.unit("run", |unit| unit.kill9()).unwrap();
    let has_all = |on| {
        let copy = |month| fs::read(folder(on).join(month));
        months.iter().all(|(month, records)| copy(month).is_ok_and(|copy| copy.starts_with(records)))
    };
    wait_until("the salon's copy", &|| has_all(salon));

    // A radiator that has lost its own records gets them back.
    fs::remove_dir_all(folder(bureau)).unwrap();
    bureau.unit("run", |unit| unit.kill9()).unwrap();
    wait_until("the bureau's own again", &|| has_all(bureau));

    bureau.power_off().unwrap();
    assert!((730..=731).contains(&csv("800d").matches(",17.25,").count()));
}
