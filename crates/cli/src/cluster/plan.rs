//! What a command of the cluster manager is going to do, decided before anything is done: who
//! becomes master, who follows whom, which slots move where.
//!
//! Pure functions over counts, hosts and sets of slots; they know no connection. The numbers are
//! those that redis-cli arrives at, so that a plan made with one tool reads the same in the other.

use std::collections::BTreeSet;

/// Slots of a cluster.
pub const SLOTS: u16 = 16384;

/// Who does what in a new cluster; nodes by their place on the command line.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocation {
    /// The masters with their slots, first and last.
    pub masters: Vec<(usize, (u16, u16))>,
    /// Replicas with their masters, in the order of choice.
    pub replicas: Vec<(usize, usize)>,
    /// How many of them were asked for; the rest are nodes that were left over.
    pub wanted: usize,
}

/// How many masters `nodes` nodes make with so many replicas each.
pub fn master_count(nodes: usize, replicas: usize) -> usize {
    nodes / replicas.saturating_add(1)
}

/// Deals out the roles. Masters go to as many hosts as there are, and replicas away from their
/// masters where the order of the nodes allows it; [`spread`] does the rest.
pub fn allocate(hosts: &[&str], replicas: usize) -> Allocation {
    let dealt = interleave(hosts);
    let count = master_count(hosts.len(), replicas);
    let (masters, rest) = dealt.split_at(count);
    let mut rest = rest.to_vec();
    // The next node in line is often the host of the first master again.
    if rest.len() > 1 {
        rest.rotate_left(1);
    }
    let mut plan = Allocation { wanted: count * replicas, ..Allocation::default() };
    for (index, &master) in masters.iter().enumerate() {
        plan.masters.push((master, range(index, count)));
    }
    let mut give = |master: usize, rest: &mut Vec<usize>| {
        let elsewhere = rest.iter().position(|&node| hosts[node] != hosts[master]);
        if !rest.is_empty() {
            plan.replicas.push((rest.remove(elsewhere.unwrap_or(0)), master));
        }
    };
    for &master in masters {
        (0..replicas).for_each(|_| give(master, &mut rest));
    }
    while !rest.is_empty() && !masters.is_empty() {
        masters.iter().for_each(|&master| give(master, &mut rest));
    }
    plan
}

/// The same by zones, whose hosts take turns.
pub fn allocate_in_zones(zones: &[&str], hosts: &[&str], replicas: usize) -> Allocation {
    let order = interleave(hosts);
    let mut plan = allocate(&order.iter().map(|&node| zones[node]).collect::<Vec<_>>(), replicas);
    plan.masters.iter_mut().for_each(|(node, _)| *node = order[*node]);
    plan.replicas.iter_mut().for_each(|pair| *pair = (order[pair.0], order[pair.1]));
    plan
}

/// One node of each host in turn.
fn interleave(hosts: &[&str]) -> Vec<usize> {
    let mut names: Vec<&str> = Vec::new();
    for host in hosts {
        if !names.contains(host) {
            names.push(host);
        }
    }
    let of = |name: &&str| -> Vec<usize> {
        (0..hosts.len()).filter(|&node| hosts[node] == *name).collect()
    };
    let groups: Vec<Vec<usize>> = names.iter().map(of).collect();
    let rounds = groups.iter().map(Vec::len).max().unwrap_or(0);
    (0..rounds).flat_map(|round| groups.iter().filter_map(move |g| g.get(round))).copied().collect()
}

/// The slots of the master at `index` of `count`: equal parts, rounded.
fn range(index: usize, count: usize) -> (u16, u16) {
    let edge = |part: usize| (part as f64 * f64::from(SLOTS) / count as f64 - 1.0).round();
    let first = if index == 0 { 0 } else { edge(index) as u16 + 1 };
    let last = if index + 1 == count { SLOTS - 1 } else { edge(index + 1) as u16 };
    (first, last.max(first))
}

/// How badly replicas are placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Crowding {
    /// Replicas on their master's host: gone together with it.
    pub with_master: usize,
    /// Pairs of replicas of one master on one host.
    pub together: usize,
}

/// How crowded these pairs of replica and master are.
pub fn crowding(hosts: &[&str], pairs: &[(usize, usize)]) -> Crowding {
    let mut found = Crowding::default();
    for (at, &(replica, master)) in pairs.iter().enumerate() {
        found.with_master += usize::from(hosts[replica] == hosts[master]);
        let same = |other: &&(usize, usize)| other.1 == master && hosts[other.0] == hosts[replica];
        found.together += pairs[at + 1..].iter().filter(same).count();
    }
    found
}

/// Exchanges masters between replicas as long as that makes them less crowded. redis-cli tries
/// exchanges by chance; looking at all of them costs little and always gives the same answer.
/// `levels` has each node's zone and its host.
pub fn spread(levels: [&[&str]; 2], pairs: &mut [(usize, usize)]) -> [Crowding; 2] {
    let mut best = levels.map(|places| crowding(places, pairs));
    loop {
        let before = best;
        for a in 0..pairs.len() {
            for b in a + 1..pairs.len() {
                if pairs[a].1 == pairs[b].1
                    || levels.iter().all(|places| places[pairs[a].0] == places[pairs[b].0])
                {
                    continue;
                }
                exchange(pairs, a, b);
                let now = levels.map(|places| crowding(places, pairs));
                if now < best {
                    best = now;
                } else {
                    exchange(pairs, a, b);
                }
            }
        }
        if best == before {
            return best;
        }
    }
}

fn exchange(pairs: &mut [(usize, usize)], a: usize, b: usize) {
    let master = pairs[a].1;
    pairs[a].1 = pairs[b].1;
    pairs[b].1 = master;
}

