//! Function libraries as a part of a cluster's image. They stay data too, which replicas and files get from the log.

use super::change::{Undo, begin, commit, forward, is_forwarded};
use super::login::WAITING;
use super::shards;
use crate::exec::script::RestorePolicy;
use crate::{After, ClientKind, Node, NodeCtx, NodeFn, lock};
use commands::CommandError;
use persistence::dump::{function_dump_payload, function_restore_payload};
use replication::Targets;
use resp::{Args, Reply};
use settings::Image;
use std::collections::BTreeMap;

/// The code of each loaded library.
pub(super) fn loaded(node: &Node) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let functions = lock(&node.scripts.functions);
    functions
        .libraries
        .iter()
        .map(|(name, it)| (name.clone().into_bytes(), it.source.clone()))
        .collect()
}

/// Makes the image's libraries the loaded ones, and logs that. All stripes are held.
pub(super) fn load(node: &Node, image: &Image) -> Result<(), String> {
    if shards::lacks_functions(node, image) {
        let sources: Vec<Vec<u8>> = image.libraries.values().cloned().collect();
        let restored = node.restore_functions(&sources, RestorePolicy::Flush, false);
        restored
            .map_err(|why| format!("the functions cannot be loaded: {}", why.escape_ascii()))?;
        let payload = function_dump_payload(sources.iter().map(Vec::as_slice), &Default::default());
        shards::append(node, Targets::ALL, &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"]);
    }
    Ok(())
}

/// Runs FUNCTION LOAD, DELETE, FLUSH or RESTORE, as a change of the whole cluster if that shares its settings.
pub(crate) fn change_functions(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    run: NodeFn,
) -> Result<After, CommandError> {
    let node = cx.node;
    let is_shared = node.access.group_settings.is_on()
        && node.slots.cluster.is_on()
        && cx.session.info.kind() != ClientKind::Master;
    if cx.session.routed.is_check {
        let image = is_shared.then(|| begin(cx)).transpose()?;
        return match image.filter(|it| answer_repetition(it, args, &mut Reply::default())) {
            Some(image) if shards::lacks_functions(node, &image) => Err(WAITING),
            // The command fails on the loaded libraries, as on a single server.
            Some(_) => run(cx, args),
            None => {
                cx.reply.ok();
                Ok(After::Done)
            }
        };
    }
    if !is_shared {
        return run(cx, args);
    }
    let old = begin(cx)?;
    if is_forwarded(node) {
        let words = [&b"FUNCTION"[..]].into_iter().chain(args.iter().skip(1));
        return forward(cx, args, vec![words.map(<[u8]>::to_vec).collect()], Undo::default());
    }
    if shards::lacks_functions(node, &old) {
        return Err(WAITING);
    }
    let mark = cx.reply.mark();
    let is_new = !answer_repetition(&old, args, cx.reply);
    if is_new {
        run(cx, args)?;
    }
    let reply = cx.reply.since(mark).to_vec();
    cx.reply.rewind(mark);
    let image = Image { libraries: loaded(node), ..old.clone() };
    let after = commit(cx, args, image, |out| out.buffer_mut().extend(reply));
    if after.is_err() {
        load(node, &old).map_err(|why| CommandError::owned(format!("ERR {why}")))?;
    } else if is_new && node.records() {
        cx.worker.record.push_args(None, Targets::ALL, args);
    }
    after
}

/// Cluster clients and routers send these commands to every master, and routers repeat them after a failover.
/// So one whose result is already there succeeds.
fn answer_repetition(image: &Image, args: &Args<'_>, reply: &mut Reply) -> bool {
    let name_of =
        |code: &[u8]| image.libraries.iter().find(|(_, own)| *own == code).map(|(name, _)| name);
    if args.is(1, "load") && args.len() == 3 {
        return name_of(args.at(2)).inspect(|name| reply.bulk(name)).is_some();
    }
    let is_done = if args.is(1, "restore") && args.len() == 3 + usize::from(args.is(3, "append")) {
        function_restore_payload(args.at(2))
            .is_ok_and(|all| all.iter().all(|code| name_of(code).is_some()))
    } else {
        args.is(1, "delete") && !image.libraries.contains_key(args.at(2))
    };
    if is_done {
        reply.ok();
    }
    is_done
}
