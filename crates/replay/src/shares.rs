//! How users share `replay-max-sessions` and `replay-max-bytes`.
//!
//! Invariant: a user may take all that is free, and can always get an equal share.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Share {
    sessions: BTreeSet<u64>,
    reply_bytes: usize,
}

/// What each user with a session holds.
#[derive(Default)]
pub(crate) struct Shares(BTreeMap<Box<[u8]>, Share>);

impl Shares {
    pub fn open(&mut self, user: &[u8], id: u64) {
        self.0.entry(user.into()).or_default().sessions.insert(id);
    }

    pub fn close(&mut self, user: &[u8], id: u64, reply_bytes: usize) {
        let Some(share) = self.0.get_mut(user) else { return };
        share.sessions.remove(&id);
        share.reply_bytes -= reply_bytes;
        if share.sessions.is_empty() {
            self.0.remove(user);
        }
    }

    /// The replies of one session have changed their size.
    pub fn resize(&mut self, user: &[u8], before: usize, after: usize) {
        if before != after
            && let Some(share) = self.0.get_mut(user)
        {
            share.reply_bytes = share.reply_bytes + after - before;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &BTreeSet<u64>)> {
        self.0.iter().map(|(user, share)| (&**user, &share.sessions))
    }

    /// The sessions of the user who must give one up for `user`. That user keeps at least as many, and so cannot take it back.
    pub fn surplus_for(&self, user: &[u8]) -> Option<&BTreeSet<u64>> {
        let own = self.0.get(user).map_or(0, |share| share.sessions.len());
        let most = self.0.values().map(|share| &share.sessions).max_by_key(|it| it.len());
        most.filter(|sessions| sessions.len() > own + 1)
    }

    /// How many more bytes of replies `user` may store while all users hold `total`. A stored reply cannot be taken back, so a
    /// further quarter of the limit is reserved for users below their share.
    pub fn free_bytes(&self, user: &[u8], total: usize, limit: usize) -> usize {
        let own = self.0.get(user).map_or(0, |share| share.reply_bytes);
        let owed = (limit / self.0.len().max(1)).saturating_sub(own);
        let reserve = limit.saturating_add(limit / 4).saturating_sub(total);
        limit.saturating_sub(total).max(owed.min(reserve))
    }
}

#[cfg(test)]
mod tests {
    use super::Shares;

    #[test]
    fn users_who_keep_asking_end_with_equal_shares() {
        let (mut shares, mut prng) = (Shares::default(), stdx::Prng::new(1));
        (0..30).for_each(|id| shares.open(&[0], id));
        let mut moves = 0;
        for id in 30..1000 {
            let user = [prng.below(3) as u8];
            let Some(&taken) = shares.surplus_for(&user).and_then(|it| it.first()) else {
                continue;
            };
            let owner = shares.iter().find(|(_, ids)| ids.contains(&taken)).unwrap().0.to_vec();
            shares.close(&owner, taken, 0);
            shares.open(&user, id);
            moves += 1;
        }
        assert_eq!(Vec::from_iter(shares.iter().map(|(_, ids)| ids.len())), [10; 3]);
        assert!(moves <= 25, "sessions went back and forth: {moves}");
    }

    #[test]
    fn a_user_with_all_bytes_leaves_the_others_a_bounded_reserve() {
        let mut shares = Shares::default();
        shares.open(b"a", 1);
        assert_eq!(shares.free_bytes(b"a", 0, 1000), 1000);
        shares.resize(b"a", 0, 1000);
        shares.open(b"b", 2);
        assert_eq!([b"a", b"b"].map(|user| shares.free_bytes(user, 1000, 1000)), [0, 250]);
        shares.resize(b"b", 0, 250);
        assert_eq!(shares.free_bytes(b"b", 1250, 1000), 0);
    }
}
