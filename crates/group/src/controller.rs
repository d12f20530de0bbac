//! What one machine does.

mod action;
mod isolation;
mod readings;
mod response;
mod steps;
mod upkeep;

pub use action::*;
pub use readings::*;
pub use response::Response;
pub use steps::Steps;
pub use upkeep::{DOWN_AFTER_MS, Upkeep};
