//! How a machine finds its source, and whom it trusts there.

use crate::Options;
use crate::origin::Source;
use group::wire::{KnownSource, Server};
use os::time::Duration;
use runtime::tls::Tls;
use std::net::SocketAddr;
use std::sync::Arc;
use topology::{Failure, Info, Link, Login, Member, Resolve, text};

/// Why a name is of no use once the applications have been pointed at the machines with it.
pub const LEADS_HERE: &str =
    "that name now leads to the group itself. Give --from the old server's own address";

const OWN_CA: &str =
    "from-check-name does not work with the group's own CA. Name it in from-ca-cert-file.";

/// How the roles of a machine reach the source.
#[derive(Clone)]
pub struct Access {
    pub server: Server,
    pub login: Option<Login>,
    pub tls: Option<Arc<Tls>>,
}

impl Access {
    pub fn new(server: &Server, options: &Options, own_tls: &Arc<Tls>) -> Result<Access, String> {
        let login = match &options.from {
            Some(Source::Server(own, Some(login))) if own == server => Some(login.clone()),
            _ => options.guest_login(),
        };
        // With a user's name, a server without a password accepts any.
        let login = login.map(|it| Login { user: it.user.or(Some("default".into())), ..it });
        let file = &options.from_ca_file;
        let uses_own = file.is_none() && options.has_tls();
        let tls = match options.checks_source_name {
            _ if !server.is_tls => None,
            Some(true) if uses_own => return Err(OWN_CA.into()),
            _ if uses_own => Some(Arc::clone(own_tls)),
            checks_name => {
                let client = tls::ClientOptions {
                    cacert: file.clone().unwrap_or_default(),
                    system_trust: topology::args::system_trust(),
                    with_name: true,
                    checks_name,
                    ..Default::default()
                };
                let tls = Arc::new(Tls::default());
                tls.load_client(&client)?;
                Some(tls)
            }
        };
        Ok(Access { server: server.clone(), login, tls })
    }

    fn connection(&self, options: &Options, at: SocketAddr) -> topology::Options {
        let name = self.server.host.clone();
        topology::Options {
            login: self.login.clone(),
            is_strict: true,
            tls: self
                .tls
                .clone()
                .map(|tls| Arc::new(move |_: &str| tls.connect(&name)) as topology::Tls),
            timeout: Duration::from_secs(3),
            // Protected mode accepts only the loopback address.
            source: options.source().filter(|_| !at.ip().is_loopback()),
            ..Default::default()
        }
    }

    /// A router would pass every other question on to the source, and so look like it.
    fn is_router(&self, options: &Options, at: SocketAddr) -> Result<bool, Failure> {
        let reply =
            self.connection(options, at).connect(&at.into())?.0.call(&["ROUTER", "PING"])?;
        Ok(text(&reply) == "PONG" || reply.is_error("MASTERDOWN"))
    }

    /// Connects and logs in. If the name leads to a router, the `known` process is tried at its own address. Before `has_group`, no
    /// router can be the group's.
    pub fn open(
        &self,
        options: &Options,
        has_group: bool,
        known: Option<&KnownSource>,
    ) -> Result<Link, Failure> {
        let open =
            |at: SocketAddr| Link::open(&Member::seed(at.into()), &self.connection(options, at));
        let (name, mut failure, mut leads_here) =
            (self.server.address(), Failure::other("it has no address"), false);
        for at in name.literal().map_or_else(|| name.resolve(), |at| Ok(vec![at]))? {
            match self.is_router(options, at) {
                Ok(true) if has_group => leads_here = true,
                Ok(_) => return open(at),
                Err(why) => failure = why,
            }
        }
        if !leads_here {
            return Err(failure);
        }
        let earlier = known.and_then(|known| {
            let mut link =
                open(known.address.filter(|at| self.is_router(options, *at) == Ok(false))?).ok()?;
            (Info::parse(&text(&link.require(&["INFO", "server"]).ok()?)).get("run_id")
                == known.run_id)
                .then_some(link)
        });
        earlier.ok_or_else(|| Failure::other(LEADS_HERE))
    }
}
