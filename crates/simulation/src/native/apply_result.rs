//! Decodes the apply result of a proposed entry (docs/internals/formats.md).

use std::collections::BTreeMap;

/// The verdict on a command in a refused mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A duplicate: the command already took effect at this position.
    Known(u64),
    /// The command was cancelled.
    Cancelled,
    /// The client must resend the command.
    SendAgain,
    /// The leader must execute the command again, against the current value.
    RunAgain,
}

/// The engine's report on an applied entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ApplyResult {
    /// The verdicts for each refused mutation, by its position in the entry.
    pub refused: BTreeMap<u64, Vec<Answer>>,
    /// The entry's index, if it requested checksums.
    pub checked: Option<u64>,
}

impl ApplyResult {
    /// Decodes the payload of an apply result event. Returns `None` if it is malformed.
    pub fn read(bytes: &[u8]) -> Option<ApplyResult> {
        let mut result = ApplyResult::default();
        let mut reader = Reader(bytes);
        while !reader.0.is_empty() {
            match (reader.varint()?, reader.varint()?) {
                (1, position) => {
                    let count = reader.varint()?;
                    let answers = (0..count).map(|_| reader.answer());
                    result
                        .refused
                        .insert(position, answers.collect::<Option<_>>()?);
                }
                (2, _) if reader.varint()? == 6 => result.checked = Some(reader.varint()?),
                _ => return None,
            }
        }
        Some(result)
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn varint(&mut self) -> Option<u64> {
        let mut varint = 0;
        for position in 0.. {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            varint |= u64::from(byte & 0x7f).checked_shl(7 * position)?;
            if byte & 0x80 == 0 {
                break;
            }
        }
        Some(varint)
    }

    fn answer(&mut self) -> Option<Answer> {
        match self.varint()? {
            0 => {
                let (kind, length) = (self.varint()?, self.varint()?);
                let (result, rest) = self.0.split_at_checked(length as usize)?;
                self.0 = rest;
                if kind != 0 {
                    return Some(Answer::Cancelled);
                }
                // The result of a put is one byte.
                Some(Answer::Known(
                    result.try_into().map_or(0, u64::from_le_bytes),
                ))
            }
            // Ranges never move here, so the verdicts for range transfers cannot occur.
            2 | 5 => Some(Answer::SendAgain),
            7 => Some(Answer::RunAgain),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_refusals_and_rejects_truncated_input() {
        let mut bytes = vec![1, 3, 4, 0, 0, 8];
        bytes.extend(300_u64.to_le_bytes());
        bytes.extend([2, 5, 7]);
        bytes.extend([2, 4, 6, 0x85, 0x02]);
        let result = ApplyResult::read(&bytes).unwrap();
        let answers = [
            Answer::Known(300),
            Answer::SendAgain,
            Answer::SendAgain,
            Answer::RunAgain,
        ];
        assert_eq!(result.refused[&3], answers);
        assert_eq!(result.checked, Some(261));
        assert_eq!(ApplyResult::read(&[]), Some(ApplyResult::default()));
        for length in [1, 2, 5, 10, bytes.len() - 1] {
            assert_eq!(ApplyResult::read(&bytes[..length]), None);
        }
    }
}
