//! Parses comparisons of JSON fields, such as `status = 'paid' and (total >= 20 or tier = gold)`.
//!
//! ```text
//! any  = all { "or" all }
//! all  = term { "and" term }
//! term = "(" any ")" | field operator value
//! ```
//!
//! Fields and values need no quotes, even with spaces, because saved console links have that form.
//! So `and` and `or` end a bare value only before another comparison: `title = War and Peace` is
//! one comparison.

use super::filter::JsonOperator;

/// Limits both the comparisons, each of which parses the record, and the depth of parentheses.
const TERMS_MAX: usize = 16;
const OPERATOR_CHARS: [char; 5] = ['=', '!', '~', '<', '>'];
const QUOTES: [char; 2] = ['"', '\''];
const AND: [&str; 2] = ["and", "&&"];
const OR: [&str; 2] = ["or", "||"];

/// Comparisons of type `T`, combined.
#[derive(Clone)]
pub enum Expression<T> {
    One(T),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// Makes a comparison from a dotted path, an operator and a value.
type Compile<'a, T> = &'a dyn Fn(String, JsonOperator, String) -> Result<T, String>;

impl<T> Expression<T> {
    /// Parses `text`. The error says what was expected, and where.
    pub fn parse(text: &str, compile: Compile<'_, T>) -> Result<Self, String> {
        let mut parser = Parser { rest: text.trim(), depth: 0, comparisons: 0, compile };
        let expression = parser.any()?;
        if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("`and` or `or`")) }
    }

    pub fn holds(&self, test: &impl Fn(&T) -> bool) -> bool {
        match self {
            Self::One(comparison) => test(comparison),
            Self::All(terms) => terms.iter().all(|term| term.holds(test)),
            Self::Any(terms) => terms.iter().any(|term| term.holds(test)),
        }
    }
}

struct Parser<'a, T> {
    /// The unread text, without leading whitespace.
    rest: &'a str,
    depth: usize,
    comparisons: usize,
    compile: Compile<'a, T>,
}

impl<'a, T> Parser<'a, T> {
    fn expected(&self, what: &str) -> String {
        match self.rest {
            "" => format!("expected {what} at the end"),
            rest => format!("expected {what} at `{rest:.40}`"),
        }
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_start();
        taken
    }

    fn any(&mut self) -> Result<Expression<T>, String> {
        let mut terms = vec![self.all()?];
        while let Some(rest) = after_word(self.rest, &OR) {
            self.rest = rest;
            terms.push(self.all()?);
        }
        Ok(Expression::Any(terms))
    }

    fn all(&mut self) -> Result<Expression<T>, String> {
        let mut terms = vec![self.term()?];
        while let Some(rest) = after_word(self.rest, &AND) {
            self.rest = rest;
            terms.push(self.term()?);
        }
        Ok(Expression::All(terms))
    }

    fn term(&mut self) -> Result<Expression<T>, String> {
        if self.comparisons == TERMS_MAX || self.depth > TERMS_MAX {
            return Err(format!("at most {TERMS_MAX} comparisons and levels of parentheses are allowed"));
        }
        if !self.rest.starts_with('(') {
            self.comparisons += 1;
            let path = self.field()?;
            let operator = self.operator()?;
            let value = self.value(operator)?;
            return (self.compile)(path, operator, value).map(Expression::One);
        }
        self.take(1);
        self.depth += 1;
        let group = self.any()?;
        if !self.rest.starts_with(')') {
            return Err(self.expected("`)`"));
        }
        self.take(1);
        self.depth -= 1;
        Ok(group)
    }

    /// Turns `$.items[0]["unit.price"]` into `items.0.unit.price`.
    fn field(&mut self) -> Result<String, String> {
        let after_keyword = after_connector(self.rest).or_else(|| after_word(self.rest, &["not"]));
        if self.rest.is_empty()
            || self.rest.starts_with(OPERATOR_CHARS)
            || after_keyword.is_some_and(|rest| !rest.starts_with(OPERATOR_CHARS))
        {
            return Err(self.expected("a field"));
        }
        let mut path = String::new();
        let mut rest = self.rest;
        while let Some(next) = rest.chars().next().filter(|_| !rest.trim_start().starts_with(OPERATOR_CHARS)) {
            rest = &rest[next.len_utf8()..];
            if QUOTES.contains(&next) && (path.is_empty() || path.ends_with('.')) {
                let (name, after) =
                    rest.split_once(next).ok_or_else(|| self.expected("a closing quote for the field"))?;
                path.push_str(name);
                rest = after;
            } else if next == '['
                && let Some((name, after)) = rest.split_once(']')
                && (name.starts_with(QUOTES) || name.parse::<usize>().is_ok())
            {
                path.extend([".", name.trim_matches(QUOTES)]);
                rest = after;
            } else if next == '[' && rest.starts_with(['*', '?', '-']) {
                return Err(self.expected("an array index from 0"));
            } else {
                path.push(next);
            }
        }
        let relative = path.strip_prefix("$.").or_else(|| path.strip_prefix('.'));
        let path = relative.filter(|_| !self.rest.starts_with(QUOTES)).unwrap_or(&path).to_owned();
        self.rest = rest.trim_start();
        Ok(path)
    }

