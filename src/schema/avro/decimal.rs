//! The logical type `decimal`: a big-endian two's complement integer with a fixed scale.

use num_bigint::{BigInt, Sign};

use super::document::Json;
use super::types::Kind;
use crate::limits::AVRO_DIGITS;

/// The longest value that is converted, which takes quadratic time. Enough for [`AVRO_DIGITS`].
const MAX_BYTES: usize = AVRO_DIGITS / 2;

#[derive(Clone, Copy)]
pub struct Decimal {
    pub precision: u16,
    pub scale: u16,
    /// The size in bytes of the underlying `fixed` type; `None` for `bytes`.
    size: Option<u16>,
}

impl Decimal {
    /// The decimal that a type declares, if any. An invalid logical type is ignored, as the
    /// specification requires.
    pub fn of(kind: &Kind, json: &Json) -> Option<Self> {
        json.text("logicalType").filter(|name| *name == "decimal")?;
        let size = match kind {
            Kind::Bytes => None,
            Kind::Fixed(size @ 1..=MAX_BYTES) => u16::try_from(*size).ok(),
            _ => return None,
        };
        let precision: u16 = json.get("precision")?.number()?;
        let scale = json.get("scale").map_or(Some(0), Json::number)?;
        ((1..=AVRO_DIGITS).contains(&precision.into()) && scale <= precision).then_some(Self { precision, scale, size })
    }

    /// Formats an encoded value. `None` if there are too many bytes. Like Java's readers, it does
    /// not enforce the precision.
    pub fn format(self, bytes: &[u8]) -> Option<String> {
        let value = (bytes.len() <= MAX_BYTES).then(|| BigInt::from_signed_bytes_be(bytes))?;
        let scale = usize::from(self.scale);
        let sign = if value.sign() == Sign::Minus { "-" } else { "" };
        let mut text = format!("{sign}{:0width$}", value.magnitude(), width = scale + 1);
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        }
        Some(text)
    }

    /// Encodes a value. `None` unless `text` is a number that fits without rounding.
    pub fn parse(self, text: &str) -> Option<Vec<u8>> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, fraction].concat();
        if whole.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        // How many of the digits precede the point, once the value is multiplied by `10^scale`.
        let point = whole.len() as i64 + i64::from(exponent.parse::<i32>().ok()?) + i64::from(self.scale);
        let significant = digits.trim_matches('0');
        let mut value = BigInt::ZERO;
        if !significant.is_empty() {
            let zeros = u16::try_from(point - digits.trim_end_matches('0').len() as i64).ok()?;
            if significant.len() + usize::from(zeros) > self.precision.into() {
                return None;
            }
            value = significant.parse::<BigInt>().ok()? * BigInt::from(10).pow(zeros.into());
        }
        let bytes = if text.starts_with('-') { -value } else { value }.to_signed_bytes_be();
        let padding = self.size.map_or(Some(0), |size| usize::from(size).checked_sub(bytes.len()))?;
        let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
        Some(std::iter::repeat_n(sign, padding).chain(bytes).collect())
    }
}
