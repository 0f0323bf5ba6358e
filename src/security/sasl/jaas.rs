//! Parses `sasl.jaas.config`: `CLASS FLAG NAME=VALUE ...;`, with Java's quotes and comments.

use std::collections::BTreeMap;
use zeroize::Zeroizing;

const SYNTAX: &str = "one login module in the form CLASS required NAME=\"VALUE\" ...;";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// It has no `Debug`, because the options hold passwords.
#[derive(Default)]
pub(crate) struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, Zeroizing<String>>,
}

/// The error describes the expected syntax and never quotes `text`.
pub(crate) fn parse(text: &str) -> Result<LoginModule, &'static str> {
    Scanner(text).module().ok_or(SYNTAX)
}

/// The text that is left.
struct Scanner<'a>(&'a str);

impl Scanner<'_> {
    fn module(&mut self) -> Option<LoginModule> {
        let class = self.word()?;
        self.word().filter(|flag| FLAGS.contains(&flag.to_lowercase().as_str()))?;
        let mut options = BTreeMap::new();
        while self.symbol(';').is_none() {
            let name = self.word()?;
            self.symbol('=')?;
            options.insert(name, Zeroizing::new(self.word()?));
        }
        self.skip_blanks();
        self.0.is_empty().then_some(LoginModule { class, options })
    }

    fn skip_blanks(&mut self) {
        loop {
            self.0 = self.0.trim_start();
            let (comment, end) = match self.0.split_at_checked(2) {
                Some(("//", comment)) => (comment, "\n"),
                Some(("/*", comment)) => (comment, "*/"),
                _ => return,
            };
            self.0 = comment.split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn symbol(&mut self, symbol: char) -> Option<char> {
        self.skip_blanks();
        self.0 = self.0.strip_prefix(symbol)?;
        Some(symbol)
    }

    fn word(&mut self) -> Option<String> {
        if let Some(quote) = self.symbol('"').or_else(|| self.symbol('\'')) {
            return self.quoted(quote);
        }
        let end = self.0.find(|c: char| c.is_whitespace() || "=;\"'".contains(c))?;
        let (word, rest) = self.0.split_at(end);
        self.0 = rest;
        (!word.is_empty()).then(|| word.to_owned())
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut value = String::new();
        loop {
            match self.character()? {
                '\\' => value.push(self.escape()?),
                character if character == quote => return Some(value),
                character => value.push(character),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escape(&mut self) -> Option<char> {
        let digits = self.0.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
        for length in (1..=digits).rev() {
            if let Ok(code) = u8::from_str_radix(&self.0[..length], 8) {
                self.0 = &self.0[length..];
                return Some(code.into());
            }
        }
        let character = self.character()?;
        Some("abfnrtv".find(character).map_or(character, |index| b"\x07\x08\x0c\n\r\t\x0b"[index].into()))
    }

    fn character(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.0 = &self.0[character.len_utf8()..];
        Some(character)
    }
}
