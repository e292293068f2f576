//! Arguments that several commands take.

use std::net::{IpAddr, SocketAddr};
use thermidor_api::CommandError;
use thermidor_host::paths::HOME_PORT;
use thermidor_model::RadiatorName;
use tokio::signal::unix::{SignalKind, signal};

/// Where a member listens, as a person gave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberAddress {
    pub ip: IpAddr,
    pub port: Option<u16>,
}

/// Parses `IP` or `IP:PORT` for clap.
pub(crate) fn member_address(text: &str) -> Result<MemberAddress, String> {
    match (text.parse::<IpAddr>(), text.parse::<SocketAddr>()) {
        (Ok(ip), _) => Ok(MemberAddress { ip, port: None }),
        (_, Ok(both)) if both.port() > 0 => Ok(MemberAddress { ip: both.ip(), port: Some(both.port()) }),
        _ => Err(format!("give an IP address such as 192.168.1.11, or 192.168.1.11:{HOME_PORT} with a port")),
    }
}

pub fn runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    tokio::runtime::Runtime::new()
        .map_err(|e| CommandError::new(format!("can't start the async runtime: {e}")))
}

/// From now on Ctrl-C, SIGTERM and the end of the terminal complete the returned future instead of ending the process.
pub(crate) fn until_signal(
    runtime: &tokio::runtime::Runtime,
) -> std::io::Result<impl Future<Output = ()> + use<>> {
    let _within = runtime.enter();
    let mut all =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    Ok(async move {
        let [interrupt, terminate, hangup] = &mut all;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

/// Returns the address to listen on. The default is the one that this machine uses towards other networks.
pub fn listen_address(given: Option<&str>) -> Result<SocketAddr, CommandError> {
    let Some(text) = given else {
        let detected = thermidor_raft::outbound_ip().map(|ip| (ip, HOME_PORT).into());
        return detected.ok_or_else(|| {
            CommandError::new("can't detect this machine's address").with_hint("give it with `--listen IP`")
        });
    };

    let address =
        text.parse::<SocketAddr>().or_else(|_| text.parse::<IpAddr>().map(|ip| (ip, HOME_PORT).into()));
    address.map_err(|_| {
        CommandError::new(format!("invalid address `{text}`"))
            .with_hint("give an IP address with an optional port, such as `--listen 192.168.1.11`")
    })
}

/// The name that was given to this machine, or else its host name.
pub fn name_here(given: Option<RadiatorName>) -> Result<RadiatorName, CommandError> {
    match given {
        Some(name) => Ok(name),
        None => named_after(&rustix::system::uname().nodename().to_string_lossy()),
    }
}

fn named_after(host: &str) -> Result<RadiatorName, CommandError> {
    let own = host.split('.').next().unwrap_or(host).to_ascii_lowercase();
    RadiatorName::new(own).map_err(|_| {
        CommandError::new(format!("this machine's host name, `{host}`, can't be a radiator's name"))
            .with_hint(
                "give it a name with `--radiator NAME`: 1 to 40 of a-z, 0-9 and `-`, beginning with a letter",
            )
    })
}

/// Converts an error that has only a text. An error that may have a hint is converted with `From` instead.
pub fn refused(error: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!("{error:#}"))
}

/// An error with the exit code that clap gives for wrong usage.
pub(crate) fn usage_error(text: impl Into<String>) -> CommandError {
    CommandError { exit: 2, ..CommandError::new(text) }
}

/// The part of a hint that lists the units of a duration.
pub(crate) const DURATION_UNITS: &str = "the units are s, m, h and d";

/// Parses a duration such as `90s`, `30m`, `12h` or `7d` into seconds.
pub fn duration_s(text: &str) -> Result<u64, CommandError> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit_s = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86400,
        _ => 0,
    };

    match number.parse::<u64>() {
        Ok(n) if n > 0 && unit_s > 0 && n < 1_000_000 => Ok(n * unit_s),
        _ => Err(CommandError::new(format!("invalid duration `{text}`"))
            .with_hint(format!("give a number and a unit, such as 30m or 14d: {DURATION_UNITS}"))),
    }
}

/// Interprets a date and time in the home's time zone.
pub(crate) fn local_time(at: jiff::civil::DateTime) -> Result<jiff::Timestamp, jiff::Error> {
    Ok(at.to_zoned_datetime(thermidor_host::time_zone::get())?.timestamp())
}

/// Parses a date, perhaps with a time of day. It is in the home's time zone unless the text has an offset.
pub(crate) fn date_and_time(text: &str) -> Result<jiff::Timestamp, jiff::Error> {
    text.parse().or_else(|_| text.parse().and_then(local_time))
}

/// Parses a future time into Unix milliseconds: a duration from now, the next such time of day, `tomorrow`, or a date.
pub(crate) fn moment_ms(text: &str) -> Result<u64, CommandError> {
    moment_near(text, &thermidor_host::time_zone::now(), 1)
}

