use super::*;

const MAX_BYTES: usize = 4 << 20;

#[test]
fn ordinary_expressions_compile() {
    for (pattern, text) in [
        (r"(?i)^[\w-]+\.[\w.-]+$", "Web-1.Example.org"),
        (r"(?i)^[\p{L}\p{N}]+-\pL+[^/]*$", "Ünï7-x"),
        (r"(?i)begin[\s\S]*end", "BEGIN\nEND"),
        (&r"[\w\W]{0}".repeat(400), ""),
        (&"(?i)[a-z0-9]".repeat(100), &"A".repeat(100)),
    ] {
        assert!(Compiler::new(MAX_BYTES).compile(pattern).unwrap().is_match(text), "{pattern}");
    }
}

#[test]
fn rejects_costly_case_folding_of_large_classes() {
    for class in [
        r"[\s\S]",
        r"[\x00-\x{10FFFF}]",
        r"\p{Any}",
        r"\P{Any}",
        r"[\Wb]",
        r"[[:^alpha:]]",
        r"[\D&&a]",
        r"[\p{Any}--\pL]",
    ] {
        let classes = format!("{class}{{0}}").repeat(8);
        for pattern in [format!("(?i){classes}"), format!("a|(?si:({classes})+)")] {
            let result = Compiler::new(MAX_BYTES).compile(&pattern);
            assert_eq!(result.err(), Some(PatternError::TooCostly), "{pattern}");
        }
    }
}

#[test]
fn expressions_share_one_budget() {
    let mut compiler = Compiler::new(MAX_BYTES);
    let pattern = r"\pL{0}".repeat(100);
    compiler.compile(&pattern).unwrap();
    assert_eq!(compiler.compile(&pattern).err(), Some(PatternError::TooCostly));
}

fn compile(pattern: &str) -> Regex {
    let compiled = Compiler::new(MAX_BYTES).compile(pattern);
    compiled.unwrap_or_else(|error| panic!("{pattern}: {error}"))
}

/// Expressions in Go's syntax, each with a text and its first match.
const GO_MATCHES: &[(&str, &str, Option<&str>)] = &[
    // Perl classes and word boundaries
    (r"\w+", "éab_1é", Some("ab_1")),
    (r"\W", "aé", Some("é")),
    (r"\d", "٤", None),
    (r"\D", "4٤", Some("٤")),
    (r"\s", "\u{b}\u{a0}", None),
    (r"\S", " \u{b}", Some("\u{b}")),
    (r"[^\S\n]+", "a\n \t", Some(" \t")),
    (r"\bab\b", "éabé", Some("ab")),
    (r"\Ba", "éa", None),
    (r"\b{start}", "a{start}", Some("{start}")),
    // Escapes
    (r"\<b\>", "<b>", Some("<b>")),
    (r"\_\ \/\#", "_ /#", Some("_ /#")),
    (r"\101\0\0123", "A\0\n3", Some("A\0\n3")),
    (r"\x41\xe9\x{1F600}", "Aé😀", Some("Aé😀")),
    (r"\a\f\t\n\r\v", "\u{7}\u{c}\t\n\r\u{b}", Some("\u{7}\u{c}\t\n\r\u{b}")),
    (r"\Qa.b\E+", "axb a.bb", Some("a.bb")),
    (r"\Q(\d", r"(\d", Some(r"(\d")),
    (r"a\x{D800}?", "a", Some("a")),
    // Repetition
    ("{", "a{b", Some("{")),
    ("a{,2}", "aa{,2}", Some("a{,2}")),
    ("a{1, 2}", "aa{1, 2}", Some("a{1, 2}")),
    ("a{01}", "a{01}", Some("a{01}")),
    ("${x}", "x", None),
    ("a{2}b{1,}c{1,2}?", "aabbcc", Some("aabbc")),
    ("ab??", "ab", Some("a")),
    ("^*a]}", "a]}", Some("a]}")),
    // Brackets
    (r"[\w-.]+/", "a-1.b/c", Some("a-1.b/")),
    ("[[]", "a[", Some("[")),
    ("[]a]+", "b]a", Some("]a")),
    ("[^]a]", "]ab", Some("b")),
    ("[a[b]]", "b[]", Some("[]")),
    ("[a&&b]+", "a&b", Some("a&b")),
    ("[a~~b]+", "a~b", Some("a~b")),
    ("[+--]+", "+,-.", Some("+,-")),
    ("[a-c-e]+", "d-be", Some("-be")),
    ("[a-]+", "-a", Some("-a")),
    ("[[:alpha:][:^ascii:]]+", "1aé", Some("aé")),
    ("[[:]+", "a[:", Some("[:")),
    (r"[\x{D000}-\x{DFFF}\x{D800}-\x{D900}]", "a\u{d7ff}", Some("\u{d7ff}")),
    // Unicode classes
    (r"\pL\p{Greek}", "1éα", Some("éα")),
    (r"\p{^Greek}", "αa", Some("a")),
    (r"[\P{^Greek}\p{Cs}]", "aα", Some("α")),
    // Flags and groups
    ("(?i)a(?-i)b", "ABAb", Some("Ab")),
    ("(?i:a)b", "ABAb", Some("Ab")),
    ("((?i)a)b", "ABAb", Some("Ab")),
    ("(?i)(?-i:a)b", "ABaB", Some("aB")),
    ("a(?i)|b", "AB", Some("B")),
    ("(?ii)(?)a", "A", Some("A")),
    ("a(?i)+b", "AaaB", Some("aaB")),
    ("a+(?i)?", "aa", Some("aa")),
    ("(?U)a+b+?", "abb", Some("abb")),
    ("(?U)a+", "aa", Some("a")),
    ("(?s)a.(?m)^b$", "a\nb\n", Some("a\nb")),
    ("a$", "a\n", None),
    ("(?P<1>a)(?<n>b)(?P<n>c)", "abc", Some("abc")),
];

