//! Rewrites a pattern of `java.util.regex` where `fancy-regex` would read it differently.
//!
//! In Java, `\w`, `\d`, `\s`, the POSIX classes and `(?i)` cover only ASCII, every escaped
//! punctuation mark is a literal, and so is a `-` that cannot form a range.

const POSIX_CLASSES: &[&str] = &[
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit",
    "Space",
];

/// Whether a group such as `(?i)` or `(?i:` sets `flag`.
pub(super) fn has_flag(pattern: &str, flag: char) -> bool {
    pattern.split("(?").skip(1).any(|rest| rest.chars().take_while(char::is_ascii_alphabetic).any(|set| set == flag))
}

/// What precedes a position inside a character class.
#[derive(Clone, Copy, PartialEq)]
enum After {
    Opening,
    Character,
    RangeDash,
    /// A range or a nested class.
    Set,
}

pub(super) fn translate(pattern: &str) -> Result<String, &'static str> {
    if has_flag(pattern, 'U') {
        return Err(r"use classes such as \p{L} instead of the flag (?U)");
    }
    let folds_only_ascii = has_flag(pattern, 'i') && !has_flag(pattern, 'u');
    let mut output = String::new();
    let mut rest = pattern;
    let mut depth = 0;
    let mut after = After::Set;
    while let Some(character) = take_char(&mut rest) {
        let (text, kind) = match character {
            '\\' => escape(&mut rest).ok_or("an escape sequence is incomplete")?,
            '[' => {
                depth += 1;
                ("[".to_owned(), After::Opening)
            }
            _ if depth == 0 && folds_only_ascii && !character.is_ascii() => (format!("(?-i:{character})"), After::Set),
            _ if depth == 0 => (character.into(), After::Set),
            '^' if output.ends_with('[') => ("^".to_owned(), After::Opening),
            ']' if after != After::Opening => {
                depth -= 1;
                ("]".to_owned(), After::Set)
            }
            '-' if after == After::Character && !rest.starts_with([']', '[']) => ("-".to_owned(), After::RangeDash),
            '-' | '~' | ']' => (format!("\\{character}"), After::Character),
            _ => (character.into(), After::Character),
        };
        output.push_str(&text);
        after = if after == After::RangeDash { After::Set } else { kind };
    }
    Ok(output)
}

fn escape(rest: &mut &str) -> Option<(String, After)> {
    let letter = take_char(rest)?;
    let members = match letter {
        'w' | 'W' => "0-9A-Za-z_".to_owned(),
        'd' | 'D' => "0-9".to_owned(),
        's' | 'S' => "[:space:]".to_owned(),
        'h' | 'H' => r"\t\p{Zs}".to_owned(),
        'v' | 'V' => r"\n-\r\x85\u2028\u2029".to_owned(),
        'p' | 'P' => {
            let text = *rest;
            let (name, tail) = text.strip_prefix('{').map_or(text.split_at_checked(1), |name| name.split_once('}'))?;
            *rest = tail;
            if POSIX_CLASSES.contains(&name) {
                format!("[:{}:]", name.to_lowercase())
            } else {
                format!(r"\p{{{name}}}")
            }
        }
        'Q' => {
            let text = *rest;
            let (quoted, tail) = text.split_once(r"\E").unwrap_or((text, ""));
            *rest = tail;
            return Some((regex::escape(quoted), After::Character));
        }
        '<' | '>' => return Some((letter.into(), After::Character)),
        _ => return Some((format!("\\{letter}"), After::Character)),
    };
    Some((format!("[{}{members}]", if letter.is_ascii_uppercase() { "^" } else { "" }), After::Set))
}

fn take_char(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}
