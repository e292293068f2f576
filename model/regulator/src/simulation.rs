//! Simulated rooms and tanks, as a few heat capacities. Steps are exact, whatever their length.

/// A room or a mixed tank with one heat capacity and one heat loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Room {
    pub temperature_c: f64,
    /// Heat loss to outdoors.
    pub loss_w_per_k: f64,
    /// Heat capacity.
    pub capacity_j_per_k: f64,
}

impl Room {
    /// Advances by `seconds` with constant heat and outdoor temperature.
    pub fn step(&mut self, heat_w: f64, outdoor_c: f64, seconds: f64) {
        let rate = self.loss_w_per_k / self.capacity_j_per_k;
        let slope = (heat_w - self.loss_w_per_k * (self.temperature_c - outdoor_c)) / self.capacity_j_per_k;
        self.temperature_c += slope * integrated_decay(-rate, seconds);
    }
}

/// The effect of a unit slope over a time, if it decays at `rate` (1/s, negative): `(e^rt - 1)/r`.
fn integrated_decay(rate: f64, seconds: f64) -> f64 {
    if rate == 0.0 { seconds } else { (rate * seconds).exp_m1() / rate }
}

/// Two connected heat capacities, each with its own heat loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TwoNodes {
    pub temperature_c: [f64; 2],
    /// Heat capacities.
    pub capacity_j_per_k: [f64; 2],
    /// Heat loss of each to its surroundings.
    pub loss_w_per_k: [f64; 2],
    /// Heat transfer between the two; must be positive.
    pub between_w_per_k: f64,
}

impl TwoNodes {
    /// Advances by `seconds` with constant heat into each node and constant surroundings.
    pub fn step(&mut self, heat_w: [f64; 2], around_c: f64, seconds: f64) {
        let c = self.capacity_j_per_k;
        let h = self.loss_w_per_k;
        let g = self.between_w_per_k;
        let t = self.temperature_c;
        let a = [[-(g + h[0]) / c[0], g / c[0]], [g / c[1], -(g + h[1]) / c[1]]];
        let slope = |i: usize| (heat_w[i] + h[i] * (around_c - t[i]) + g * (t[1 - i] - t[i])) / c[i];
        let slope = [slope(0), slope(1)];

        // Both eigenvalues are real, distinct (g > 0) and not positive.
        let mean = (a[0][0] + a[1][1]) / 2.0;
        let apart = (((a[0][0] - a[1][1]) / 2.0).powi(2) + a[0][1] * a[1][0]).sqrt();
        let fast = mean - apart;
        let slow = (mean + apart).min(0.0);

        let far = integrated_decay(slow, seconds);
        let near = integrated_decay(fast, seconds);
        for (i, row) in a.iter().enumerate() {
            let turned = row[0] * slope[0] + row[1] * slope[1];
            self.temperature_c[i] +=
                (far * (turned - fast * slope[i]) - near * (turned - slow * slope[i])) / (slow - fast);
        }
    }
}

/// A room as air and walls: a radiator heats the air in minutes, the walls in hours.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MassiveRoom(TwoNodes);

impl MassiveRoom {
    /// Starts at one temperature. `air` and `mass` are heat capacity, in J/K, and heat loss, in W/K;
    /// `exchange_w_per_k` is the heat transfer between the two.
    pub fn new(at_c: f64, air: (f64, f64), mass: (f64, f64), exchange_w_per_k: f64) -> Self {
        Self(TwoNodes {
            temperature_c: [at_c; 2],
            capacity_j_per_k: [air.0, mass.0],
            loss_w_per_k: [air.1, mass.1],
            between_w_per_k: exchange_w_per_k.max(1e-3),
        })
    }

    /// Temperature of the air, which a sensor measures.
    pub fn air_c(&self) -> f64 {
        self.0.temperature_c[0]
    }

    pub fn mass_c(&self) -> f64 {
        self.0.temperature_c[1]
    }

    /// Advances by `seconds`; the heat goes into the air.
    pub fn step(&mut self, heat_w: f64, outdoor_c: f64, seconds: f64) {
        self.0.step([heat_w, 0.0], outdoor_c, seconds);
    }
}

/// Heat capacity of a litre of water.
pub(super) const LITRE_J_PER_K: f64 = 4186.0;

/// A hot-water tank with two layers: heated at the bottom, drawn from the top.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Tank {
    nodes: TwoNodes,
    litres: f64,
}

impl Tank {
    /// Starts at one temperature, with a heat loss to its surroundings, in W/K.
    pub fn new(litres: f64, at_c: f64, loss_w_per_k: f64) -> Self {
        let nodes = TwoNodes {
            temperature_c: [at_c; 2],
            capacity_j_per_k: [litres / 2.0 * LITRE_J_PER_K; 2],
            loss_w_per_k: [loss_w_per_k / 2.0; 2],
            // Still water conducts little heat, and the layers of a 200 l tank are about 0.6 m apart.
            between_w_per_k: 1.0,
        };
        Self { nodes, litres }
    }

    /// Top and bottom.
    pub fn layers_c(&self) -> [f64; 2] {
        self.nodes.temperature_c
    }

    pub fn mean_c(&self) -> f64 {
        (self.nodes.temperature_c[0] + self.nodes.temperature_c[1]) / 2.0
    }

    /// Advances by `seconds` with heat into the bottom. Warmer water at the bottom rises.
    pub fn step(&mut self, heat_w: f64, around_c: f64, seconds: f64) {
        self.nodes.step([0.0, heat_w], around_c, seconds);
        let [top, bottom] = self.nodes.temperature_c;
        if bottom > top {
            self.nodes.temperature_c = [self.mean_c(); 2];
        }
    }

    /// Draws water from the top, replaced by cold water at the bottom; returns the temperature of what came out, in
    /// °C.
    pub fn draw(&mut self, litres: f64, cold_c: f64) -> f64 {
        let half = self.litres / 2.0;
        let mut remaining_l = litres.max(0.0);
        let drawn_l = remaining_l;
        let mut heat = 0.0;
        while remaining_l > 0.0 {
            let part = remaining_l.min(half);
            let [top, bottom] = self.nodes.temperature_c;
            heat += part * top;
            let share = part / half;
            self.nodes.temperature_c = [top + share * (bottom - top), bottom + share * (cold_c - bottom)];
            remaining_l -= part;
        }

        if drawn_l > 0.0 { heat / drawn_l } else { self.nodes.temperature_c[0] }
    }
}
