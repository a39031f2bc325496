use crate::CodeError;

/// Reads a number of up to 19 digits. Unlike `str::parse`, rejects `+7` and `007`, so that an id
/// has one encoding.
pub(crate) fn decode(text: &[u8]) -> Result<u64, CodeError> {
    CodeError::check_length(text.len(), 1, 19)?;

    let mut number = 0_u64;
    for (column, &found) in (1..).zip(text) {
        if !found.is_ascii_digit() {
            return Err(CodeError::Character { column, found, expected: "0-9" });
        }
        // This cannot overflow: a number with 19 digits is below 10^19, which is less than 2^64.
        number = number * 10 + u64::from(found - b'0');
    }

    if text[0] == b'0' && text.len() > 1 {
        return Err(CodeError::LeadingZero);
    }
    Ok(number)
}
