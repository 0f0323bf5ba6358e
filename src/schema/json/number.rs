//! Numbers that compare by value: `1.0` equals `1`, and 64-bit integers are not rounded.

use std::fmt;

/// A JSON number. `whole` orders the integers that round to the same `float`.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub struct Number {
    float: f64,
    whole: i128,
}

impl From<&serde_json::Number> for Number {
    fn from(number: &serde_json::Number) -> Self {
        let float = number.as_f64().unwrap_or_default();
        Self { float, whole: number.as_i128().unwrap_or(float as i128) }
    }
}

impl From<f64> for Number {
    fn from(float: f64) -> Self {
        Self { float, whole: float as i128 }
    }
}

impl Number {
    pub fn integer(whole: i128) -> Self {
        Self { float: whole as f64, whole }
    }

    /// The value, if it is an integer in about the range of 64 bits.
    fn exact(self) -> Option<i128> {
        (self.float.fract() == 0.0 && self.float.abs() < 2e19).then_some(self.whole)
    }

    pub fn negated(self) -> Self {
        Self { float: -self.float, whole: self.exact().map_or(-self.float as i128, |whole| -whole) }
    }

    /// Checks `multipleOf`. Divides in decimal, so that 0.07 is a multiple of 0.01.
    pub fn is_multiple_of(self, divisor: Self) -> bool {
        let remainder = || {
            let (digits, exponent) = self.decimal()?;
            let (divisor, divisor_exponent) = divisor.decimal()?;
            let shift = exponent.abs_diff(divisor_exponent);
            if exponent < divisor_exponent {
                return digits.checked_rem(divisor.saturating_mul(10u128.saturating_pow(shift)));
            }
            // The divisor has at most 64 factors of 2 or 5, so further zeros change nothing.
            Some((0..shift.min(64)).fold(digits.checked_rem(divisor)?, |rest, _| rest * 10 % divisor))
        };
        remainder() == Some(0)
    }

    /// The magnitude as digits and a power of ten.
    fn decimal(self) -> Option<(u128, i32)> {
        if let Some(whole) = self.exact() {
            return Some((whole.unsigned_abs(), 0));
        }
        let text = format!("{:e}", self.float.abs()).replace('.', "");
        let (digits, exponent) = text.split_once('e')?;
        Some((digits.parse().ok()?, exponent.parse::<i32>().ok()? + 1 - digits.len() as i32))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.exact() {
            Some(whole) => write!(f, "{whole}"),
            None => write!(f, "{:?}", self.float),
        }
    }
}

/// A lower bound. The greater of two bounds is the stricter.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub struct Bound {
    pub limit: Number,
    pub exclusive: bool,
}

impl Bound {
    pub fn allows(self, number: Number) -> bool {
        Self { limit: number, exclusive: false } >= self
    }

    /// The strictest bound that allows the same integers.
    pub fn for_integers(self) -> Self {
        let candidates = [self.limit.whole, self.limit.whole.saturating_add(1)].map(Number::integer);
        let least = candidates.into_iter().find(|number| number.exact().is_some() && self.allows(*number));
        least.map_or(self, |limit| Self { limit, exclusive: false })
    }
}
