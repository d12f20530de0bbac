//! What one machine does.

mod action;
mod isolation;
mod readings;
mod response;

pub use action::*;
pub use readings::*;
pub use response::Response;
