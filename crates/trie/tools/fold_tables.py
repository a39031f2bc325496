#!/usr/bin/env python3
"""Generates src/fold/tables.rs: the foldings for which no crate has the data.

    apt-get install unicode-data
    python3 tools/fold_tables.py /usr/share/unicode > src/fold/tables.rs

The sources are the character names in UnicodeData.txt, the properties in PropList.txt, and two
files of the Unicode Collation Algorithm (UTS #10): decomps.txt lists the letters that are variants
of others, and allkeys.txt has the weights.
"""

import re
import sys
from collections import namedtuple
from pathlib import Path

Character = namedtuple("Character", "name category decomposition")
DIRECTORY = Path(sys.argv[1])


def rows(file):
    for line in (DIRECTORY / file).read_text(encoding="utf-8").splitlines():
        if data := line.partition("#")[0].strip():
            yield [field.strip() for field in data.split(";")]


def decode(codes):
    return "".join(chr(int(code, 16)) for code in codes.split())


CHARACTERS = {decode(row[0]): Character(row[1], row[2], row[5]) for row in rows("UnicodeData.txt")}
BY_NAME = {character.name: c for c, character in CHARACTERS.items()}


def with_property(name):
    for codes, value in rows("PropList.txt"):
        if value == name:
            first, _, last = codes.partition("..")
            yield from map(chr, range(int(first, 16), int(last or first, 16) + 1))


def named(pairs):
    return {BY_NAME[name]: BY_NAME[other] for name, other in pairs.items()}


def is_european(c):
    return CHARACTERS[c].name.startswith(("LATIN ", "CYRILLIC "))


def collation_variants():
    """Returns the characters that sort like others, although Unicode does not decompose them.

    Examples are ø, æ, ך, ൻ, and ❶.
    """
    variants = {}
    for code, tag, codes in rows("decomps.txt"):
        c = decode(code)
        name, category, decomposition = CHARACTERS[c]
        is_letter = category in ("Lu", "Ll", "Lo") or name.startswith("CJK RADICAL")
        is_vowel_sign = category == "Mc" and tag == "<sort>"
        is_number = category == "No" and tag == "<circle>"
        if (is_letter or is_vowel_sign or is_number) and not decomposition:
            # In this file, a private-use character stands for "a variant of the previous letter",
            # so remove it.
            variants[c] = re.sub("[\ue000-\uf8ff]", "", decode(codes))
    return variants


# The Latin letters whose names do not contain the letters that users type for them.
SPELLINGS = {
    "ALPHA": "A",
    "ENG": "N",
    "ETH": "D",
    "HWAIR": "HV",
    "IOTA": "I",
    "KRA": "Q",
    "SCHWA": "E",
    "THORN": "TH",
    "WYNN": "W",
}

SHAPES = (
    "AFRICAN|ANGLICANA|BARRED|BLACKLETTER|BOTTOM HALF|BROKEN|CAPITAL|CLOSED|DOTLESS|HALF|INSULAR|"
    "INVERTED|LENIS|LONG|OPEN|REVERSED|SCRIPT|SIDEWAYS|SMALL|STRAIGHT|STRETCHED|TOP HALF|TURNED"
)
LETTER = re.compile(
    rf"(?P<script>LATIN|CYRILLIC) (?P<case>CAPITAL |SMALL |)(?:CAPITAL )?LETTER (?:(?:{SHAPES}) )*"
    r"(?P<base>.+?)(?: BAR| DIGRAPH)?(?P<marks> (?:WITH|PRECEDED BY) .*)?"
)


def base_letter(name):
    """Returns the base letter that a character's name mentions.

    For example, ɓ is B WITH HOOK, ɛ is OPEN E, and қ is KA WITH DESCENDER.
    """
    letter = LETTER.fullmatch(name)
    if not letter:
        return None

    if letter["script"] == "CYRILLIC":
        # Without marks, a shape such as REVERSED makes another letter.
        return letter["marks"] and BY_NAME.get(name.removesuffix(letter["marks"]))

    base = SPELLINGS.get(letter["base"], letter["base"])
    if len(base) > 2:
        return None
    return base if letter["case"] == "CAPITAL " else base.lower()


def letters():
    table = {
        c: base_letter(name)
        for c, (name, _, decomposition) in CHARACTERS.items()
        if not decomposition
    }
    table = {c: base for c, base in table.items() if base}
    # In the Quran, these two small letters are vowel marks, so remove them like other marks.
    table |= {BY_NAME["ARABIC SMALL WAW"]: "", BY_NAME["ARABIC SMALL YEH"]: ""}
    return table | {c: base for c, base in collation_variants().items() if is_european(c)}


