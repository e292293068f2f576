//! The shapes of radiators, sensors and the other keys for making heat.

use super::{Scalar, TextOr, Words};
use schemars::JsonSchema;
use std::collections::BTreeMap;

/// A radiator: a computer that heats a room or a tank.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Radiator {
    /// What it heats: `room` or `water`. Default: `room`.
    heats: Option<Heats>,
    /// Size of the tank in litres, with `heats: water`.
    tank: Option<f64>,
    /// Electric power at full load, in watts. The other keys need it, and so does `energy` unless the machine measures it.
    power: Option<f64>,
    /// Where its temperature is read.
    sensor: Option<Sensor>,
    /// The target temperature.
    comfort: Option<Comfort>,
    /// Its power without any work, in watts. Default: 0.
    idle: Option<f64>,
    /// The most that the computer takes for heat, in watts. Default: `power`.
    limit: Option<f64>,
    /// Lower limits for the computer at times of the day, in watts: `"22:00-07:00": 60`.
    quiet: Option<BTreeMap<String, f64>>,
    /// The most that computer and element take together, in watts.
    socket: Option<f64>,
    /// The least heat while the temperature is unknown, in watts. Default: a tenth of computer and element.
    fallback: Option<f64>,
    /// Where the temperature of the air in the computer's case is read.
    case: Option<Sensor>,
    /// The reading of `case` at which the computer makes no more heat, 25 to 100 °C. Default: 35.
    case_limit: Option<f64>,
    /// Where a plug reports the computer's watts, for `status` and `energy`. Default: its counters, or an estimate.
    meter: Option<Sensor>,
    /// A heater that is switched on for what the computer can't give.
    element: Option<Element>,
    /// Further sensors of a room.
    air: Option<Air>,
    /// The room or tank, for `thermidor simulate` and until it is learned.
    room: Option<Room>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Heats {
    Room,
    Water,
}

