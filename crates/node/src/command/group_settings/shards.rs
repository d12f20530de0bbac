//! Connects [`settings::shards`] to the cluster, the log and the commands.

pub use settings::shards::{Answer, Layout};

use super::functions;
use super::login::WAITING;
use crate::{After, Node, NodeCtx};
use cluster::{NodeId, SLOTS, ShardMaster, SlotSet};
use commands::CommandError;
use replication::{AppendRecord, MasterInput, Part, Targets};
use resp::Args;
use settings::{Image, MAGIC, Version};
use std::sync::Arc;

pub(super) const NO_ROOT: CommandError = CommandError::new(
    "ERR Nothing was changed: the cluster has no root shard. It gets one when all slots are assigned, and their masters have `group-settings yes` and accept each other's `masterauth`.",
);

/// The shards as this node sees them.
pub fn layout(node: &Node) -> Layout {
    node.slots.drive_cluster(|machine, _| Layout {
        own: machine.my_shard(),
        masters: machine.shard_masters(),
    })
}

pub(super) fn root_master(node: &Node) -> Option<ShardMaster> {
    layout(node).owner(node.access.group_settings.image()?.root).cloned()
}

/// Whether this node is in the root shard.
pub(super) fn is_root(node: &Node) -> bool {
    let root = node.access.group_settings.image().and_then(|image| image.root);
    root.is_some_and(|root| node.slots.drive_cluster(|machine, _| machine.my_shard() == root))
}

/// What tells this master's changes from its predecessors'. A cluster has config epochs where the sync record's ballots are
/// missing, or lie below those of a former root.
pub(super) fn ballot(node: &Node) -> [u64; 2] {
    let generation = node.access.group_settings.stamp()[0];
    let ballot = node.ha.appointment().map(|it| [it.ballot[0], it.ballot[1]]);
    match ballot {
        _ if !node.slots.cluster.is_on() => ballot.unwrap_or_default(),
        Some(ballot) if ballot[0] >= generation => ballot,
        _ => [generation, node.slots.drive_cluster(|machine, _| machine.epochs().1)],
    }
}

/// The image in force, once its record is in the log. Until there is a root, it gets this shard's own libraries.
pub fn logged_image(node: &Node) -> Arc<Image> {
    let _all = node.base.all_keys();
    let mut image = node.access.group_settings.image().unwrap_or_default();
    if image.root.is_none() {
        Arc::make_mut(&mut image).libraries = functions::loaded(node);
    }
    image
}

/// Whether the loaded functions differ from the image's, as after a restart from older data.
pub fn lacks_functions(node: &Node, image: &Image) -> bool {
    image.root.is_some() && functions::loaded(node) != image.libraries
}

/// Makes this master replace the version `old` with `image`, load its functions, and log both. If it `founds` the root, the
/// image gets a new stamp.
///
/// # Errors
/// Why that has to be tried again.
pub fn adopt(node: &Node, old: Version, image: &Image, founds: bool) -> Result<(), String> {
    let (_all, settings) = (node.base.all_keys(), &node.access.group_settings);
    let may_log = !node.ha.is_replica()
        && node.access.has_shard_settings()
        && !node.ha.paused(node.base.now().unix(), true);
    if !may_log || settings.image().is_none_or(|own| own.version() != old) {
        return Err("this master is paused, or has changed meanwhile".into());
    }
    if founds {
        functions::load(node, image)?;
        settings.commit(node, image.clone(), ballot(node), node.log.offset(), 0)?;
    } else if let Err(why) = settings.install(node, image.clone(), 0) {
        if settings.force_users(node, image) && image.stamp > old.stamp {
            append(node, Targets::REPLICAS, &[b"PING", &[MAGIC, &image.to_line()].concat()]);
        }
        return Err(why);
    }
    let image = settings.image().unwrap_or_default();
    if image.stamp > old.stamp {
        append(node, Targets::REPLICAS, &[b"PING", &[MAGIC, &image.to_line()].concat()]);
    } else if image.version() != old {
        // They take a lower stamp only in a handshake.
        node.ha().master_input(node.base.now().mono(), MasterInput::DropReplicas, None);
    }
    functions::load(node, &image)
}