/// Which slots leave which source when `count` are wanted: from each in proportion to what it has,
/// the biggest first; pairs of slot and index in `sources`.
pub fn take_slots(sources: &[&BTreeSet<u16>], count: usize) -> Vec<(u16, usize)> {
    let total: usize = sources.iter().map(|slots| slots.len()).sum();
    let mut order: Vec<usize> = (0..sources.len()).collect();
    order.sort_by_key(|&source| std::cmp::Reverse(sources[source].len()));
    let mut taken = Vec::new();
    for (place, &source) in order.iter().enumerate() {
        let slots = sources[source];
        let share = (count * slots.len()) as f64 / total.max(1) as f64;
        let share = if place == 0 { share.ceil() } else { share.floor() } as usize;
        let share = share.min(count - taken.len());
        taken.extend(slots.iter().take(share).map(|&slot| (slot, source)));
    }
    taken
}

/// One master as rebalancing sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Weighed {
    /// Slots that it has.
    pub slots: usize,
    /// Its share of all weights; 0 takes everything from it.
    pub weight: f64,
}

/// So many slots are to go from one master to another one; both by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Who gives.
    pub from: usize,
    /// Who takes.
    pub to: usize,
    /// How many slots.
    pub slots: usize,
}

/// What brings every master to its share. Nothing if all are within `threshold` percent of it.
pub fn rebalance(masters: &[Weighed], threshold: f64) -> Option<Vec<Transfer>> {
    let total: f64 = masters.iter().map(|master| master.weight).sum();
    let share = |master: &Weighed| (f64::from(SLOTS) / total * master.weight) as i64;
    // Without a threshold there is nothing to exceed: redis-cli moves nothing then.
    let too_far = |master: &Weighed| {
        let (has, due) = (master.slots as f64, share(master) as f64);
        threshold > 0.0
            && match master.slots {
                0 => due > 1.0,
                _ => (100.0 - 100.0 * due / has).abs() > threshold,
            }
    };
    if total <= 0.0 || !masters.iter().any(too_far) {
        return None;
    }
    let mut balance: Vec<i64> = masters.iter().map(|m| m.slots as i64 - share(m)).collect();
    // Shares are rounded down: somebody has to take what is left over.
    let mut left: i64 = balance.iter().sum();
    while left > 0 {
        let before = left;
        for (balance, master) in balance.iter_mut().zip(masters) {
            if *balance <= 0 && left > 0 && master.weight > 0.0 {
                *balance -= 1;
                left -= 1;
            }
        }
        if left == before {
            break;
        }
    }
    let mut order: Vec<usize> = (0..masters.len()).collect();
    order.sort_by_key(|&master| balance[master]);
    let (mut to, mut from) = (0, order.len() - 1);
    let mut transfers = Vec::new();
    while to < from {
        let (taker, giver) = (order[to], order[from]);
        let slots = (-balance[taker]).min(balance[giver]).max(0);
        if slots > 0 {
            transfers.push(Transfer { from: giver, to: taker, slots: slots as usize });
            balance[taker] += slots;
            balance[giver] -= slots;
        }
        if balance[taker] >= 0 {
            to += 1;
        } else if balance[giver] <= 0 {
            from -= 1;
        }
    }
    Some(transfers)
}

/// A slot as one master sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// It takes itself for the owner.
    pub owns: bool,
    /// It is giving the slot away.
    pub migrating: bool,
    /// It is being given the slot.
    pub importing: bool,
    /// Keys of the slot that it holds.
    pub keys: usize,
}

impl Holder {
    /// True if it has to do with the slot at all.
    pub fn involved(&self) -> bool {
        self.owns || self.migrating || self.importing || self.keys > 0
    }
}

/// How an open slot is closed; masters by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The move that was broken off is brought to its end. Others that wait for the slot as well
    /// are told not to.
    Finish {
        /// Who gives.
        from: usize,
        /// Who takes.
        to: usize,
    },
    /// All keys go to one owner, and everybody else lets go of the slot.
    Gather {
        /// The owner from now on.
        owner: usize,
        /// It was not clear before, and has to be told to all.
        elected: bool,
        /// Who holds keys or waits for them.
        from: Vec<usize>,
    },
}

/// Decides how to close an open slot. No key is lost: they end up where the slot does.
pub fn close(holders: &[Holder]) -> Option<Closing> {
    let those = |test: &dyn Fn(&Holder) -> bool| -> Vec<usize> {
        (0..holders.len()).filter(|&index| test(&holders[index])).collect()
    };
    // Keys outside of the owner are a claim as well.
    let claims = those(&|holder| holder.owns || holder.keys > 0);
    let migrating = those(&|holder| holder.migrating);
    let importing = those(&|holder| holder.importing);
    if let ([owner], [from], [to, ..]) = (&claims[..], &migrating[..], &importing[..])
        && owner == from
        && holders[*owner].owns
    {
        return Some(Closing::Finish { from: *from, to: *to });
    }
    let (owner, elected) = match claims[..] {
        [owner] => (owner, !holders[owner].owns),
        // The one with most keys has least to move; among equals, the one that owns it already.
        _ => {
            let rank = |&index: &usize| {
                let holder = &holders[index];
                (holder.keys, holder.owns, std::cmp::Reverse(index))
            };
            let open = those(&|holder| holder.involved());
            (open.into_iter().max_by_key(rank)?, true)
        }
    };
    let from = those(&|holder| holder.importing || holder.keys > 0 || holder.owns);
    let from = from.into_iter().filter(|&index| index != owner).collect();
    Some(Closing::Gather { owner, elected, from })
}

/// Consecutive slots as pairs of first and last.
pub fn ranges(slots: impl IntoIterator<Item = u16>) -> Vec<(u16, u16)> {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for slot in slots {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == slot => *last = slot,
            _ => ranges.push((slot, slot)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests;
