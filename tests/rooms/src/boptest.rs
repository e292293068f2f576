//! The simulated room in BOPTEST's test case 1 (ibpsa/project1-boptest): one heat capacity of 1 MJ/K behind 0.01 K/W,
//! 20 °C + 10 K · sin over a day outdoors, a proportional controller of 2 kW/K below 20 and above 23 °C that acts every
//! 300 s, 48 hours, efficiency 0.99, 10 m².

use thermidor_regulator::simulation::Room;

pub const STEP_S: f64 = 300.0;
const PARTS: usize = 300;
/// BOPTEST's own results: K·h outside of the band, kWh/m², and the peak of 15 minutes in kW/m².
const GOLDEN: [f64; 3] = [10.632_756_858, 2.147_404_077, 0.096_157_103_5];

#[derive(Debug, Clone, PartialEq)]
pub struct BoptestRun {
    /// The temperature at the start of every step.
    pub temperature_c: Vec<f64>,
    /// How far discomfort, energy and peak are from BOPTEST's, each as a share of it.
    pub deviations: [f64; 3],
}

impl BoptestRun {
    /// The largest of the deviations.
    pub fn deviation(&self) -> f64 {
        self.deviations.into_iter().fold(0.0, f64::max)
    }
}

pub fn run() -> BoptestRun {
    let mut room = Room { temperature_c: 20.0, loss_w_per_k: 100.0, capacity_j_per_k: 1e6 };
    let mut temperature_c = vec![];
    let mut kw_per_m2 = vec![];
    let mut discomfort_kh = 0.0;
    let outside = |c: f64| (20.0 - c).max(0.0) + (c - 23.0).max(0.0);

    for step in 0..(48.0 * 3600.0 / STEP_S) as usize {
        let at_c = room.temperature_c;
        let power_w = 2000.0 * ((20.0 - at_c).max(0.0) - (at_c - 23.0).max(0.0));
        temperature_c.push(at_c);
        kw_per_m2.push(power_w.abs() / 0.99 / 10.0 / 1000.0);

        let part_s = STEP_S / PARTS as f64;
        for part in 0..PARTS {
            let middle_s = step as f64 * STEP_S + (part as f64 + 0.5) * part_s;
            let outdoor_c = 20.0 + 10.0 * (middle_s / 86_400.0 * std::f64::consts::TAU).sin();
            let before = outside(room.temperature_c);
            room.step(power_w, outdoor_c, part_s);
            discomfort_kh += (before + outside(room.temperature_c)) / 2.0 * part_s / 3600.0;
        }
    }

    let energy = kw_per_m2.iter().sum::<f64>() * STEP_S / 3600.0;
    let peak = kw_per_m2.windows(3).map(|kw| kw.iter().sum::<f64>() / 3.0).fold(0.0, f64::max);
    let ours = [discomfort_kh, energy, peak];
    BoptestRun { temperature_c, deviations: std::array::from_fn(|i| (ours[i] / GOLDEN[i] - 1.0).abs()) }
}
