//! Compares patterns with the recorded results of RE2/J, and checks the limits.

use super::{Alphabet, Pattern};

/// `tests/fixtures/re2/Corpus.java` describes the file, and generates larger ones for `RE2_CORPUS`.
#[test]
fn patterns_are_accepted_and_match_as_in_re2j() {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/re2/corpus.tsv");
    let corpus = std::fs::read_to_string(std::env::var("RE2_CORPUS").as_deref().unwrap_or(default)).unwrap();
    let (names, cases) = corpus.split_once('\n').unwrap();
    let names = names.replace(r"\n", "\n");
    assert!(cases.lines().count() >= 500);
    let mut differences = Vec::new();
    for (text, expected) in cases.lines().map(|line| line.split_once('\t').unwrap()) {
        let mut actual = "refused".to_owned();
        if let (Ok(general), Ok(for_topics)) =
            (Pattern::compile_re2(text, Alphabet::Unicode), Pattern::for_topics(text))
        {
            let mut matches = 0u64;
            for (bit, name) in names.split('\t').enumerate() {
                let is_match = general.is_match(name);
                assert!(!name.is_ascii() || for_topics.is_match(name) == is_match, "{text} on {name:?}");
                matches |= u64::from(is_match) << bit;
            }
            actual = format!("{matches:x}");
        }
        if actual != expected {
            differences.push(format!("{text}\t{actual}, expected {expected}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn released_syntax_beyond_re2_still_matches_whole_names() {
    for text in ["(?x) a a", "a*+", r"\u0061\Qa\E"] {
        let pattern = Pattern::for_topics(text).unwrap();
        assert!(pattern.is_match("aa") && !pattern.is_match("aab"), "{text}");
    }
    assert!(Pattern::for_topics("a)|(b").is_err());
}

#[test]
fn large_subscriptions_are_accepted() {
    let listed: Vec<_> = (0..1500).map(|number| format!("(orders-{number})")).collect();
    let nested = format!("{}orders-7{}", "(x|y?".repeat(64), ")+".repeat(64));
    for text in [listed.join("|").as_str(), &nested, r"(?i)[\pL\pN-]{1,1000}", r"\C+"] {
        assert!(Pattern::for_topics(text).unwrap().is_match("orders-7"), "{text:.40}");
    }
}

#[test]
fn a_refusal_names_its_cause() {
    for (text, cause) in [
        ("a(?!b)".to_owned(), "lookaround is not supported at byte 4"),
        ("a".repeat(32_768), "longer than 32767 bytes"),
        ("(".repeat(30_000), "nested too deeply"),
        (format!("a{}", "+(?i)".repeat(6000)), "nested too deeply"),
        ("((a{1000}){1000}){1000}".to_owned(), "when compiled"),
        (r"\pL".repeat(10_000), "too many large character classes"),
        ("[:a".repeat(10_000), "too many large character classes"),
    ] {
        let message = Pattern::new(&text).unwrap_err().message.unwrap();
        assert!(message.contains(cause), "{text:.40}: {message}");
    }
}
