//! Radiators share what one meter shows.

use super::*;

/// Returns the meter's reading in every step of 2 s. The radiators see it 30 s late, and each takes what `takes`
/// makes of its share.
fn meter(sun_w: f64, among: usize, takes: impl Fn(usize, f64) -> f64) -> Vec<f64> {
    let mut shares = vec![0.0; among];
    let mut export = vec![sun_w; 15];
    for step in 0..1800 {
        let mut taken_w = 0.0;
        for (place, share_w) in shares.iter_mut().enumerate() {
            let turn = SurplusTurn { place, among };
            *share_w = surplus_share(*share_w, Some(export[step]), takes(place, *share_w), 2.0, turn);
            taken_w += takes(place, *share_w);
        }
        export.push(sun_w - taken_w);
    }
    export
}

#[test]
fn six_radiators_take_up_a_surplus_without_buying() {
    let export = meter(900.0, 6, |place, share_w| if place == 1 { 0.0 } else { share_w.min(250.0) });
    assert!(export.iter().all(|watts| *watts > -20.0));
    assert!(export[600..].iter().all(|watts| *watts < 60.0));
}

#[test]
fn of_two_elements_one_takes_a_surplus_that_is_enough_for_one() {
    let export = meter(1500.0, 2, |_, share_w| if share_w >= 1000.0 { 1000.0 } else { 0.0 });
    assert!(export[150..].iter().all(|watts| *watts == 500.0));
}

#[test]
fn a_silent_meter_shows_no_surplus() {
    assert_eq!(surplus_share(300.0, None, 300.0, 2.0, SurplusTurn { place: 0, among: 1 }), 0.0);
}

#[test]
fn a_room_stores_a_surplus_within_its_band() {
    let mut rig = Rig::new(with_element(salon(), 1000.0), 19.0);
    let (_, highest_c) = rig.hours_with(8, |inputs| inputs.surplus_w = 3000.0);
    assert!((19.2..=19.5).contains(&highest_c), "{highest_c}");
    assert_between(rig.hours(8), 18.8, 19.5);
}
