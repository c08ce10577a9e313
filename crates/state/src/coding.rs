//! Numbers and bytes as entries and snapshots hold them, and the one reader of both.
//!
//! A number has seven bits in each byte, the lowest first; all bytes but the last have the highest
//! bit set. Bytes stand behind their length. Every number has one form, so that equal contents are
//! equal bytes. Nothing that is read makes the reader panic, and it allocates nothing.

/// Bytes of the longest number.
const NUMBER_BYTES_MAX: usize = 10;

/// What was read ends before it is complete.
pub(crate) const ENDS_EARLY: Malformed = Malformed("it ends early");

/// What is wrong with bytes that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub(crate) &'static str);

/// Appends a number.
pub(crate) fn put_number(out: &mut Vec<u8>, number: u64) {
    let mut rest = number;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends bytes behind their length.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads what the functions above wrote, from the front.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// A reader of these bytes.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Whether all was read.
    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// How many bytes are left.
    pub(crate) fn left(&self) -> usize {
        self.rest.len()
    }

    /// The next number.
    ///
    /// What reads a line is inlined all the way: handed back through memory, its parts take longer.
    #[inline(always)]
    pub(crate) fn number(&mut self) -> Result<u64, Malformed> {
        let (number, length) = match *self.rest {
            // Nearly all numbers are as short as this.
            [number @ 0..0x80, ..] => (number.into(), 1),
            _ => long_number(self.rest)?,
        };
        self.rest = &self.rest[length..];
        Ok(number)
    }

    /// The next number, which has 32 bits at most.
    #[inline(always)]
    pub(crate) fn short_number(&mut self) -> Result<u32, Malformed> {
        u32::try_from(self.number()?).map_err(|_| Malformed("a number has more than 32 bits"))
    }

    /// All that is left.
    pub(crate) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    /// The next bytes, which stand behind their length.
    #[inline(always)]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = usize::try_from(self.number()?).map_err(|_| ENDS_EARLY)?;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(ENDS_EARLY)?;
        self.rest = rest;
        Ok(bytes)
    }
}

/// A number of several bytes, and how many these are.
#[inline(always)]
fn long_number(bytes: &[u8]) -> Result<(u64, usize), Malformed> {
    let mut number = 0;
    for (at, &byte) in bytes.iter().enumerate().take(NUMBER_BYTES_MAX) {
        let bits = u64::from(byte & 0x7f);
        if at == NUMBER_BYTES_MAX - 1 && byte > 1 {
            return Err(Malformed("a number has more than 64 bits"));
        }
        number |= bits << (7 * at);
        if byte < 0x80 {
            if byte == 0 {
                return Err(Malformed("a number is longer than it need be"));
            }
            return Ok((number, at + 1));
        }
    }
    Err(ENDS_EARLY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(bytes: &[u8]) -> Result<u64, Malformed> {
        Reader::new(bytes).number()
    }

    #[test]
    fn each_number_has_one_form() {
        assert_eq!(
            read(&[0x80, 0x00]).unwrap_err().0,
            "a number is longer than it need be"
        );
        let mut largest = Vec::new();
        put_number(&mut largest, u64::MAX);
        assert_eq!(
            (largest.len(), read(&largest)),
            (NUMBER_BYTES_MAX, Ok(u64::MAX))
        );
        largest[9] = 2;
        assert_eq!(
            read(&largest).unwrap_err().0,
            "a number has more than 64 bits"
        );
        largest[9] = 0x81;
        assert_eq!(
            read(&largest).unwrap_err().0,
            "a number has more than 64 bits"
        );
    }

    #[test]
    fn a_length_that_nothing_stands_behind_is_refused() {
        let mut bytes = Vec::new();
        put_number(&mut bytes, u64::MAX);
        assert_eq!(Reader::new(&bytes).bytes(), Err(ENDS_EARLY));
        assert_eq!(Reader::new(&[3, 1, 2]).bytes(), Err(ENDS_EARLY));
    }

    proptest! {
        #[test]
        fn reads_what_was_written(numbers: Vec<u64>, bytes: Vec<u8>) {
            let mut out = Vec::new();
            for &number in &numbers {
                put_number(&mut out, number);
            }
            put_bytes(&mut out, &bytes);
            let mut reader = Reader::new(&out);
            for &number in &numbers {
                prop_assert_eq!(reader.number(), Ok(number));
            }
            prop_assert_eq!(reader.bytes(), Ok(&bytes[..]));
            prop_assert!(reader.is_empty());
        }
    }
}
