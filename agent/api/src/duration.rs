//! Go duration strings such as `"1m30s"`, as used in Consul's JSON, flags and query parameters.
//!
//! The syntax is that of Go's `time.ParseDuration`. A JSON integer is read as nanoseconds, as in
//! Go.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A non-negative duration that is parsed and formatted as in Go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GoDuration(pub Duration);

/// Error for a malformed duration. It uses Go's wording, because clients display it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("time: invalid duration {0:?}")]
pub struct InvalidDuration(pub String);

impl GoDuration {
    /// The newtype name that tells a deserializer to expect a duration.
    pub(crate) const NAME: &'static str = "GoDuration";

    pub const fn from_secs(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// Returns whether the duration is zero. Consul omits zero durations from many responses.
    pub fn is_zero(&self) -> bool {
        self.0.is_zero()
    }
}

impl From<Duration> for GoDuration {
    fn from(duration: Duration) -> Self {
        Self(duration)
    }
}

/// The maximum duration. Go stores nanoseconds in an `i64`.
const MAX_NANOS: u64 = i64::MAX.unsigned_abs();
/// The longest duration that the parser accepts, in nanoseconds.
///
/// COMPAT: Raft log entries in the oldest format can contain [`MAX_NANOS`] rounded up by one. The
/// parser accepts that value and clamps it to the maximum.
const MAX_READ_NANOS: u64 = MAX_NANOS + 1;

/// Returns the length of `unit` in nanoseconds, or `None` for an unknown unit.
fn unit_nanos(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

/// Multiplies the decimal `number` by `unit` nanoseconds.
///
/// Integer arithmetic ensures that formatted durations round-trip. Fractions of a nanosecond are
/// truncated, as in Go.
fn nanos_of(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_number = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit());
    if number == "." || !is_number(whole) || !is_number(fraction) {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // Digits after the 18th decimal place are ignored. They are worth less than a nanosecond in
    // every unit.
    let digits = &fraction[..fraction.len().min(18)];
    let part: u128 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    let scale = 10u128.pow(u32::try_from(digits.len()).ok()?);
    let part = u64::try_from(part * u128::from(unit) / scale).ok()?;
    whole.checked_mul(unit)?.checked_add(part).filter(|nanos| *nanos <= MAX_READ_NANOS)
}

impl FromStr for GoDuration {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidDuration(text.to_owned());
        let mut rest = text.strip_prefix('+').unwrap_or(text);
        if rest == "0" {
            return Ok(Self::default());
        }
        if rest.is_empty() {
            return Err(invalid());
        }
        let mut nanos = 0u64;
        while !rest.is_empty() {
            let digits = rest
                .find(|c: char| !c.is_ascii_digit() && c != '.')
                .filter(|end| *end > 0)
                .ok_or_else(invalid)?;
            let (number, tail) = rest.split_at(digits);
            let end = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
            let (unit, tail) = tail.split_at(end);
            let part = unit_nanos(unit).and_then(|unit| nanos_of(number, unit));
            nanos = part
                .and_then(|part| nanos.checked_add(part))
                .filter(|nanos| *nanos <= MAX_READ_NANOS)
                .ok_or_else(invalid)?;
            rest = tail;
        }
        Ok(Self(Duration::from_nanos(nanos.min(MAX_NANOS))))
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        if nanos == 0 {
            return f.write_str("0s");
        }
        if nanos < 1_000 {
            return write!(f, "{nanos}ns");
        }
        if nanos < 1_000_000 {
            return write!(f, "{}µs", nanos as f64 / 1e3);
        }
        if nanos < 1_000_000_000 {
            return write!(f, "{}ms", nanos as f64 / 1e6);
        }
        let (hours, minutes) = (self.0.as_secs() / 3600, self.0.as_secs() / 60 % 60);
        if hours > 0 {
            write!(f, "{hours}h")?;
        }
        if hours > 0 || minutes > 0 {
            write!(f, "{minutes}m")?;
        }
        write!(f, "{}s", (nanos % 60_000_000_000) as f64 / 1e9)
    }
}

impl Serialize for GoDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = GoDuration;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration such as \"10s\" or integer nanoseconds")
            }
            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                written: D,
            ) -> Result<GoDuration, D::Error> {
                written.deserialize_any(self)
            }
            fn visit_unit<E: de::Error>(self) -> Result<GoDuration, E> {
                Ok(GoDuration::default())
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<GoDuration, E> {
                if text.is_empty() {
                    Ok(GoDuration::default())
                } else {
                    text.parse().map_err(E::custom)
                }
            }
            fn visit_u64<E: de::Error>(self, nanos: u64) -> Result<GoDuration, E> {
                // Durations are stored as strings, and a larger value could not be parsed again.
                if nanos > MAX_NANOS {
                    return Err(E::custom(InvalidDuration(format!("{nanos}ns"))));
                }
                Ok(GoDuration(Duration::from_nanos(nanos)))
            }
            fn visit_i64<E: de::Error>(self, nanos: i64) -> Result<GoDuration, E> {
                u64::try_from(nanos)
                    .map(|nanos| GoDuration(Duration::from_nanos(nanos)))
                    .map_err(|_| E::custom(InvalidDuration(format!("{nanos}ns"))))
            }
            fn visit_f64<E: de::Error>(self, nanos: f64) -> Result<GoDuration, E> {
                if nanos < 0.0 {
                    return Err(E::custom(InvalidDuration(format!("{nanos}ns"))));
                }
                self.visit_u64(nanos as u64)
            }
        }
        deserializer.deserialize_newtype_struct(Self::NAME, Visitor)
    }
}

