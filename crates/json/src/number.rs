//! Numbers. Integers and floats are distinct, and no float is infinite or NaN.

use crate::Error;
use std::cmp::Ordering;

/// A number. `==` tells 2 from 2.0, and [`Number::compare`] does not.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer.
    Int(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    /// A double.
    Float(f64),
}

/// What the arithmetic commands do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Adds the operand.
    Add,
    /// Multiplies by the operand.
    Multiply,
    /// Raises to the operand's power.
    Power,
}

impl From<u64> for Number {
    fn from(int: u64) -> Number {
        i64::try_from(int).map_or(Number::Unsigned(int), Number::Int)
    }
}

impl Number {
    /// The nearest double.
    pub fn as_f64(self) -> f64 {
        match self {
            Number::Int(int) => int as f64,
            Number::Unsigned(int) => int as f64,
            Number::Float(float) => float,
        }
    }

    fn as_integer(self) -> Option<i128> {
        match self {
            Number::Int(int) => Some(int.into()),
            Number::Unsigned(int) => Some(int.into()),
            Number::Float(_) => None,
        }
    }

    /// Compares by value.
    pub fn compare(self, other: Number) -> Option<Ordering> {
        match self.as_integer().zip(other.as_integer()) {
            Some((left, right)) => Some(left.cmp(&right)),
            None => self.as_f64().partial_cmp(&other.as_f64()),
        }
    }

    /// Two signed integers give an integer, and anything else a float. As in Redis, only the element of an array may grow into an
    /// unsigned integer.
    pub fn apply(
        self,
        operation: Operation,
        operand: Number,
        is_element: bool,
    ) -> Result<Number, Error> {
        if let (Number::Int(left), Number::Int(right)) = (self, operand) {
            let (left, right) = (i128::from(left), i128::from(right));
            let exact = match operation {
                Operation::Add => Some(left + right),
                Operation::Multiply => Some(left * right),
                Operation::Power => u32::try_from(right).ok().and_then(|n| left.checked_pow(n)),
            };
            let exact = exact.ok_or(Error::Overflow)?;
            let unsigned = u64::try_from(exact).ok().filter(|_| is_element).map(Number::Unsigned);
            return i64::try_from(exact).ok().map(Number::Int).or(unsigned).ok_or(Error::Overflow);
        }
        let (left, right) = (self.as_f64(), operand.as_f64());
        let result = match operation {
            Operation::Add => left + right,
            Operation::Multiply => left * right,
            // Replicas repeat the command, and the systems' functions differ in the last digit.
            Operation::Power => libm::pow(left, right),
        };
        if result.is_finite() { Ok(Number::Float(result)) } else { Err(Error::NotANumber) }
    }

    /// Appends the shortest text that reads as the same number.
    pub fn print(self, out: &mut Vec<u8>) {
        match self {
            Number::Int(int) => stdx::push_i64(out, int),
            Number::Unsigned(int) => stdx::push_u64(out, int),
            Number::Float(float) => {
                out.extend(
                    zmij::Buffer::new().format_finite(float).bytes().filter(|it| *it != b'+'),
                );
            }
        }
    }
}