/// Where a value is read: one of these sources.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Sensor {
    /// A URL whose answer contains the number.
    http: Option<TextOr<Http>>,
    /// A file that contains the number.
    file: Option<TextOr<File>>,
    /// A program that prints the number.
    command: Option<Command>,
    /// A topic at the home's broker.
    mqtt: Option<TextOr<Topic>>,
    /// One of the kernel's hardware monitors.
    hwmon: Option<TextOr<Hwmon>>,
    /// One of the kernel's thermal zones, by its type.
    thermal: Option<String>,
    /// A simulated room or tank, to try things out; only as a radiator's `sensor`.
    simulated: Option<Simulated>,
    /// The unit of the number. Default: °C or W.
    unit: Option<Unit>,
    /// The number is multiplied by this. For a surplus: -1 if the meter is positive while the house buys, else 1.
    factor: Option<f64>,
    /// Then this is added to a temperature (K), a humidity or CO2: -1.5 for a sensor that reads 1.5 K too high.
    offset: Option<f64>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Http {
    /// `http://` or `https://`.
    url: String,
    /// Dotted path to the number in the JSON answer, `a.b.0.c`. Without it the whole answer is the number.
    path: Option<String>,
    /// Ignore a reading older than this. Default: 5m.
    stale: Option<String>,
    /// `secret:NAME`, sent as `Authorization: Bearer`, as Home Assistant wants it.
    token: Option<String>,
    /// Further headers of the request; a value may be `secret:NAME`.
    headers: Option<BTreeMap<String, String>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct File {
    /// Absolute path.
    path: String,
    /// Ignore a reading older than this. Default: 10m.
    stale: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Command {
    Line(String),
    Words(Vec<String>),
    Long(CommandLong),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct CommandLong {
    /// Program and arguments.
    run: Words,
    /// Ignore a reading older than this. Default: 5m.
    stale: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Simulated {
    /// Temperature at the start, °C.
    start: f64,
    /// Heat loss to outdoors, W/K.
    loss_w_per_k: f64,
    /// Heat capacity, kJ/K.
    capacity_kj_per_k: f64,
    /// Outdoor temperature, °C.
    outdoor: f64,
    /// How many times faster than real time it runs. Default: 1.
    speed: Option<f64>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Comfort {
    /// Target temperature in °C: 5 to 30 in a room, 20 to 75 in a tank.
    target: f64,
    /// Other targets at times of the day or week: `"22:00-06:00": 17`, `"mon-fri 08:00-17:00": 17`, `weekend: 21`.
    schedule: Option<BTreeMap<String, f64>>,
    /// How far price and sun may take a room from its target, in K. Default: 0.5.
    band: Option<f64>,
    /// A room's target while nobody is at home. Default: 16.
    away: Option<f64>,
    /// What a tank holds at any price. Default: 45, or the target if that is less.
    minimum: Option<f64>,
    /// A tank's target with power of one's own, at most 62. Default: 60, or the target if that is more.
    surplus: Option<f64>,
    /// The longest time between two disinfections of a tank. Default: by its size.
    disinfect: Option<String>,
}

#[derive(JsonSchema)]
enum Unit {
    C,
    F,
    K,
    #[schemars(rename = "mC")]
    MilliC,
    W,
    #[schemars(rename = "kW")]
    KiloW,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Topic {
    /// Without wildcards.
    topic: String,
    /// Dotted path to the value in a JSON message. Default: the whole message, or the value's usual key.
    path: Option<String>,
    /// Ignore a reading older than this. Default: 2h; 5m for a surplus, 24h for a price, 168h for windows and presence.
    stale: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Hwmon {
    /// Its `name`: `nct6775`.
    chip: String,
    /// A label such as `SYSTIN`, or `temp2`. Default: its first input.
    input: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Element {
    /// In watts.
    power: f64,
    /// It is switched by a topic at the home's broker.
    mqtt: Option<TextOr<MqttSwitch>>,
    /// It is switched by two URLs.
    http: Option<HttpSwitch>,
    /// It is switched by two commands.
    command: Option<CommandSwitch>,
    /// Whether the plug has a timer of its own, which switches it off unless it gets `on` again. It is needed unless
    /// `on` starts a timer.
    timer: Option<bool>,
    /// Where the plug reports its watts, or whether it is on. Heat then counts only as far as the plug reports it.
    reports: Option<Sensor>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct MqttSwitch {
    /// Without wildcards.
    topic: String,
    /// The message that switches it on. Default: ON.
    on: Option<Scalar>,
    /// The message that switches it off. Default: OFF.
    off: Option<Scalar>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct HttpSwitch {
    /// The URL that switches it on.
    on: String,
    /// The URL that switches it off.
    off: String,
    /// JSON that both get by POST. Without it they get a GET.
    body: Option<String>,
    /// `secret:NAME`, sent as `Authorization: Bearer`.
    #[schemars(regex(pattern = "^secret:"))]
    token: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct CommandSwitch {
    /// Program and arguments that switch it on.
    on: Words,
    /// Program and arguments that switch it off.
    off: Words,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Air {
    /// CO2, in ppm.
    co2: Option<Sensor>,
    /// Relative humidity, in %.
    humidity: Option<Sensor>,
    /// Whether a window is open.
    window: Option<Sensor>,
    /// Whether somebody is in the room.
    presence: Option<Sensor>,
    /// What is mailed; it needs `notify`. Default: nothing.
    mail: Option<AirMail>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct AirMail {
    /// CO2 above this, in ppm.
    co2: Option<f64>,
    /// Humidity above this, in %.
    humidity: Option<f64>,
    /// A window that is open for longer than this: `30m`.
    window: Option<String>,
    /// Somebody is there while the home is `away`, or at times of the day: `00:00-06:00`.
    presence: Option<TextOr<Vec<String>>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Room {
    /// Floor area, m².
    area: Option<f64>,
    /// The year in which the house was built or insulated; it needs `area`.
    built: Option<f64>,
    /// The heat that the room took last year, kWh.
    kwh: Option<f64>,
    /// Heat loss, W/K, in place of `built` and `kwh`.
    loss_w_per_k: Option<f64>,
    /// Heat capacity, kJ/K. Default: by the area.
    capacity_kj_per_k: Option<f64>,
    /// Area through which the sun heats it, m². Default: by the floor area, else 0.
    sun: Option<f64>,
    /// Heat of people and appliances, in watts. Default: by the floor area, else 0.
    gains: Option<f64>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Mqtt {
    /// Host name or address.
    host: String,
    /// Default: 1883, with `tls` 8883.
    port: Option<u16>,
    /// Default: false.
    tls: Option<bool>,
    /// Login name.
    user: Option<String>,
    /// `secret:NAME`.
    #[schemars(regex(pattern = "^secret:"))]
    password: Option<String>,
    /// Whether Home Assistant may see and control the radiators, or the prefix of its discovery. Default: false.
    home_assistant: Option<TextOr<bool>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Energy {
    /// The price of a kWh in euros: a number, prices by times of the day, or a sensor.
    price: Option<Price>,
    /// What a kWh of one's own would earn, in euros. Default: 0.
    feed_in: Option<f64>,
    /// The power that the house sends to the grid, in watts; negative while it buys. It needs `factor`, -1 or 1.
    surplus: Option<Sensor>,
    /// CO2 of bought power, g/kWh.
    co2: Option<f64>,
    /// The most that the house buys, in watts; without `surplus`, the most that all radiators take. Default: no limit.
    limit: Option<f64>,
    /// The radiators with an element. At the limit, the first loses its element first.
    shed: Option<Vec<String>>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Price {
    Fixed(f64),
    ByHours(PriceByHours),
    Read(Box<PriceRead>),
}

#[derive(JsonSchema)]
struct PriceByHours {
    /// The price outside of the spans.
    usual: f64,
    /// Other prices at times of the day: `"22:00-06:00": 0.18`.
    #[schemars(flatten)]
    hours: BTreeMap<String, f64>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct PriceRead {
    /// A URL whose answer contains the price, or a list of prices.
    http: Option<TextOr<Http>>,
    /// A file that contains it.
    file: Option<TextOr<File>>,
    /// A program that prints it.
    command: Option<Command>,
    /// A topic at the home's broker.
    mqtt: Option<TextOr<Topic>>,
    /// Each price is multiplied by this: 0.01 for cents.
    factor: Option<f64>,
    /// Then this is added, for fees and taxes. Wholesale prices need it. Default: 0.
    add: Option<f64>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Filler {
    /// A service with `heat: elastic`, also one named `load`.
    service: Option<String>,
    /// Volunteer computing on every radiator.
    recipe: Option<FillerRecipe>,
    /// Settings of the recipe.
    settings: Option<BoincSettings>,
    /// The name of an image that runs once on every radiator that wants heat.
    name: Option<String>,
    /// That image.
    image: Option<String>,
    /// Its command and arguments.
    command: Option<super::Words>,
    /// Its environment variables. `secret:NAME` uses a sealed secret.
    environment: Option<super::Environment>,
    /// Files with environment variables.
    env_file: Option<super::EnvFiles>,
    /// The folder in which it may write. It is kept on each radiator, and is not replicated.
    data: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum FillerRecipe {
    Boinc,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct BoincSettings {
    /// `secret:NAME`, which contains the project's URL.
    #[schemars(regex(pattern = "^secret:"))]
    project: String,
    /// `secret:NAME`, which contains the account's key.
    #[schemars(regex(pattern = "^secret:"))]
    key: String,
}