/// Parses a past time into Unix milliseconds: `1h` is an hour ago, and `08:00` the last such time.
pub(crate) fn past_moment_ms(text: &str) -> Result<u64, CommandError> {
    moment_near(text, &thermidor_host::time_zone::now(), -1)
}

/// Parses a time relative to `now`. `direction` is 1 for the future and -1 for the past.
fn moment_near(text: &str, now: &jiff::ZonedDateTime, direction: i64) -> Result<u64, CommandError> {
    let on_day = |days: i64, time: jiff::civil::Time| {
        let day = now.date().checked_add(jiff::Span::new().days(days)).ok()?;
        let zoned = day.to_datetime(time).to_zoned_datetime(now.time_zone().clone()).ok()?;
        Some(zoned.timestamp().as_millisecond())
    };

    let now_ms = now.timestamp().as_millisecond();
    let midnight = jiff::civil::Time::midnight();
    let at_ms = match (text, duration_s(text), jiff::civil::Time::strptime("%H:%M", text)) {
        (_, Ok(seconds), _) => Some(now_ms + direction * seconds.cast_signed() * 1000),
        (.., Ok(time)) => {
            on_day(0, time).filter(|ms| (ms - now_ms) * direction > 0).or_else(|| on_day(direction, time))
        }
        ("tomorrow", ..) => on_day(1, midnight),
        ("today", ..) => on_day(0, midnight),
        ("yesterday", ..) => on_day(-1, midnight),
        _ => date_and_time(text).ok().map(|at| at.as_millisecond()),
    };

    at_ms.map(|ms| ms.max(0).cast_unsigned()).ok_or_else(|| {
        CommandError::new(format!("invalid date or duration `{text}`")).with_hint(format!(
            "give a time such as 18:00, a date such as 2027-09-15, or a duration such as 14d: {DURATION_UNITS}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_dates_are_parsed_and_errors_show_an_example() {
        assert_eq!(duration_s("30m"), Ok(1800));
        assert!(duration_s("0m").is_err() && duration_s("soon").is_err() && duration_s("5").is_err());
        assert!(moment_ms("2100-01-01").unwrap() > 4_000_000_000_000);
        let midnight = moment_ms("2100-01-01").unwrap();
        for text in ["2100-01-01 08:00", "2100-01-01T08:00:00"] {
            assert_eq!(moment_ms(text), Ok(midnight + 8 * 3_600_000), "{text}");
        }
        assert_eq!(moment_ms("1970-01-01T02:00+01:00"), Ok(3_600_000));
        let error = moment_ms("soon").unwrap_err();
        assert!(error.text.contains("soon") && error.hint.unwrap().contains("2027-09-15"));
        for weeks in [duration_s("2w"), moment_ms("2w")] {
            assert!(weeks.unwrap_err().hint.unwrap().ends_with("s, m, h and d"));
        }
    }

    #[test]
    fn a_time_of_day_is_the_next_one_or_the_last_one() {
        let now: jiff::ZonedDateTime = "2027-01-15T12:00+01:00[+01:00]".parse().unwrap();
        let hours = |text, direction| {
            (moment_near(text, &now, direction).unwrap().cast_signed() - now.timestamp().as_millisecond())
                / 3_600_000
        };
        assert_eq!(["18:00", "7:00", "tomorrow", "2h"].map(|text| hours(text, 1)), [6, 19, 12, 2]);
        assert_eq!(["18:00", "7:00", "yesterday", "2h"].map(|text| hours(text, -1)), [-18, -5, -36, -2]);
    }

    #[test]
    fn an_address_may_come_with_a_port_or_without() {
        assert_eq!(listen_address(Some("10.0.0.1")).unwrap().port(), HOME_PORT);
        assert_eq!(listen_address(Some("10.0.0.1:99")).unwrap().port(), 99);
        assert!(listen_address(Some("salon")).unwrap_err().hint.unwrap().contains("--listen"));
    }

    #[test]
    fn a_members_address_may_come_as_radiator_show_prints_it() {
        for (text, ip, port) in [
            ("10.0.0.1", "10.0.0.1", None),
            ("10.0.0.1:99", "10.0.0.1", Some(99)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]:99", "fd00::1", Some(99)),
        ] {
            assert_eq!(member_address(text), Ok(MemberAddress { ip: ip.parse().unwrap(), port }));
        }
        assert!(member_address("salon").is_err() && member_address("10.0.0.1:0").is_err());
    }

    #[test]
    fn a_radiator_is_named_after_its_machine() {
        assert_eq!(named_after("Salon.fritz.box").unwrap().as_str(), "salon");
        for host in ["", "(none)", "3d-printer", "my_pc"] {
            let refused = named_after(host).unwrap_err();
            assert!(refused.hint.unwrap().contains("--radiator NAME"), "{host}");
        }
    }
}
