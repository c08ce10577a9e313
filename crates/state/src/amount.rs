//! Sizes and loads reported by the application.

use crate::encoding::{Malformed, Reader, put_varint};

/// Sums use fixed-point arithmetic at this scale, because a floating-point sum depends on the order
/// of its terms.
const UNITS_PER_ONE: f64 = 4_294_967_296.0;

/// Cap on the units of one amount, so that sums fit in 128 bits.
const UNITS_MAX: u128 = 1 << 95;

/// A finite, non-negative number.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub struct Amount(f64);

impl Eq for Amount {}

impl Amount {
    /// The amount 0.
    pub const ZERO: Self = Self(0.0);

    /// The size and the load of a put.
    pub(crate) const ONE: Self = Self(1.0);

    /// Returns `None` if `value` is negative, infinite or NaN.
    #[must_use]
    #[inline]
    pub fn new(value: f64) -> Option<Self> {
        // Normalises negative zero.
        (value >= 0.0 && value.is_finite()).then_some(Self(value.abs()))
    }

    /// The amount as a float.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }

    /// The amount in fixed-point units of 2^-32. Amounts above 2^63 saturate.
    #[must_use]
    #[inline]
    pub fn units(self) -> u128 {
        let whole = self.0 as u32;
        if f64::from(whole) == self.0 {
            return u128::from(whole) << 32;
        }
        ((self.0 * UNITS_PER_ONE).round() as u128).min(UNITS_MAX)
    }

    /// Converts a sum of fixed-point units back to an amount.
    #[must_use]
    pub fn of_units(units: u128) -> Self {
        Self(units as f64 / UNITS_PER_ONE)
    }

    /// Encodes the float's bits as a byte-swapped varint. Small integers use only the top two or
    /// three bytes of a float, so the swap keeps them short.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_varint(out, self.0.to_bits().swap_bytes());
    }

    #[inline(always)]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let value = f64::from_bits(reader.varint()?.swap_bytes());
        match Self::new(value) {
            Some(amount) if value.is_sign_positive() => Ok(amount),
            _ => Err(Malformed("a size or load is negative or not finite")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn accepts_only_finite_non_negative_numbers() {
        for wrong in [-1.0, f64::NAN, f64::INFINITY, -f64::MIN_POSITIVE] {
            assert_eq!(Amount::new(wrong), None);
            let mut out = Vec::new();
            Amount(wrong).put(&mut out);
            assert!(Amount::read(&mut Reader::new(&out)).is_err(), "{wrong}");
        }
        assert!(Amount::new(-0.0).unwrap().get().is_sign_positive());
    }

    #[test]
    fn sums_of_units_do_not_overflow() {
        let largest = Amount::new(f64::MAX).unwrap().units();
        assert!(largest.checked_mul(1 << 32).is_some());
    }

    #[test]
    fn small_whole_numbers_take_few_bytes() {
        let length = |value: f64| {
            let mut out = Vec::new();
            Amount::new(value).unwrap().put(&mut out);
            out.len()
        };
        assert_eq!([0.0, 1.0, 5.0, 100.0].map(length), [1, 3, 2, 3]);
    }

    proptest! {
        #[test]
        fn encoding_round_trips(value in 0.0..f64::MAX) {
            let amount = Amount::new(value).unwrap();
            let mut out = Vec::new();
            amount.put(&mut out);
            prop_assert_eq!(Amount::read(&mut Reader::new(&out)), Ok(amount));
        }

        #[test]
        fn fixed_point_sums_are_exact(quarters in proptest::collection::vec(0..1_000_000_u32, 0..50)) {
            let units = quarters.iter().map(|&part| Amount::new(f64::from(part) / 4.0).unwrap().units()).sum();
            let sum: f64 = quarters.iter().map(|&part| f64::from(part) / 4.0).sum();
            prop_assert_eq!(Amount::of_units(units).get(), sum);
        }
    }
}
