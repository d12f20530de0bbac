//! `cargo xtask storm`: what operators and accidents do to a master and two replicas, at random, under load.
//!
//! Saves, rewrites, syncs, reloads, crashes and failovers each have their tests. Here they meet, in real processes, in orders
//! that nobody has thought of. A round is a few [`deeds`] while [`writers`] write; in the [`calm`] behind it everything must
//! be in order again. The seed decides the deeds and the commands, not their timing: a fault may need several runs to show again.

mod calm;
mod deeds;
mod group;
mod writers;

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use stdx::Prng;

use self::group::Group;
use self::writers::Writers;

/// What the command line says.
#[derive(clap::Args)]
pub struct Options {
    /// The first seed; the default comes from the clock.
    #[arg(long)]
    pub seed: Option<u64>,
    /// No new seed is begun after so many seconds.
    #[arg(long, default_value_t = 300)]
    pub seconds: u64,
    /// At every third start it is redis-server that takes a node's place and its files.
    #[arg(long)]
    pub mixed: bool,
}

/// Rounds with the same three servers.
const ROUNDS: u64 = 12;
/// The most deeds of a round. With more of them a full sync would often wipe out the traces of a fault.
const DEEDS_MAX: u64 = 8;

/// Runs one seed after the other.
pub fn run(options: &Options) -> Result<()> {
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    let first = options.seed.unwrap_or(clock.as_millis() as u64 % 1_000_000_000);
    let started = Instant::now();
    for seed in first.. {
        let mut group = Group::start(Prng::new(seed), options.mixed)?;
        if let Err(error) = storm(&mut group, seed) {
            group.leave_traces();
            return Err(error).context(format!("storm, seed {seed}"));
        }
        if started.elapsed().as_secs() >= options.seconds {
            break;
        }
    }
    Ok(())
}

fn storm(group: &mut Group, seed: u64) -> Result<()> {
    let writers = Writers::start(seed, group.master().port, group.is_mixed)?;
    let mut done = 0;
    for _ in 0..ROUNDS {
        writers.go_on();
        for _ in 0..group.rng.between(1, DEEDS_MAX) {
            let pause = group.pick(&[0, 0, 2, 10, 40, 150]);
            std::thread::sleep(Duration::from_millis(pause));
            deeds::do_one(group, &writers)?;
            done += 1;
        }
        std::thread::sleep(Duration::from_millis(group.rng.below(300)));
        writers.rest()?;
        calm::check(group, &writers)?;
    }
    let (commands, acknowledged) = writers.counts();
    ensure!(commands > 0 && acknowledged > 0, "nothing was written");
    println!(
        "storm: seed {seed}: {done} deeds, {commands} commands, {acknowledged} numbers acknowledged: all in order"
    );
    Ok(())
}
