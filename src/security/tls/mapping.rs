//! `ssl.principal.mapping.rules` (KIP-371): from a certificate's subject to a user name.
//!
//! Rules are separated by commas. Each is `DEFAULT`, which keeps the subject, or
//! `RULE:pattern/replacement/`, optionally followed by `L` or `U` to change the case. The first
//! rule whose pattern matches the whole subject applies. Kafka skips a malformed rule; here it is
//! an error, because a later rule would then assign another name.

use super::java_pattern;
use fancy_regex::{Captures, Regex};

/// The Kelvin sign and the long s, which `(?i)` would take for ASCII letters, unlike in Java.
const FOLDED_TO_ASCII: [char; 2] = ['\u{212A}', '\u{17F}'];

pub(super) struct MappingRules(Vec<Rule>);

enum Rule {
    Default,
    Replace { whole: Box<Regex>, pattern: Box<Regex>, replacement: Vec<Piece>, change_case: fn(&str) -> String },
}

enum Piece {
    Literal(char),
    Group(usize),
}

impl MappingRules {
    pub fn parse(mut text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        while !text.trim().is_empty() {
            if let Some(rest) = text.trim_start().strip_prefix("RULE:") {
                text = rest;
                let pattern = take_until_slash(&mut text)?;
                let replacement = take_until_slash(&mut text)?;
                rules.push(Rule::new(pattern, replacement, take_until_comma(&mut text))?);
                continue;
            }
            match take_until_comma(&mut text) {
                "DEFAULT" => rules.push(Rule::Default),
                "" => {}
                other => return Err(format!("`{other}` is neither DEFAULT nor RULE:pattern/replacement/")),
            }
        }
        if rules.is_empty() { Err("there is no rule".to_owned()) } else { Ok(Self(rules)) }
    }

    /// The user name for a subject. `None` if no rule matches, or if the name would be empty.
    pub fn apply(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            if rule.matches(subject)? {
                return rule.apply(subject).filter(|name| !name.is_empty());
            }
        }
        None
    }
}

impl Rule {
    fn new(pattern: &str, replacement: &str, flag: &str) -> Result<Self, String> {
        let unsupported = |why: &str| format!("the pattern `{pattern}` is not supported: {why}");
        let compile = |text: &str| Regex::new(text).map(Box::new).map_err(|error| unsupported(&error.to_string()));
        let pattern = &java_pattern::translate(pattern).map_err(unsupported)?;
        let change_case: fn(&str) -> String = match flag {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(format!("`{flag}` follows a rule instead of L or U")),
        };
        let whole = compile(&format!("^(?:{pattern})$"))?;
        let replacement = parse_replacement(replacement, &whole)
            .ok_or_else(|| format!("`{replacement}` refers to a group that the pattern lacks"))?;
        Ok(Self::Replace { whole, pattern: compile(pattern)?, replacement, change_case })
    }

    /// Whether the rule matches. `None` if Java's result is unknown, as after too much
    /// backtracking; then no later rule may apply.
    fn matches(&self, subject: &str) -> Option<bool> {
        match self {
            Self::Default => Some(true),
            Self::Replace { whole, .. }
                if subject.contains(FOLDED_TO_ASCII) && java_pattern::has_flag(whole.as_str(), 'i') =>
            {
                None
            }
            Self::Replace { whole, .. } => whole.is_match(subject).ok(),
        }
    }

    /// Replaces every match like Java's `replaceAll`, which also counts an empty match directly
    /// after another one. This matters only for patterns without `^` and `$`.
    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace { pattern, replacement, change_case, .. } = self else { return Some(subject.to_owned()) };
        let mut name = String::new();
        let mut copied = 0;
        let mut from = 0;
        while from <= subject.len()
            && let Some(groups) = pattern.captures_from_pos(subject, from).ok()?
        {
            let found = groups.get(0)?;
            name.push_str(&subject[copied..found.start()]);
            expand(replacement, &groups, &mut name);
            copied = found.end();
            from = copied
                + if found.as_str().is_empty() {
                    subject[copied..].chars().next().map_or(1, char::len_utf8)
                } else {
                    0
                };
        }
        Some(change_case(&(name + &subject[copied..])))
    }
}

fn expand(replacement: &[Piece], groups: &Captures<'_, str>, name: &mut String) {
    for piece in replacement {
        match piece {
            Piece::Literal(character) => name.push(*character),
            Piece::Group(index) => name.extend(groups.get(*index).map(|group| group.as_str())),
        }
    }
}

