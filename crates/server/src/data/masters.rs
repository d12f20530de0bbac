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
    /// This server outside the group, with its name and its own TLS settings.
    Source((String, u16), String, Option<Arc<Tls>>),
}

impl Masters {
    /// The name that a master's certificate should have.
    pub(super) fn name_of(&self, host: &str) -> String {
        if let Masters::Source(_, name, _) = self { name.clone() } else { host.into() }
    }

    /// Whether the link may come from `bind-source-addr`. A source in protected mode accepts only the loopback address.
    pub(super) fn takes_any_address(&self) -> bool {
        !matches!(self, Masters::Source((host, _), ..) if host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback()))
    }

    /// The TLS settings for a link, if it is allowed. `own` are those for members.
    pub(super) fn admit(
        self,
        master: &(String, u16),
        own: Option<Arc<Tls>>,
    ) -> io::Result<Option<Arc<Tls>>> {
        match self {
            Masters::Any => Ok(own),
            Masters::Only(at) if at == *master => Ok(own),
            Masters::Source(at, _, tls) if at == *master => Ok(tls),
            _ => Err(io::Error::other("this node keeps its data until the group has a master")),
        }
    }
}
