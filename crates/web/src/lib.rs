//! The HTTP endpoint and the web console.