/// Java's syntax: `$1` and `${name}` are groups, and a backslash quotes the next character.
fn parse_replacement(text: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        pieces.push(match character {
            '\\' => Piece::Literal(characters.next()?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|next| *next != '}').collect();
                Piece::Group(pattern.capture_names().position(|group| group == Some(&name))?)
            }
            '$' => {
                // The longest number that names a group. Without one, Kafka keeps the `$`.
                let mut group = None;
                while let Some(digit) = characters.peek().and_then(|next| next.to_digit(10))
                    && let index = group.unwrap_or(0) * 10 + digit as usize
                    && index < pattern.captures_len()
                {
                    group = Some(index);
                    characters.next();
                }
                group.map_or(Piece::Literal('$'), Piece::Group)
            }
            _ => Piece::Literal(character),
        });
    }
    Some(pieces)
}

fn take_until_slash<'a>(text: &mut &'a str) -> Result<&'a str, &'static str> {
    let mut is_quoted = false;
    let split = text.split_once(|character| {
        let is_end = character == '/' && !is_quoted;
        is_quoted = character == '\\' && !is_quoted;
        is_end
    });
    let (taken, rest) = split.ok_or("a rule lacks a `/` after its pattern or its replacement")?;
    *text = rest;
    Ok(taken)
}

fn take_until_comma<'a>(text: &mut &'a str) -> &'a str {
    let (taken, rest) = text.split_once(',').unwrap_or((*text, ""));
    *text = rest;
    taken.trim()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_names_the_user() {
        for (rules, name) in [
            ("DEFAULT", Some("CN=Zoë,OU=a/b")),
            ("RULE:^CN=(.*?),OU=x$/$1/, RULE:^CN=(.*?),OU=(.*)$/$1_at_$2/U,DEFAULT", Some("ZOË_AT_A/B")),
            (r"RULE:^CN=(?<user>[^,]+),OU=a\/b$/${user}\/$12$7/L", Some("zoë/zoë2$7")),
            ("RULE:.*/x/", Some("xx")),
            ("RULE:CN=Zoë/admin/", None),
            ("RULE:^.*$//,DEFAULT", None),
        ] {
            assert_eq!(MappingRules::parse(rules).unwrap().apply("CN=Zoë,OU=a/b").as_deref(), name, "{rules}");
        }
    }

    #[test]
    fn patterns_have_their_meaning_in_java() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "a-b.c", "é"),
            (r"[a-c-e]+", "a-e", "d"),
            (r"[+--]", ",", "."),
            (r"[^]\d~~]", "a", "]"),
            (r"[\w&&[^b]]", "a", "b"),
            (r"\d\s\W", "1 é", "٣ é"),
            (r"\p{Alpha}\P{Digit}", "ab", "éb"),
            (r"\p{L}\pL\h", "éa ", "éaa"),
            (r"\Qa.(\E\<\=\,\ \@", "a.(<=, @", "ab(<=, @"),
            (r"(?!admin)\w+(?<!x)", "alice", "admin"),
            (r"(?<n>.)\k<n>\1", "aaa", "aab"),
            (r"a*+b|c++c", "aab", "cc"),
            (r"(?i)zoë", "ZOë", "ZOË"),
            (r"(?iu)zoë", "ZOË", "zoe"),
            (r"(?i)k", "K", "\u{212A}"),
        ] {
            let rules = MappingRules::parse(&format!("RULE:{pattern}/x/")).unwrap();
            assert_eq!([matching, other].map(|subject| rules.apply(subject)), [Some("x".into()), None], "{pattern}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["", "default", "RULE:a/b", "RULE:a/b/X", "RULE:(?U)a/b/", "RULE:a)(b/c/", "RULE:a/${b}/"] {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }

    #[test]
    fn random_rules_never_panic() {
        let parts = ["/", "\\", ",", "$", "1", "{", "}", "(.*?)", ".*", "é", "|", "^"];
        let mut rng = StdRng::seed_from_u64(1);
        let mut text = || (0..rng.random_range(0..5)).map(|_| *parts.choose(&mut rng).unwrap()).collect::<String>();
        let names =
            (0..3000).filter_map(|_| MappingRules::parse(&format!("RULE:{}/{}/", text(), text())).ok()?.apply(&text()));
        assert!(names.count() > 50);
    }
}