def variants():
    table = {c: base for c, base in collation_variants().items() if not is_european(c)}

    for c, (name, _, decomposition) in CHARACTERS.items():
        if decomposition:
            continue
        if name.startswith("KATAKANA ") and (
            hiragana := BY_NAME.get(name.replace("KATAKANA", "HIRAGANA"))
        ):
            table[c] = hiragana
        if name.startswith("ARABIC LETTER ALEF W"):
            table[c] = BY_NAME["ARABIC LETTER ALEF"]

    # Unicode has no data for the following variants. The keyboards for Arabic, Persian, Urdu, and
    # Kurdish have different characters for letters that look the same in most positions, and
    # writers mix them.
    arabic = {
        "YEH": ["ALEF MAKSURA", "FARSI YEH", "YEH BARREE"],
        "KAF": ["KEHEH", "SWASH KAF"],
        "HEH": ["AE", "HEH DOACHASHMEE", "HEH GOAL", "TEH MARBUTA", "TEH MARBUTA GOAL"],
    }
    for letter, forms in arabic.items():
        table |= named({f"ARABIC LETTER {form}": f"ARABIC LETTER {letter}" for form in forms})

    for mark in "KATAKANA-HIRAGANA VOICED SOUND MARK", "KATAKANA-HIRAGANA SEMI-VOICED SOUND MARK":
        table |= named({mark: f"COMBINING {mark}"})

    return table | named({"DEVANAGARI SIGN CANDRABINDU": "DEVANAGARI SIGN ANUSVARA"})


APOSTROPHE = re.compile(
    r"MODIFIER LETTER (APOSTROPHE|PRIME|(TURNED|REVERSED) COMMA|(LEFT|RIGHT) HALF RING"
    r"|VERTICAL LINE|(ACUTE|GRAVE) ACCENT)"
    r"|(REVERSED )?PRIME|ACUTE ACCENT|ARMENIAN APOSTROPHE|HEBREW PUNCTUATION GERESH"
    r"|LATIN \w+ LETTER SALTILLO"
    r"|GREEK (TONOS|KORONIS|PSILI)|HEAVY .*SINGLE .*QUOTATION MARK ORNAMENT"
)
QUOTE = re.compile(
    r"MODIFIER LETTER DOUBLE (APOSTROPHE|PRIME)|(REVERSED )?DOUBLE PRIME"
    r"|HEBREW PUNCTUATION GERSHAYIM"
    r"|HEAVY .*DOUBLE .*QUOTATION MARK ORNAMENT"
)
SENTENCE_MARK = re.compile(
    r"(?:ARABIC|ARMENIAN|ETHIOPIC|IDEOGRAPHIC) (COMMA|FULL STOP|QUESTION MARK|SEMICOLON)"
)
BRACKET = re.compile(r"(?:MEDIUM|HEAVY) (?:FLATTENED )?(.* (PARENTHESIS|CURLY BRACKET)) ORNAMENT")
UNTYPED = re.compile(
    r"(COPYRIGHT|REGISTERED) SIGN|SOUND RECORDING COPYRIGHT|COPYLEFT SYMBOL|INVERTED \w+ MARK"
)


def punctuation():
    table = {c: "-" for c in with_property("Dash")}
    table |= {
        c: "'" if "SINGLE" in CHARACTERS[c].name else '"' for c in with_property("Quotation_Mark")
    }

    for c, (name, category, decomposition) in CHARACTERS.items():
        # Remove signs such as ™ and ℠. Their compatibility forms are letters, which would become
        # part of the word before them.
        is_raised_sign = category == "So" and re.fullmatch(r"<super>( 00..)+", decomposition)
        if is_raised_sign or UNTYPED.fullmatch(name):
            table[c] = ""
        elif APOSTROPHE.fullmatch(name):
            table[c] = "'"
        elif QUOTE.fullmatch(name):
            table[c] = '"'
        elif mark := SENTENCE_MARK.fullmatch(name) or BRACKET.fullmatch(name):
            table[c] = BY_NAME[mark[1]]

    table |= named({"FRACTION SLASH": "SOLIDUS", "DIVISION SLASH": "SOLIDUS", "WAVE DASH": "TILDE"})
    # This quotation mark is single, although its name does not say so.
    return table | named({"FULLWIDTH APOSTROPHE": "APOSTROPHE"})


def fillers():
    """Returns the characters that only stretch a word, such as the tatweel of Arabic."""
    weightless = (decode(row[0]) for row in rows("allkeys.txt") if row[1:] == ["[.0000.0000.0000]"])
    return {c: "" for c in weightless if CHARACTERS[c].category in ("Lm", "Po")}


def literal(text):
    """Escapes all but ASCII, so that editors neither reorder nor normalize the table."""
    return "".join(
        "\\" + c if c == '"' else c if c.isascii() else f"\\u{{{ord(c):x}}}" for c in text
    )


def print_table(name, doc, table):
    print(f"\n/// {doc}\n#[rustfmt::skip]\npub(super) static {name}: &[(char, &str)] = &[")
    for c, replacement in sorted(table.items()):
        if not c.isascii() and replacement != c:
            print(
                f"    ('{literal(c)}', \"{literal(replacement)}\"), // {CHARACTERS[c].name.lower()}"
            )
    print("];")


version = re.search(r"\d+\.\d+", (DIRECTORY / "decomps.txt").read_text(encoding="utf-8"))[0]
print(f"//! Generated by `tools/fold_tables.py` from the data of Unicode {version}. Do not edit.")
print("//!\n//! Each table is sorted by character.")
print_table("LETTERS", "Letters with diacritics that do not decompose, and ligatures.", letters())
print_table("VARIANTS", "Other forms of the letters of other scripts, and of numbers.", variants())
print_table(
    "PUNCTUATION", "Punctuation with its ASCII form, and signs that users leave out.", punctuation()
)
print_table("FILLERS", "Characters that only stretch a word.", fillers())
