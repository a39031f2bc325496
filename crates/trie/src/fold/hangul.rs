//! Writes Korean as the keys that are pressed for it on the standard keyboard (two-set layout).
//!
//! While a user types 과자, the text is ㄱ, 고, 과, 괒, and 과자. Unicode's decomposition does not make
//! these prefixes of each other: it has different letters for a consonant at the start of a
//! syllable, at its end, and alone, and one letter for some pairs of keys.

/// The standalone forms of the initial consonants (from U+1100), the vowels (from U+1161), and the
/// final consonants (from U+11A8), in code point order. NFC normalization never composes these
/// forms into syllables.
const INITIALS: &str = "ㄱㄲㄴㄷㄸㄹㅁㅂㅃㅅㅆㅇㅈㅉㅊㅋㅌㅍㅎ";
const VOWELS: &str = "ㅏㅐㅑㅒㅓㅔㅕㅖㅗㅘㅙㅚㅛㅜㅝㅞㅟㅠㅡㅢㅣ";
const FINALS: &str = "ㄱㄲㄳㄴㄵㄶㄷㄹㄺㄻㄼㄽㄾㄿㅀㅁㅂㅄㅅㅆㅇㅈㅊㅋㅌㅍㅎ";

/// Returns the keystrokes that type a decomposed Korean letter, or `None` if `c` needs no
/// replacement.
pub(crate) fn keys(c: char) -> Option<&'static str> {
    let (letters, first) = match c {
        '\u{1100}'..='\u{1112}' => (INITIALS, 0x1100),
        '\u{1161}'..='\u{1175}' => (VOWELS, 0x1161),
        '\u{11a8}'..='\u{11c2}' => (FINALS, 0x11a8),
        _ => return pair(c),
    };
    // Each letter takes three bytes in UTF-8.
    let letter = &letters[3 * (c as usize - first)..][..3];
    letter.chars().find_map(pair).or(Some(letter))
}

/// Returns the keystrokes for a letter that is typed with two keys. The archaic letters U+111A and
/// U+1121 are listed because the width rule produces them from the halfwidth forms of ㅀ and ㅄ.
fn pair(c: char) -> Option<&'static str> {
    Some(match c {
        'ㄳ' => "ㄱㅅ",
        'ㄵ' => "ㄴㅈ",
        'ㄶ' => "ㄴㅎ",
        'ㄺ' => "ㄹㄱ",
        'ㄻ' => "ㄹㅁ",
        'ㄼ' => "ㄹㅂ",
        'ㄽ' => "ㄹㅅ",
        'ㄾ' => "ㄹㅌ",
        'ㄿ' => "ㄹㅍ",
        'ㅀ' | '\u{111a}' => "ㄹㅎ",
        'ㅄ' | '\u{1121}' => "ㅂㅅ",
        'ㅘ' => "ㅗㅏ",
        'ㅙ' => "ㅗㅐ",
        'ㅚ' => "ㅗㅣ",
        'ㅝ' => "ㅜㅓ",
        'ㅞ' => "ㅜㅔ",
        'ㅟ' => "ㅜㅣ",
        'ㅢ' => "ㅡㅣ",
        _ => return None,
    })
}
