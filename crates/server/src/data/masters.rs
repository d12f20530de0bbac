//! Whom a supervised node may open a replication link to. A link that is open stays.

use runtime::tls::Tls;
use std::io;
use std::sync::Arc;

/// See the module's documentation.
#[derive(Clone, Default)]
pub enum Masters {
    /// Whomever it is told to follow.
    #[default]
    Any,
    /// Nobody, because a full sync could replace the only data.
    None,
    /// This member.
    Only((String, u16)),
    /// This server outside the group, with its own TLS settings.
    Source((String, u16), Option<Arc<Tls>>),
}

impl Masters {
    /// The TLS settings for a link, if it is allowed. `own` are those for members.
    pub(super) fn admit(
        self,
        master: &(String, u16),
        own: Option<Arc<Tls>>,
    ) -> io::Result<Option<Arc<Tls>>> {
        match self {
            Masters::Any => Ok(own),
            Masters::Only(at) if at == *master => Ok(own),
            Masters::Source(at, tls) if at == *master => Ok(tls),
            _ => Err(io::Error::other("this node keeps its data until the group has a master")),
        }
    }
}