/// A duration from a configuration file that is serialized in its original spelling, such as `24h`
/// instead of `24h0m0s`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenDuration {
    /// The parsed duration.
    pub value: GoDuration,
    text: String,
}

impl Serialize for WrittenDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for WrittenDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = WrittenDuration;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration such as \"10s\"")
            }
            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                written: D,
            ) -> Result<WrittenDuration, D::Error> {
                written.deserialize_any(self)
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<WrittenDuration, E> {
                let value = GoDuration::deserialize(de::value::StrDeserializer::<E>::new(text))?;
                Ok(WrittenDuration { value, text: text.to_owned() })
            }
            fn visit_u64<E: de::Error>(self, nanos: u64) -> Result<WrittenDuration, E> {
                let value = GoDuration::deserialize(de::value::U64Deserializer::<E>::new(nanos))?;
                Ok(WrittenDuration { value, text: value.to_string() })
            }
        }
        deserializer.deserialize_newtype_struct(GoDuration::NAME, Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_like_go() {
        for (text, printed) in [
            ("10s", "10s"),
            ("90s", "1m30s"),
            ("1h", "1h0m0s"),
            ("1.5s", "1.5s"),
            ("250ms", "250ms"),
            ("1m0.5s", "1m0.5s"),
            ("0", "0s"),
            ("72h", "72h0m0s"),
            ("15us", "15µs"),
            ("1.s.5s", "1.5s"),
            ("1.9ns", "1ns"),
            ("2562047h47m16.854775807s", "2562047h47m16.854775807s"),
            ("2562047h47m16.854775808s", "2562047h47m16.854775807s"),
        ] {
            assert_eq!(text.parse::<GoDuration>().unwrap().to_string(), printed, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations_with_go_message() {
        for text in ["", "10", "s", "1x", "1h-5m", "abc", ".s", "1..2s", "2562047h47m16.854775809s"]
        {
            assert!(text.parse::<GoDuration>().is_err(), "{text:?}");
        }
        assert_eq!(
            "10".parse::<GoDuration>().unwrap_err().to_string(),
            "time: invalid duration \"10\""
        );
    }

    #[test]
    fn rejects_out_of_range_numbers() {
        for json in ["9223372036854775808", "18446744073709551615", "1e300", "-1", "-1.5"] {
            assert!(serde_json::from_str::<GoDuration>(json).is_err(), "{json}");
        }
        let longest: GoDuration = serde_json::from_str("9223372036854775807").unwrap();
        assert_eq!(longest.to_string().parse(), Ok(longest));
    }
}
