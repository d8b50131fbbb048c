//! Rates in bytes per second on the command line, such as `10MiB` or `500kB/s`.

use std::fmt;
use std::str::FromStr;

/// The units with their sizes in bytes, largest first.
const UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// The largest rate that Kafka's protocol, which uses doubles, carries exactly.
const RATE_MAX: u64 = 1 << 53;

/// A positive number of bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRate(pub u64);

impl FromStr for ByteRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.strip_suffix("/s").unwrap_or(text);
        let number = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
        let unit = Some(&text[number.len()..]).filter(|unit| !unit.is_empty());
        // `Mb` would be read as megabits.
        let is_unit = |name: &str| {
            let unit = unit.unwrap_or("B");
            name.eq_ignore_ascii_case(unit) && unit.ends_with('B')
        };
        let size = UNITS.iter().find(|(name, _)| is_unit(name));
        let number = number.trim_end().parse::<f64>().ok();
        let bytes = number.zip(size).map(|(number, it)| number * it.1 as f64);
        match bytes {
            Some(bytes) if (1.0..=RATE_MAX as f64).contains(&bytes) => {
                Ok(Self(bytes.round() as u64))
            }
            Some(_) => Err("the rate must be from 1 to 2^53 bytes per second"),
            None => Err("expected bytes per second, such as 65536, 500kB, 10MiB or 1.5GB"),
        }
    }
}

/// Uses the largest unit in which the rate is a whole number.
impl fmt::Display for ByteRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut units = UNITS.iter();
        let unit = units.find(|(_, size)| self.0.is_multiple_of(*size));
        let (name, size) = unit.expect("every rate is a multiple of one byte");
        write!(f, "{}{name}/s", self.0 / size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_shown_exactly_and_can_be_parsed_again() {
        for (text, bytes, shown) in [
            ("1234", 1234, "1234B/s"),
            ("10MiB", 10 << 20, "10MiB/s"),
            ("500 KB/s", 500_000, "500kB/s"),
            ("1.5GiB", 3 << 29, "1536MiB/s"),
        ] {
            assert_eq!([text.parse(), shown.parse()], [Ok(ByteRate(bytes)); 2]);
            assert_eq!(ByteRate(bytes).to_string(), shown);
        }
    }

    #[test]
    fn zero_and_ambiguous_units_are_rejected() {
        for text in ["", "0", "-5", "0.2", "10M", "10Mb", "MiB", "NaN", "1e30"] {
            assert!(text.parse::<ByteRate>().is_err(), "{text}");
        }
    }
}