/// Logs a command that no client has sent. All stripes are held.
pub(super) fn append(node: &Node, targets: Targets, words: &[&[u8]]) {
    if node.records() {
        let mut command = Vec::new();
        resp::encode_command(&mut command, words);
        node.storage.mark_time(node.base.now().unix());
        let end = node.log.append(&AppendRecord::new(&[Part {
            db: None,
            targets,
            ..Part::new(0, &command, 1)
        }]));
        node.ha.in_sync().stamps().raise_all(end.stream_offset());
        node.storage.wake_streams(usize::MAX);
    }
}

/// The request for another master's image. It reports `version` as committed if it is.
pub fn request(node: &Node, asked: NodeId, version: Version) -> [String; 6] {
    let is_committed =
        node.access.group_settings.shards().committed().is_some_and(|it| it.version() == version);
    let (own, state) = (layout(node).own, if is_committed { "committed" } else { "seen" });
    ["REPLCONF", "cluster-settings", asked.as_str(), own.as_str(), state, &version.to_string()]
        .map(Into::into)
}

/// Answers [`request`] with the committed image, or with a null if the caller has it.
pub(crate) fn answer(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result<After, CommandError> {
    super::follow::may_read_image(cx)?;
    let (layout, shards) = (layout(cx.node), cx.node.access.group_settings.shards());
    let (caller, version) =
        NodeId::parse(args.at(3)).zip(Version::parse(args.at(5))).ok_or(CommandError::SYNTAX)?;
    // A change would not wait for the lease of an unknown shard.
    if args.at(2) != layout.own.bytes()
        || layout.masters.iter().all(|master| master.shard != caller)
    {
        return Err(CommandError::new("TRYAGAIN The two nodes do not know each other's shards"));
    }
    if args.is(4, "committed") {
        shards.take_report(&layout, caller, version);
    }
    let image = shards.committed().ok_or(WAITING)?;
    if image.root.is_some() && image.version() == version {
        cx.reply.null();
    } else {
        cx.reply.bulk(&image.to_line());
    }
    Ok(After::Done)
}

/// Refuses to drain the root.
pub(crate) fn check_remaining(node: &Node, leaving: &SlotSet) -> Result<(), CommandError> {
    let Some(routes) = node.slots.cluster.routes().filter(|_| is_root(node)) else { return Ok(()) };
    let stays = |slot| {
        routes.is_mine(slot)
            && !routes.moving(slot)
            && !routes.is_held(slot)
            && !leaving.contains(slot)
    };
    (0..SLOTS).any(stays).then_some(()).ok_or(CommandError::new(
        "ERR the root shard keeps the cluster's users and cannot give up its last slot",
    ))
}

/// Refuses an atomic migration that drains the root, or whose target has not committed this shard's image.
pub(crate) fn check_export(
    node: &Node,
    target: &NodeId,
    slots: &SlotSet,
) -> Result<(), CommandError> {
    check_remaining(node, slots)?;
    let Some(image) = node.access.group_settings.image().filter(|image| image.root.is_some())
    else {
        return Ok(());
    };
    let shard = node.slots.drive_cluster(|machine, _| machine.shard_of(target));
    let has_image = shard.is_some_and(|shard| {
        node.access.group_settings.shards().has_reported(shard, image.version())
    });
    has_image.then_some(()).ok_or(CommandError::new(
        "TRYAGAIN the target lacks the cluster's users and functions: check its `group-settings` and its log",
    ))
}

/// Under `group-settings`, a shard takes slots only if it can serve them.
///
/// # Errors
/// What it lacks.
pub fn check_import(node: &Node) -> Result<(), &'static str> {
    if node.access.group_settings.is_on() && !node.ha.sync_allows_writes() {
        return Err("the target has too few copies to accept writes: see sync_reason in its INFO");
    }
    node.has_group_settings()
        .then_some(())
        .ok_or("the target is waiting for the cluster's users and functions")
}
