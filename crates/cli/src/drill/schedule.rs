//! The faults of a drill. They depend only on the seed and the options, so different servers get the same ones.

use clap::ValueEnum;
use serde::Serialize;
use stdx::Prng;

use super::options::Options;

/// What happens to a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// SIGKILL, and later a restart from its files
    Kill,
    /// SIGSTOP, and later SIGCONT
    Stall,
    /// SIGKILL, and an immediate restart without its RDB and AOF
    EmptyRestart,
    /// Its machine, with a sentinel and a client, is cut off from the others
    Partition,
}

/// The victim's role when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Master,
    Replica,
}

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    pub kind: Kind,
    pub role: Role,
    pub shard: usize,
    /// Which of the shard's replicas, if the victim is one.
    #[serde(skip)]
    pub replica: usize,
    /// Time until the repair.
    pub duration_ms: u64,
}

impl Fault {
    /// For example `master killed`.
    pub fn title(&self) -> String {
        let what = match self.kind {
            Kind::Kill => "killed",
            Kind::Stall => "stalled",
            Kind::EmptyRestart => "restarted empty",
            Kind::Partition => "partitioned",
        };
        format!("{} {what}", if self.role == Role::Master { "master" } else { "replica" })
    }
}

/// Passes over all kinds in random order, so that a short drill has each. Every third pass hits replicas.
pub fn faults(options: &Options, seed: u64) -> impl Iterator<Item = Fault> + '_ {
    let kinds = if options.only.is_empty() { Kind::value_variants() } else { &options.only };
    let (mut rng, mut left) = (Prng::new(seed), Vec::new());
    (0..options.faults as usize).map(move |number| {
        if left.is_empty() {
            left = kinds.to_vec();
        }
        let kind = left.swap_remove(rng.below(left.len() as u64) as usize);
        let duration_ms = rng.between(3 * options.down_after, 5 * options.down_after);
        Fault {
            kind,
            role: if number / kinds.len() % 3 == 2 { Role::Replica } else { Role::Master },
            shard: rng.below(options.shards() as u64) as usize,
            replica: rng.below(options.replicas() as u64) as usize,
            duration_ms: if kind == Kind::EmptyRestart { 0 } else { duration_ms },
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    #[test]
    fn the_seed_decides_and_the_default_drill_has_every_fault() {
        let of =
            |words: &[&str], seed| faults(&Options::parse_from(words), seed).collect::<Vec<_>>();
        for seed in 0..20 {
            let ours = of(&["drill"], seed);
            assert_eq!(ours, of(&["drill", "--server", "redis-server"], seed));
            assert_ne!(ours, of(&["drill"], seed + 1));
            assert_eq!(ours.iter().map(Fault::title).collect::<BTreeSet<_>>().len(), 8);
        }
    }
}
