//! Which log lines tell the operator of `redoubt node` nothing new.

/// When a line is routine for a machine, which then logs it only at `verbose`. A separate server logs it as usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Routine {
    /// It is always worth reading.
    Never,
    /// It is a step of a healthy start, and matters when it happens later.
    AtStart,
    /// The machine reports the same in its own words, or it is of no concern there.
    Always,
}
