//! Parses Java properties, the format of Kafka's `server.properties`. Each line is `name=value` or
//! `name: value`, and `#` or `!` starts a comment line. A backslash escapes the next character, or
//! continues the line if it is the last one.
//!
//! `java-properties` 2 refuses an escaped surrogate pair, and a comment such as `# C:\users`.

/// Returns all pairs in their order. Any text is valid in this format, so there are no errors.
pub fn parse(text: &str) -> Vec<(String, String)> {
    parse_numbered(text).into_iter().map(|(_, name, value)| (name, value)).collect()
}

/// Like [`parse`], with the number of the line on which each pair starts.
pub fn parse_numbered(text: &str) -> Vec<(usize, String, String)> {
    let mut pairs = Vec::new();
    let mut lines = text.lines().map(str::trim_start).zip(1..);
    while let Some((first, number)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut line = first.to_owned();
        while ends_in_backslash(&line) {
            line.pop();
            let Some((more, _)) = lines.next() else { break };
            line.push_str(more);
        }
        let (name, value) = split(&line);
        pairs.push((number, name, value));
    }
    pairs
}

/// Whether the line continues. An even number of trailing backslashes only escape each other.
fn ends_in_backslash(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

fn split(line: &str) -> (String, String) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (c.is_whitespace() || matches!(c, '=' | ':'));
        escaped = c == '\\' && !escaped;
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
    (unescape(name), unescape(value))
}

/// Works on UTF-16 units, because Java escapes a character above U+FFFF as a surrogate pair.
fn unescape(text: &str) -> String {
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next() {
                Some('f') => '\x0C',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('u') => {
                    let code: String = chars.by_ref().take(4).filter(char::is_ascii_hexdigit).collect();
                    units.push(u16::from_str_radix(&code, 16).ok().filter(|_| code.len() == 4).unwrap_or(0xFFFD));
                    continue;
                }
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_reads_what_java_writes() {
        let text = "# a remark\n! another\n\n node.id=1\nlisteners = A://h:1,\\\n   B://h:2\nbroker.rack:a\\ b\\u00e9\n\
                    log.dirs C:\\\\data\nhttp.listener=\nalone\nname\\=x=y=z\\\\";
        let pairs = parse(text);
        let pairs: Vec<(&str, &str)> = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let expected = [
            ("node.id", "1"),
            ("listeners", "A://h:1,B://h:2"),
            ("broker.rack", "a bé"),
            ("log.dirs", "C:\\data"),
            ("http.listener", ""),
            ("alone", ""),
            ("name=x", "y=z\\"),
        ];
        assert_eq!(pairs, expected);
    }
}
