//! Sizes and loads as users' code gives them: finite numbers of 0 or more.

use crate::coding::{Malformed, Reader, put_number};

/// Amounts are summed as whole numbers of this many parts of one: numbers with a fraction are
/// rounded at each step, and so come to another sum in another order.
const UNITS_PER_ONE: f64 = 4_294_967_296.0;

/// Units of a single amount at most, so that no sum of them leaves 128 bits.
const UNITS_MAX: u128 = 1 << 95;

/// A finite number of 0 or more.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub struct Amount(f64);

impl Eq for Amount {}

impl Amount {
    /// Nothing.
    pub const ZERO: Self = Self(0.0);

    /// An amount; `None` for what is negative, infinite or no number.
    #[must_use]
    #[inline]
    pub fn new(value: f64) -> Option<Self> {
        // There are two zeros, of which one has a sign.
        (value >= 0.0 && value.is_finite()).then_some(Self(value.abs()))
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }

    /// The amount in units of 2^-32, of which sums are made. Above 2^63 all amounts count the same.
    #[must_use]
    #[inline]
    pub fn units(self) -> u128 {
        let whole = self.0 as u32;
        if f64::from(whole) == self.0 {
            return u128::from(whole) << 32;
        }
        ((self.0 * UNITS_PER_ONE).round() as u128).min(UNITS_MAX)
    }

    /// What a sum of units comes to.
    #[must_use]
    pub fn of_units(units: u128) -> Self {
        Self(units as f64 / UNITS_PER_ONE)
    }

    /// Appends the amount. The last byte of its 64 bits comes first: those of small whole numbers
    /// are all zero but for the first two or three, and so it takes few bytes.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_number(out, self.0.to_bits().swap_bytes());
    }

    /// Reads what `put` wrote.
    #[inline(always)]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let value = f64::from_bits(reader.number()?.swap_bytes());
        match Self::new(value) {
            Some(amount) if value.is_sign_positive() => Ok(amount),
            _ => Err(Malformed("a size or load is no finite number of 0 or more")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn takes_finite_numbers_of_0_or_more() {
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
        fn reads_what_was_written(value in 0.0..f64::MAX) {
            let amount = Amount::new(value).unwrap();
            let mut out = Vec::new();
            amount.put(&mut out);
            prop_assert_eq!(Amount::read(&mut Reader::new(&out)), Ok(amount));
        }

        #[test]
        fn a_sum_is_what_its_parts_come_to(quarters in proptest::collection::vec(0..1_000_000_u32, 0..50)) {
            let units = quarters.iter().map(|&part| Amount::new(f64::from(part) / 4.0).unwrap().units()).sum();
            let sum: f64 = quarters.iter().map(|&part| f64::from(part) / 4.0).sum();
            prop_assert_eq!(Amount::of_units(units).get(), sum);
        }
    }
}
