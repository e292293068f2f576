//! What a regulator finds wrong with its room, its tank or its sensor.

/// A fault that a regulator has found. Its value stays the same for as long as the fault lasts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum HeatFault {
    Disbelieved(Disbelief),
    Doubted(Doubt),
    /// The room gets full heat, and cools all the same.
    KeepsCooling {
        has_element: bool,
    },
    /// The room is colder than frost protection allows.
    MayFreeze,
    DisinfectionOverdue,
    /// The case has reached the temperature `stop_c`, so heat is held back.
    CaseTooHot {
        stop_c: f64,
        stops_element: bool,
    },
}

/// Why a reading is not believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disbelief {
    Impossible,
    Jumped,
    /// The reading no longer changes.
    Stuck,
    /// A tank's temperature does not rise with heat.
    Loose,
}

/// Why a room's reading, which is used, may be far too high.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    Fahrenheit,
    /// Nothing tells a room just above freezing from one in a heat wave.
    AmbiguousUnit,
    /// The sensor may measure a plug.
    Plug,
}
