//! The narrow floats that Redis 8.8 keeps in arrays of numbers.
//!
//! Documents here hold only doubles. A narrow float becomes the short decimal that Redis prints for it, so that clients read the
//! same text after a move.

use half::{bf16, f16};

/// A floating-point format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// IEEE 754 with 16 bits.
    F16,
    /// The upper half of a 32-bit float.
    Bf16,
    /// IEEE 754 with 32 bits.
    F32,
    /// A double.
    F64,
}

impl Width {
    /// Reads the argument of FPHA.
    pub fn named(name: &[u8]) -> Option<Width> {
        let all = [
            ("fp16", Width::F16),
            ("bf16", Width::Bf16),
            ("fp32", Width::F32),
            ("fp64", Width::F64),
        ];
        all.into_iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes())).map(|it| it.1)
    }

    fn round(self, value: f64) -> f64 {
        // These conversions use no processor feature, so all machines agree.
        match self {
            Width::F16 => f16::from_f64_const(value).to_f64_const(),
            Width::Bf16 => bf16::from_f64_const(value).to_f64_const(),
            Width::F32 => f64::from(value as f32),
            Width::F64 => value,
        }
    }

    /// Rounds to this width, and returns the decimal with the fewest places that identifies the result. `None` if it is out of range.
    pub(crate) fn narrow(self, value: f64) -> Option<f64> {
        let exact = Some(self.round(value)).filter(|it| it.is_finite())?;
        // A value such as 256.25 is short already, and most likely what the client wrote.
        if self == Width::F64 || (exact * 16.0).fract() == 0.0 {
            return Some(exact);
        }
        let places = if self == Width::F32 { 0 } else { 22 };
        let scales = std::iter::successors(Some(10.0), |scale| Some(scale * 10.0)).take(places);
        let mut decimals = scales.map(|scale: f64| (exact * scale).round() / scale);
        (decimals.find(|decimal| self.round(*decimal) == exact))
            .or_else(|| zmij::Buffer::new().format_finite(exact as f32).parse().ok())
    }
}

/// Whether Redis may show `theirs` for a float that is `ours` here. It parses the last digits inexactly, and narrows arrays by itself.
pub(crate) fn is_same_float(ours: f64, theirs: f64, is_element: bool) -> bool {
    let is_narrowed = |width: Width| {
        let exact = width.round(ours);
        exact == width.round(theirs) && (exact == ours || width.narrow(ours) == Some(ours))
    };
    (ours - theirs).abs() <= 8.0 * f64::EPSILON * ours.abs()
        || (is_element && [Width::F32, Width::F16, Width::Bf16].into_iter().any(is_narrowed))
}
