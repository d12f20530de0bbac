//! Sends the list's loads to the sides of a shape.

use anyhow::{Context, Result, bail, ensure};

use super::crowd::Crowd;
use super::list::{Family, Line, Template, number};
use super::shapes::Side;
use super::{Run, Turns, in_turn};
use crate::bench::load::Caller;
use crate::server::Server;

/// The lines that a pipelined load sends at once.
const DEPTH: u64 = 50;
/// The CPU microseconds that the fastest side should take for one turn. The slowest may take five times that.
const TURN_US: f64 = 4000.0;

/// A side with the connection that sends the loads.
struct Sender<'a> {
    side: &'a Side,
    caller: Caller,
}

impl Sender<'_> {
    /// Each batch waits for the replies to the one before. Returns the CPU microseconds, and the number of error replies.
    fn send(&mut self, batches: &[Vec<u8>], replies: usize) -> Result<(f64, u64)> {
        let (caller, replicas, mut errors) = (&mut self.caller, self.side.lagging_replicas, 0);
        let cost = self.side.cost(|| {
            for batch in batches {
                errors += caller.exchange(batch, replies)?;
            }
            if replicas > 0 {
                caller.exchange(format!("WAIT {replicas} 0\r\n").as_bytes(), 1)?;
            }
            Ok(())
        })?;
        Ok((cost, errors))
    }
}

/// Measures one family at one size.
pub fn family(run: &mut Run<'_>, sides: &[Side], family: &Family, size: u64) -> Result<()> {
    let connect =
        |at: usize| Ok(Sender { side: &sides[at], caller: Caller::connect(sides[at].port)? });
    let mut senders = (0..sides.len()).map(connect).collect::<Result<Vec<_>>>()?;
    let mut crowds = Vec::new();
    for line in [Line::Setup("1", "FLUSHALL")].iter().chain(&family.lines) {
        match *line {
            Line::Setup(count, text) => set_up(&mut senders, number(count, size)?, text, size)?,
            Line::Crowd(count, text) => {
                let (mut template, count) = (Template::parse(text, size)?, number(count, size)?);
                let requests = Vec::from_iter((0..count).map(|_| template.make(1)));
                for side in sides {
                    crowds.push(Crowd::gather(side.port, &requests).context(text)?);
                }
            }
            Line::Load(text) => {
                let name = format!("{}: {text}", family.name);
                if run.wants(&name) {
                    load(run, &mut senders, &name, Template::parse(text, size)?, size)
                        .with_context(|| name.clone())?;
                }
            }
        }
    }
    Ok(())
}

/// A peer may refuse it, and then refuses the loads that need it too.
fn set_up(senders: &mut [Sender<'_>], count: u64, text: &str, size: u64) -> Result<()> {
    let mut template = Template::parse(text, size)?;
    let (batch, replies) = ([template.make(count)], template.replies() * count as usize);
    for (at, sender) in senders.iter_mut().enumerate() {
        let (_, errors) = sender.send(&batch, replies).with_context(|| text.to_owned())?;
        ensure!(errors == 0 || at > 0, "an error reply to {text}");
    }
    Ok(())
}

/// Adds a row for single requests, and one for pipelines.
fn load(
    run: &mut Run<'_>,
    senders: &mut [Sender<'_>],
    name: &str,
    mut template: Template,
    size: u64,
) -> Result<()> {
    let replies = template.replies();
    // The CPU for each line, or nothing for a side that answers with errors.
    let mut turn = |first: usize, batches: u64, depth: u64| -> Result<Turns> {
        let requests = Vec::from_iter((0..batches).map(|_| template.make(depth)));
        let mut costs = vec![None; senders.len()];
        for at in in_turn(first, senders.len()) {
            let (cost, errors) = senders[at].send(&requests, replies * depth as usize)?;
            costs[at] = (errors == 0).then(|| cost / (batches * depth) as f64);
        }
        Ok(costs)
    };
    let lines_for = |costs: &Turns| {
        let costs = || costs.iter().flatten().copied();
        let (fastest, slowest) = (costs().fold(f64::MAX, f64::min), costs().fold(0.0, f64::max));
        (TURN_US / fastest.max(slowest / 5.0)).ceil().max(1.0) as u64
    };
    let first = turn(0, 2, 1)?;
    let deepest = lines_for(&first).clamp(4, DEPTH);
    for (depth, mode) in [(1, "alone"), (deepest, "pipelined")] {
        let batches = lines_for(&turn(0, (deepest / depth).min(8), depth)?).div_ceil(depth);
        run.measure(name, size, mode, |round| turn(round, batches, depth))?;
    }
    Ok(())
}

/// Sends each load at its usual size, and measures nothing.
pub fn rehearse(server: Server) -> Result<()> {
    let side = Side::alone(server);
    let mut sender = [Sender { side: &side, caller: Caller::connect(side.port)? }];
    for family in Family::all()? {
        for line in [Line::Setup("1", "FLUSHALL")].iter().chain(&family.lines) {
            match *line {
                Line::Setup(count, text) => set_up(&mut sender, number(count, 1)?, text, 1)?,
                Line::Load(text) => {
                    let (mut template, mut spent) = (Template::parse(text, 1)?, 0.0);
                    let replies = template.replies() * 20;
                    for _ in 0..20 {
                        match sender[0].send(&[template.make(20)], replies)? {
                            (_, 1..) => bail!("an error reply to {text}"),
                            (cost, _) if spent + cost > TURN_US => break,
                            (cost, _) => spent += cost,
                        }
                    }
                }
                Line::Crowd(..) => {}
            }
        }
    }
    Ok(())
}
