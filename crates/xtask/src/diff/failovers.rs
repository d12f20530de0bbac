//! `--failovers`: the same conversations with one Redis and with a group whose master changes in the middle of each.
//!
//! A round plays many conversations up to a random step, changes the master, and plays the rest. [`play::Action`] names the few
//! things that may differ.

mod conversations;
mod play;

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use stdx::Prng;

use self::play::Player;
use super::Options;
use crate::bench::retry;
use crate::machines::Machines;
use crate::server::Server;
use crate::{newer, paths};

/// Crashes are detected at once. The long timeout keeps a loaded machine from adding failovers.
const DIRECTIVES: &[(&str, &str)] = &[
    ("dir", "data"),
    ("threads", "2"),
    ("down-after-milliseconds", "10000"),
    ("enable-debug-command", "yes"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Kill,
    Switchover,
    Stop,
    Resize,
}

/// Returns the number of compared steps.
pub fn run(options: &Options, seed: u64, count: u64) -> Result<u64> {
    println!("diff: seed {seed}, {count} changes of master");
    let redis = Server::start(&newer::program(&options.a)?, &[("hz", "100")])?;
    let mut group = Machines::with_shards(
        &paths::redoubt_binary(),
        DIRECTIVES,
        options.shards.map(usize::from),
    )?;
    let machines = group.servers.len();
    operate(&group, "status")?;
    group.wait_whole()?;
    for server in [&redis, &group.servers[0]] {
        for line in conversations::SETUP {
            server.client()?.expect_ok(&line.split(' ').collect::<Vec<_>>())?;
        }
    }
    let (mut prng, mut steps) = (Prng::new(seed), 0);
    for round in 0..count {
        operate(&group, "status")?;
        group.wait_whole()?;
        let masters = group.masters();
        let master = masters[prng.below(masters.len() as u64) as usize];
        for (at, feature) in (0..machines).zip(options.without.iter().cycle()) {
            group.data_node(at)?.expect_ok(&["DEBUG", "REPLAY-WITHOUT", feature])?;
        }
        let change =
            [Change::Kill, Change::Switchover, Change::Stop][((seed + round) % 3) as usize];
        // Two in a row, so that the other changes meet two shards.
        let change =
            if options.shards == Some(2) && round % 8 >= 6 { Change::Resize } else { change };
        let ends = matches!(change, Change::Kill | Change::Stop);
        // A client of the machine that ends would lose its connection.
        let stays = |at: &usize| *at != master || !ends;
        let ports: Vec<_> = (0..machines).filter(stays).map(|at| group.servers[at].port).collect();
        let mut all = conversations::of_round(&mut prng, round, options.shards.is_some());
        // The move of its slot aborts a transaction.
        all.retain(|it| change != Change::Resize || it.topic != "watches");
        all.retain(|it| options.only.as_ref().is_none_or(|word| it.topic.contains(word)));
        let mut players = Vec::new();
        for conversation in &all {
            players.extend([
                Player::new(conversation, &[redis.port])?,
                Player::new(conversation, &ports)?,
            ]);
        }
        together(&mut players, Player::play_to_cut);
        match change {
            Change::Kill => group.servers[master].kill(),
            Change::Switchover => operate(
                &group,
                &format!("switchover --to {}", group.address(group.replica_of(master)?)),
            )?,
            Change::Resize => operate(&group, &format!("shards {} --yes", 1 + round % 2))?,
            Change::Stop => {
                group.servers[master].signal(Signal::TERM)?;
                retry(Duration::from_millis(10), || {
                    ensure!(!group.servers[master].alive(), "the master does not stop");
                    Ok(())
                })?;
            }
        }
        together(&mut players, Player::play_to_end);
        let found: Vec<_> = players.chunks(2).filter_map(|it| it[0].difference(&it[1])).collect();
        found.iter().take(options.mismatches).for_each(|text| println!("\n{text}"));
        ensure!(
            found.is_empty(),
            "{} of {} conversations differ in round {round} ({change:?}); replay with --seed {seed}\n{}",
            found.len(),
            all.len(),
            group.servers[(master + 1) % 3].log_tail()
        );
        steps += all.iter().map(|it| it.steps.len() as u64).sum::<u64>();
        if ends {
            group.start(master)?;
        }
    }
    println!("diff: seed {seed}: {steps} steps across {count} changes of master, 0 mismatches");
    Ok(steps)
}

/// Runs `redoubt group` until the group's state lets it succeed.
fn operate(group: &Machines, verb: &str) -> Result<()> {
    retry(Duration::from_millis(200), || {
        let mut command = Command::new(paths::redoubt_binary());
        command
            .arg("group")
            .args(verb.split(' '))
            .args(["--host", &group.address(0)])
            .env_remove("REDOUBT_PASSWORD");
        let output = command.output()?;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "group {verb}: {}", String::from_utf8_lossy(&text));
        Ok(())
    })
}

fn together<'a>(players: &mut [Player<'a>], play: fn(&mut Player<'a>)) {
    std::thread::scope(|scope| {
        players.iter_mut().for_each(|player| _ = scope.spawn(move || play(player)));
    });
}