#[test]
fn expressions_have_the_meaning_of_go() {
    for (pattern, text, expected) in GO_MATCHES {
        assert!(go_syntax::translate(pattern).is_ok(), "{pattern}");
        let found = compile(pattern).find(text).map(|found| found.as_str());
        assert_eq!(found, *expected, "{pattern}");
    }
}

#[test]
fn capture_groups_keep_their_numbers_and_names() {
    let regex = compile(r"\b(?P<2x>a)(?i:b)(?<name>c)(?P<name>d)");
    assert_eq!(regex.replace("aBcd", "$3${name}$1"), "dca");
}

#[test]
fn syntax_errors_use_the_wording_of_go() {
    for (pattern, expected) in [
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `)`"),
        ("[a-", "missing closing ]: `[a-`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("a|*", "missing argument to repetition operator: `*`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?<=a)", "invalid named capture: `(?<=a)`"),
        ("a\\", "trailing backslash at end of expression: `\\`"),
    ] {
        let error = Compiler::new(MAX_BYTES).compile(pattern).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn stored_expressions_outside_go_syntax_keep_working() {
    for (pattern, text) in [
        ("(?x) a b # comment\n", "ab"),
        (r"(?u)^\w\u00e9$", "éé"),
        (r"\p{sc=Greek}", "α"),
        ("^a{2}{2}$", "aaaa"),
        ("^a{1,1001}$", "a"),
        (r"^[\pL--\p{Greek}]$", "a"),
    ] {
        assert!(go_syntax::translate(pattern).is_err(), "{pattern}");
        assert!(compile(pattern).is_match(text), "{pattern}");
    }
}

#[test]
fn anchored_expressions_match_whole_values() {
    let mut parser = AnchoredParser::default();
    for (pattern, matching, other) in
        [("a|b", "b", "ab"), (r"\Qa)", "a)", "a))"), (r"[.-\w]+", "a-b.c", "é")]
    {
        let regex = Regex::new(&parser.parse(pattern).unwrap().translation).unwrap();
        assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
    }
    assert!(parser.parse("a)|(b").is_err());
}
