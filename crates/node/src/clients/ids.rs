//! The IDs that clients see. A router's client keeps its ID on a new connection, while the node goes on using its own numbers.
//!
//! Invariant: a public ID names at most one connection, and a claim never takes it from another client.

use super::Clients;
use super::info::ClientInfo;
use crate::base::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub(super) struct Claimed {
    client: Arc<ClientInfo>,
    /// The process that assigned the ID; `None` for this one.
    origin: Option<Box<[u8]>>,
}

/// The outcome of [`Clients::claim_id`].
pub(crate) enum Claim {
    Granted,
    /// Granted, and this earlier connection of the same client is still open.
    Replaces(Arc<ClientInfo>),
    /// Another client has the ID.
    Taken,
}

impl ClientInfo {
    /// The ID that commands show and accept.
    pub fn public_id(&self) -> u64 {
        self.public_id.load(Relaxed)
    }
}

impl Clients {
    /// The connection with this public ID.
    pub(crate) fn by_public_id(&self, id: u64) -> Option<Arc<ClientInfo>> {
        let claimed = lock(&self.claimed).get(&id).map(|it| Arc::clone(&it.client));
        claimed.or_else(|| self.get(id).filter(|client| client.public_id() == id))
    }

    /// Gives a new connection the ID that its client got from the process `origin`, or with `None` from this one.
    pub(crate) fn claim_id(
        &self,
        client: &Arc<ClientInfo>,
        id: u64,
        origin: Option<&[u8]>,
    ) -> Claim {
        let mut claimed = lock(&self.claimed);
        let holder = match claimed.get(&id) {
            Some(it) => Some((Arc::clone(&it.client), it.origin.as_deref())),
            None => self.get(id).filter(|it| it.public_id() == id).map(|it| (it, None)),
        };
        let claim = match holder {
            _ if client.public_id() != client.id || id == client.id => return Claim::Taken,
            Some((_, other)) if other != origin => return Claim::Taken,
            Some((old, _)) => Claim::Replaces(old),
            None => Claim::Granted,
        };
        client.public_id.store(id, Relaxed);
        claimed.insert(id, Claimed { client: Arc::clone(client), origin: origin.map(Box::from) });
        claim
    }

    pub(super) fn release_id(&self, client: &ClientInfo) {
        let (mut claimed, id) = (lock(&self.claimed), client.public_id());
        if claimed.get(&id).is_some_and(|it| it.client.id == client.id) {
            claimed.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(clients: &Clients) -> Arc<ClientInfo> {
        let id = clients.next_id();
        let client = Arc::new(ClientInfo::new(id, 0, String::new(), String::new(), 0, false, 0));
        clients.add(&client);
        client
    }

    #[test]
    fn an_id_follows_its_client_and_never_names_a_stranger() {
        let clients = Clients::new(&crate::base::testkit::base(|_| {}).0);
        let holder = |id| clients.by_public_id(id).map(|client| client.id);
        let [_stranger, first] = [(); 2].map(|()| connect(&clients));
        assert!(matches!(clients.claim_id(&first, 1, Some(b"a")), Claim::Taken));
        assert!(matches!(clients.claim_id(&first, 3, Some(b"a")), Claim::Granted));
        assert_eq!([1, 2, 3].map(holder), [Some(1), None, Some(2)]);

        let second = connect(&clients);
        assert!(matches!(clients.claim_id(&second, 3, Some(b"b")), Claim::Taken));
        assert!(
            matches!(clients.claim_id(&second, 3, Some(b"a")), Claim::Replaces(old) if old.id == 2)
        );
        clients.remove(first.id);
        assert_eq!(holder(3), Some(4));
        clients.remove(second.id);
        assert_eq!(holder(3), None);
    }
}
