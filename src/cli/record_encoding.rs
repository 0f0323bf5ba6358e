//! Hex and base64 for the keys, values and header values of `produce` and `consume`.

use anyhow::{Context, Result, anyhow};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use clap::{Args, ValueEnum};

/// How text represents bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Encoding {
    #[default]
    Raw,
    Hex,
    Base64,
}

impl Encoding {
    pub fn encode(self, bytes: &Bytes) -> Bytes {
        let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
        match self {
            Self::Raw => bytes.clone(),
            Self::Hex => bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect(),
            Self::Base64 => STANDARD.encode(bytes).into(),
        }
    }

    /// Accepts surrounding spaces, spaces between hex bytes, and base64 without padding.
    pub fn decode(self, text: Bytes) -> Result<Bytes> {
        match self {
            Self::Raw => Ok(text),
            Self::Hex => {
                let digit = |digit: &u8| char::from(*digit).to_digit(16);
                let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?).ok();
                let pairs = text.split(u8::is_ascii_whitespace).flat_map(|word| word.chunks(2));
                pairs.map(byte).collect::<Option<Bytes>>().context("expected pairs of hex digits")
            }
            Self::Base64 => {
                let text = text.trim_ascii();
                let engine = if text.ends_with(b"=") { STANDARD } else { STANDARD_NO_PAD };
                engine.decode(text).map(Bytes::from).map_err(|why| anyhow!("expected base64: {why}"))
            }
        }
    }
}

#[derive(Args, Clone, Copy, Default, PartialEq, Eq)]
pub struct Encodings {
    /// Encoding of keys, values and header values
    #[arg(long, default_value = "raw")]
    encoding: Encoding,
    /// Encoding of keys, if it differs from --encoding
    #[arg(long, value_name = "ENCODING", hide_possible_values = true)]
    key_encoding: Option<Encoding>,
    /// Encoding of values, if it differs from --encoding
    #[arg(long, value_name = "ENCODING", hide_possible_values = true)]
    value_encoding: Option<Encoding>,
}

impl Encodings {
    pub fn key(self) -> Encoding {
        self.key_encoding.unwrap_or(self.encoding)
    }

    pub fn value(self) -> Encoding {
        self.value_encoding.unwrap_or(self.encoding)
    }

    pub fn header(self) -> Encoding {
        self.encoding
    }
}
