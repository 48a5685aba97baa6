//! Number types that are represented exactly, both in a pipeline file and in state.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A non-negative fixed-point number with three decimals, used for CPUs, ratios and thresholds. The
/// value 1,500 means 1.5. TOML and JSON write it as a decimal number; state stores the integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Thousandths(pub u64);

/// The largest value. Up to this value, a double can distinguish every thousandth.
const THOUSANDTHS_MAX: u64 = 1_000_000_000_000_000;

impl Thousandths {
    /// Converts from a whole number.
    pub const fn whole(number: u64) -> Self {
        Self(number * 1000)
    }

    /// Converts to the nearest floating-point number.
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / 1000.0
    }

    fn from_f64(number: f64) -> Option<Self> {
        let nearest = Self((number * 1000.0).round() as u64);
        // Up to the maximum, the division rounds the same way as the parser. So the two differ only
        // if the number has more than three decimals.
        (nearest.0 <= THOUSANDTHS_MAX && nearest.as_f64() == number).then_some(nearest)
    }
}

impl FromStr for Thousandths {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.parse::<f64>().ok().and_then(Self::from_f64);
        number.ok_or_else(|| {
            format!("{text} is not a number of at least 0 with at most three decimals, such as 1.5")
        })
    }
}

impl fmt::Display for Thousandths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_f64().fmt(f)
    }
}

impl Serialize for Thousandths {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_f64(self.as_f64())
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Thousandths {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        let number = f64::deserialize(deserializer)?;
        Self::from_f64(number).ok_or_else(|| {
            de::Error::custom(format!("{number} has more than three decimals or is out of range"))
        })
    }
}

/// Serializes sizes as exact text. [`ByteSize`] itself rounds for display.
pub(crate) mod exact_size {
    use swell_values::units::ByteSize;

    use super::*;

    const UNITS: [(&str, u64); 4] =
        [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

    pub fn serialize<S: Serializer>(size: &ByteSize, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return size.serialize(serializer);
        }
        match UNITS.iter().find(|(_, scale)| size.0 >= *scale && size.0.is_multiple_of(*scale)) {
            Some((unit, scale)) => {
                serializer.collect_str(&format_args!("{}{unit}", size.0 / scale))
            }
            None => serializer.collect_str(&format_args!("{}B", size.0)),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        ByteSize::deserialize(deserializer)
    }
}

/// Like [`exact_size`], but for an optional size.
pub(crate) mod exact_size_if_any {
    use swell_values::units::ByteSize;

    use super::*;

    #[derive(Serialize)]
    #[serde(transparent)]
    struct Exact(#[serde(with = "exact_size")] ByteSize);

    pub fn serialize<S: Serializer>(
        size: &Option<ByteSize>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        size.map(Exact).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<ByteSize>, D::Error> {
        Option::deserialize(deserializer)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::{exact_size, *};

    #[test]
    fn number_with_three_decimals_is_read_exactly_although_no_double_equals_it() {
        for (text, thousandths) in
            [("0", 0), ("1.005", 1005), ("1024.003", 1_024_003), ("1e12", 1_000_000_000_000_000)]
        {
            assert_eq!(text.parse(), Ok(Thousandths(thousandths)), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn each_number_with_three_decimals_is_read_exactly(thousandths in 0..=THOUSANDTHS_MAX, shift in 0..50) {
            let thousandths = thousandths >> shift;
            let text = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
            proptest::prop_assert_eq!(text.parse(), Ok(Thousandths(thousandths)));
        }
    }

    #[test]
    fn size_is_written_in_the_largest_unit_that_is_exact() {
        let written = |text: &str| {
            exact_size::serialize(&text.parse().unwrap(), serde_json::value::Serializer).unwrap()
        };
        assert_eq!(
            ["1024GiB", "1025GiB", "1025MiB", "1025KiB", "1025B"].map(written),
            ["1TiB", "1025GiB", "1025MiB", "1025KiB", "1025B"]
        );
    }

    #[test]
    fn number_that_is_negative_too_large_or_too_fine_is_refused() {
        for text in ["-1", "1e13", "inf", "nan", "1.0005", "1000.0004", "1e-10"] {
            assert!(text.parse::<Thousandths>().is_err(), "{text}");
        }
    }
}