    /// Reads an operator. In `~<`, the `<` begins the value, as in `body ~<div>`.
    fn operator(&mut self) -> Result<JsonOperator, String> {
        let length = match self.rest.starts_with("~<") {
            true => 1,
            false => self.rest.len() - self.rest.trim_start_matches(OPERATOR_CHARS).len(),
        };
        let operator = match &self.rest[..length] {
            "=" | "==" => JsonOperator::Equals,
            "!=" => JsonOperator::NotEquals,
            "~" => JsonOperator::Contains,
            ">" => JsonOperator::Greater,
            ">=" => JsonOperator::GreaterOrEqual,
            "<" => JsonOperator::Less,
            "<=" => JsonOperator::LessOrEqual,
            _ => return Err(self.expected("an operator (=, !=, >, >=, <, <= or ~)")),
        };
        self.take(length);
        Ok(operator)
    }

    fn value(&mut self, operator: JsonOperator) -> Result<String, String> {
        // A fragment of text may have unbalanced punctuation, as in `body ~ "id":5`.
        let is_fragment = matches!(operator, JsonOperator::Contains);
        if let Some(quote) = self.rest.get(..1).filter(|first| first.starts_with(QUOTES)) {
            if let Some(end) = closing_quote(self.rest, quote) {
                return Ok(self.take(end + 1)[1..end].replace(&format!("\\{quote}"), quote));
            }
            if !is_fragment || !self.rest[1..].contains(quote) {
                return Err(self.expected("a closing quote, followed by `and`, `or` or nothing, for the value"));
            }
        }
        let length = bare_length(self.rest, self.depth > 0 || !is_fragment);
        let value = &self.rest[..length];
        if value.is_empty() {
            return Err(self.expected("a value"));
        }
        if !is_fragment && value.split_whitespace().any(|word| ["=", "==", "!=", ">=", "<="].contains(&word)) {
            return Err(self.expected("`and` or `or` between comparisons, or quotes around the value"));
        }
        let may_be_phrase = is_fragment || matches!(operator, JsonOperator::Equals | JsonOperator::NotEquals);
        if !may_be_phrase && value.split_whitespace().skip(1).any(|word| after_connector(word).is_some()) {
            return Err(self.expected("a comparison after `and` or `or`, or quotes around the value"));
        }
        Ok(self.take(length).trim_end().to_owned())
    }
}

/// The text after one of `words`, if `text` starts with it in any case.
fn after_word<'a>(text: &'a str, words: &[&str]) -> Option<&'a str> {
    let text = text.trim_start();
    let end = text.find(|next: char| next.is_whitespace() || next == '(').unwrap_or(text.len());
    words.iter().any(|word| word.eq_ignore_ascii_case(&text[..end])).then(|| text[end..].trim_start())
}

fn after_connector(text: &str) -> Option<&str> {
    after_word(text, &AND).or_else(|| after_word(text, &OR))
}

/// The position of the quote that ends the value at the start of `text`. Quotes inside it need no
/// backslash, unless an operator suggests that they belong to another comparison.
fn closing_quote(text: &str, quote: &str) -> Option<usize> {
    let positions = text.match_indices(quote).skip(1).map(|(position, _)| position);
    let unescaped = positions.filter(|position| !text[..*position].ends_with('\\') || position + 1 == text.len());
    let (inner_quotes, end) = unescaped.enumerate().find(|(_, position)| {
        let rest = text[position + 1..].trim_start_matches([' ', ')']);
        rest.is_empty() || after_connector(rest).is_some()
    })?;
    (inner_quotes == 0 || !text[..end].contains(OPERATOR_CHARS)).then_some(end)
}

/// The length of the value without quotes at the start of `text`.
fn bare_length(text: &str, ends_at_parenthesis: bool) -> usize {
    let mut open = 0;
    let mut connector = None;
    for (position, next) in text.char_indices() {
        match (next, connector) {
            ('(', _) => open += 1,
            (')', _) if open > 0 => open -= 1,
            (')', _) if ends_at_parenthesis => return position,
            (_, Some(end)) if OPERATOR_CHARS.contains(&next) && (next != '!' || text[position..].starts_with("!=")) => {
                return end;
            }
            _ if next.is_whitespace() => match after_connector(&text[position..]) {
                Some(rest) if rest.is_empty() || rest.starts_with(')') || after_connector(rest).is_some() => {
                    return position;
                }
                Some(_) => connector = Some(position),
                None => {}
            },
            _ => {}
        }
    }
    text.len()
}
