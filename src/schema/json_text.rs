//! JSON as text. Unlike `serde_json::Value`, this keeps key order and the spelling of numbers.
//!
//! No function recurses or checks the syntax: each accepts any text.

/// Deeper lines are not indented further, which bounds the growth of a text.
const INDENT_LEVELS: usize = 20;

/// `serde_json::Value` parses the string under this key as JSON, with a new recursion limit.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// Fails if more than `max` brackets are open at once, or if a key hides further nesting.
pub fn check_depth(text: &str, max: usize) -> Result<(), String> {
    let hides = |key: &str| {
        key.len() > RAW_VALUE_KEY.len() && serde_json::from_str::<String>(key).is_ok_and(|key| key == RAW_VALUE_KEY)
    };
    let mut depth = 0usize;
    let mut previous = "";
    for token in tokens(text) {
        match token {
            ":" if hides(previous) => return Err(format!("the key {RAW_VALUE_KEY} is reserved")),
            "{" | "[" if depth == max => return Err(format!("the JSON is nested more than {max} levels deep")),
            "{" | "[" => depth += 1,
            "}" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        previous = token;
    }
    Ok(())
}

/// Removes the whitespace outside strings. Check the syntax first: `1 2` becomes `12`.
pub fn minify(text: &str) -> String {
    tokens(text).collect()
}

/// Puts each member and item on its own line.
pub fn indent(text: &str) -> String {
    let mut indented = String::new();
    let mut depth = 0usize;
    let mut previous = "";
    for token in tokens(text) {
        let opened = matches!(previous, "{" | "[");
        let closes = matches!(token, "}" | "]");
        depth = (depth + usize::from(opened)).saturating_sub(usize::from(closes));
        if opened != closes || previous == "," {
            indented.push('\n');
            indented.extend(std::iter::repeat_n("  ", depth.min(INDENT_LEVELS)));
        } else if previous == ":" {
            indented.push(' ');
        }
        indented.push_str(token);
        previous = token;
    }
    indented
}

/// Punctuation, strings with their quotes, and other literals.
pub fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    let delimits =
        |byte: u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"') || byte.is_ascii_whitespace();
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let bytes = text.as_bytes();
        let length = match *bytes.first()? {
            b'"' => {
                let mut end = 1;
                while end < bytes.len() && bytes[end] != b'"' {
                    end += if bytes[end] == b'\\' { 2 } else { 1 };
                }
                bytes.len().min(end + 1)
            }
            first if delimits(first) => 1,
            _ => text.bytes().position(delimits).unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(length);
        text = rest;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_keeps_order_numbers_and_strings() {
        let indented = "{\n  \"z\": [\n    1.0e3,\n    {}\n  ],\n  \"a\": \"é \\\" [[[[ \\\\\"\n}";
        let minified = r#"{"z":[1.0e3,{}],"a":"é \" [[[[ \\"}"#;
        assert_eq!(minify(indented), minified);
        assert_eq!(indent(minified), indented);
        assert!(check_depth(minified, 3).is_ok());
        assert!(check_depth(minified, 2).is_err());
    }

    #[test]
    fn nesting_cannot_hide_in_a_string() {
        let text = r#"{"\u0024serde_json::private::RawValue" : "[[[1]]]"}"#;
        assert_eq!(serde_json::from_str::<serde_json::Value>(text).unwrap(), serde_json::json!([[[1]]]));
        assert!(check_depth(text, 2).is_err());
    }

    #[test]
    fn broken_text_is_tolerated() {
        for text in ["", "]]", "\"", "\"\\", "\"\\é", "é{"] {
            assert_eq!(minify(&indent(text)), text);
        }
    }
}
