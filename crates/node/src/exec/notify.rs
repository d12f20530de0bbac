//! Keyspace notifications: the channels and messages of an event.
//! Source: redis 7.0 `notify.c`; for the fields of hashes, the messages of redis-server 8.8.

use crate::Node;
use crate::exec::propagate::Record;
use crate::messages::pubsub::{Audience, Event};
use keyspace::{EventClass, KeyEvent};

/// Calls `send` with each channel and message of an event about this key of this database.
fn messages(
    notify: u32,
    event: &KeyEvent,
    (db, key): (usize, &[u8]),
    mut send: impl FnMut(&[u8], &[u8]),
) {
    let wants = |class: EventClass| notify & class.0 != 0;
    let channel = |kind: &str, rest: &[&[u8]]| {
        let mut channel = format!("__{kind}@{db}__:").into_bytes();
        rest.iter().for_each(|part| channel.extend_from_slice(part));
        channel
    };
    let name = event.name.as_bytes();
    if wants(EventClass::KEYSPACE) {
        send(&channel("keyspace", &[key]), name);
    }
    if wants(EventClass::KEYEVENT) {
        send(&channel("keyevent", &[name]), key);
    }
    if event.fields.is_empty() {
        return;
    }
    let counted = |text: &[u8]| [format!("{}:", text.len()).as_bytes(), text].concat();
    let fields = event.fields.iter().map(|field| counted(field)).collect::<Vec<_>>().join(&b',');
    if wants(EventClass::SUBKEYSPACE) {
        send(&channel("subkeyspace", &[key]), &[name, b"|", &fields].concat());
    }
    if wants(EventClass::SUBKEYEVENT) {
        send(&channel("subkeyevent", &[name]), &[&counted(key)[..], b"|", &fields].concat());
    }
    // A line feed in the key would make the channel ambiguous.
    if wants(EventClass::SUBKEYSPACE_ITEM) && !key.contains(&b'\n') {
        for field in &event.fields {
            send(&channel("subkeyspaceitem", &[key, b"\n", field]), name);
        }
    }
    if wants(EventClass::SUBKEYSPACE_EVENT) {
        send(&channel("subkeyspaceevent", &[name, b"|", key]), &fields);
    }
}

impl Node {
    /// Adds events to the record of their change.
    pub(crate) fn log_events(
        &self,
        notify: u32,
        events: &[KeyEvent],
        is_move: impl Fn(&KeyEvent) -> bool,
        record: &mut Record,
    ) {
        for event in events {
            let Some(name) = self.slots.routed_name(event, is_move(event)) else { continue };
            messages(notify, event, name, |channel, message| {
                record.push_numbered(|out| ::replay::encode_event(out, channel, message))
            });
        }
    }

    /// Publishes the events of keys that changed. Messages for the connection `own` go to `own_out`.
    ///
    /// `is_logged`: they went to [`Node::log_events`] too. An event that `is_move` only says that a key has come from another node
    /// or gone there, which a router's client does not see.
    pub(crate) fn publish_events(
        &self,
        notify: u32,
        events: &[KeyEvent],
        is_logged: bool,
        is_move: impl Fn(&KeyEvent) -> bool,
        own: u64,
        own_out: &mut Vec<u8>,
    ) {
        // A subscriber that is still on a former master gets these events from the successor.
        let is_numbered = is_logged || (self.routed.replay.has_ring() && self.ha.is_replica());
        let audience = if is_numbered && !self.slots.cluster.is_on() {
            Audience::Unnumbered
        } else {
            Audience::Unrouted
        };
        for event in events {
            if self.messages.pubsub.has_listeners() {
                messages(notify, event, (event.db, &event.key), |channel, message| {
                    let event = Event { shard: false, channel, message };
                    self.messages.pubsub.publish_to(audience, &event, own, own_out);
                });
            }
            if self.routed.events.has_listeners()
                && let Some(name) = self.slots.routed_name(event, is_move(event))
            {
                messages(notify, event, name, |channel, message| {
                    let event = Event { shard: false, channel, message };
                    self.routed.events.publish_to(Audience::Routed, &event, 0, own_out);
                });
            }
        }
    }
}
