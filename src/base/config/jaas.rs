//! Parses `sasl.jaas.config`: `CLASS FLAG NAME=VALUE ...;`, with Java's quotes and comments.
//! A JAAS file has entries of such modules: `ENTRY { MODULE ... };`.

use super::Secret;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const SYNTAX: &str = "one login module in the form CLASS required NAME=\"VALUE\" ...;";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

pub(super) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub(super) const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// Kafka's login module for a supported mechanism.
pub(super) fn class_of(mechanism: &str) -> Option<&'static str> {
    match mechanism.to_uppercase().as_str() {
        "PLAIN" => Some(PLAIN),
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => Some(SCRAM),
        "OAUTHBEARER" => Some(OAUTH),
        _ => None,
    }
}

/// A login module's class and options. It has no `Debug`, because the options hold passwords.
#[derive(Default)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, Zeroizing<String>>,
}

impl LoginModule {
    pub(super) fn new(class: &str) -> Self {
        Self { class: class.to_owned(), options: BTreeMap::new() }
    }

    /// Whether this is one of Kafka's own modules. Kerberos counts too: its module affects only
    /// GSSAPI, which is refused where it is enabled.
    pub(super) fn is_standard(&self) -> bool {
        [PLAIN, SCRAM, OAUTH].contains(&self.class.as_str()) || self.class.ends_with(".auth.module.Krb5LoginModule")
    }

    /// The inverse of [`parse`].
    pub(super) fn text(&self) -> Secret {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let options = self.options.iter().map(|(name, value)| format!("{}={}", quoted(name), quoted(value)));
        format!("{} required {};", self.class, options.collect::<Vec<_>>().join(" ")).into()
    }
}

/// The login modules of each entry.
pub(super) struct JaasFile(BTreeMap<String, Vec<LoginModule>>);

impl JaasFile {
    /// Parses a whole JAAS file. The error names a line and never quotes `text`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut entries = BTreeMap::new();
        let mut scanner = Scanner(text);
        while !scanner.is_at_end() {
            let problem = match scanner.entry().map(|(name, modules)| entries.insert(name, modules)) {
                Some(None) => continue,
                Some(Some(_)) => "the entry that ends here has the name of an earlier one",
                None => "expected ENTRY { CLASS required NAME=\"VALUE\" ...; };",
            };
            let line = text[..text.len() - scanner.0.len()].matches('\n').count() + 1;
            return Err(format!("line {line}: {problem}"));
        }
        Ok(Self(entries))
    }

    /// The modules of the entry `name`. As in Java, an entry without modules does not exist.
    pub fn entry(&self, name: &str) -> Option<&[LoginModule]> {
        self.0.get(name).map(Vec::as_slice).filter(|modules| !modules.is_empty())
    }
}

/// Parses exactly one login module. The error describes the expected syntax and never quotes
/// `text`.
pub fn parse(text: &str) -> Result<LoginModule, &'static str> {
    let mut scanner = Scanner(text);
    scanner.module().filter(|_| scanner.is_at_end()).ok_or(SYNTAX)
}

/// Holds the text that remains to be parsed.
struct Scanner<'a>(&'a str);

impl Scanner<'_> {
    fn entry(&mut self) -> Option<(String, Vec<LoginModule>)> {
        let name = self.word_before("{/")?;
        self.symbol('{')?;
        let mut modules = Vec::new();
        while self.symbol('}').is_none() {
            modules.push(self.module()?);
        }
        self.symbol(';').map(|_| (name, modules))
    }

    fn module(&mut self) -> Option<LoginModule> {
        let class = self.word()?;
        self.word().filter(|flag| FLAGS.contains(&flag.to_lowercase().as_str()))?;
        let mut options = BTreeMap::new();
        while self.symbol(';').is_none() {
            let name = self.word()?;
            self.symbol('=')?;
            options.insert(name, Zeroizing::new(self.word()?));
        }
        Some(LoginModule { class, options })
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_blanks();
        self.0.is_empty()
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
        self.word_before("=;\"'")
    }

    fn word_before(&mut self, delimiters: &str) -> Option<String> {
        if let Some(quote) = self.symbol('"').or_else(|| self.symbol('\'')) {
            return self.quoted(quote);
        }
        let end = self.0.find(|c: char| c.is_whitespace() || delimiters.contains(c))?;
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
