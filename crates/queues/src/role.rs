//! What a key is to a job library. A restore needs that to write into a target whose workers are running.

use structures::ValueRef;

use crate::names::{KOMBU_BINDING, REPLY_LIST_PATTERN, find, is_list_of, written_by};

/// What a key is to a job library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Each element is a waiting job, its ID or its body. Any list may be a queue, and so may a stream with a consumer group.
    Jobs,
    /// The IDs of jobs that wait for other jobs, or the schedules of repeated ones. Workers look them up after they have taken a job.
    Dependents,
    /// A list in which a library keeps the logs or results of one job.
    JobDetails,
    /// The hash of a BullMQ job whose ID comes from a counter, so that two servers can have different jobs under one name.
    NumberedJob,
    /// A counter from which BullMQ takes IDs, or the order of prioritized jobs.
    Counter,
    /// Workers find queues or abandoned jobs through its elements, and add their own.
    Registry,
    /// Clients and workers write it anew: routes, locks, heartbeats and statistics.
    Transient,
    /// Anything else.
    Other,
}

impl Role {
    /// Whether a job is lost if one of the key's elements is.
    pub fn holds_jobs(self) -> bool {
        matches!(self, Role::Jobs | Role::Dependents)
    }

    /// Whether running clients and workers add elements to the key, and need its other elements too.
    pub fn is_shared(self) -> bool {
        self.holds_jobs() || self == Role::Registry
    }

    /// Whether a key with this role shows that a job library is in use. Being a list or a stream does not.
    pub fn shows_library(self, key: &[u8], value: ValueRef<'_>) -> bool {
        match (self, value) {
            (Role::Other, _) => false,
            (Role::Jobs, ValueRef::List(_) | ValueRef::Stream(_)) => {
                written_by(key).is_some() || begins(key, &["rq:queue:", "bull:", "dramatiq:"])
            }
            _ => true,
        }
    }
}

const DRAMATIQ_HEARTBEATS: &[u8] = b":__heartbeats__";

/// Splits a name at its last colon.
fn split(key: &[u8]) -> (&[u8], &[u8]) {
    key.iter().rposition(|byte| *byte == b':').map_or((b"", key), |at| (&key[..at], &key[at + 1..]))
}

fn begins(key: &[u8], starts: &[&str]) -> bool {
    starts.iter().any(|start| key.starts_with(start.as_bytes()))
}

/// Whether the key is the set in which RQ lists its queues. The user may choose RQ's prefix.
fn lists_rq_queues(key: &[u8], set: &structures::Set) -> bool {
    let names_a_queue = |prefix: &[u8]| {
        let start = [prefix, b":queue:"].concat();
        set.iter().next().is_some_and(|member| member.with(|name| name.starts_with(&start)))
    };
    key == b"rq:queues" || key.strip_suffix(b":queues").is_some_and(names_a_queue)
}

/// The role of a key. `exists` tells whether its database has another key.
pub fn role(key: &[u8], value: ValueRef<'_>, exists: &dyn Fn(&[u8]) -> bool) -> Role {
    use ValueRef::{Hash, List, Set, Str, Stream, Zset};
    let (start, last) = split(key);
    // The user may choose BullMQ's prefix.
    let is_bulls = || begins(key, &["bull:", "{bull"]) || exists(&[start, b":meta"].concat());
    let is_rqs = |kind: &[u8]| {
        find(key, kind)
            .is_some_and(|at| &key[..at] == b"rq" || exists(&[&key[..at], b":queues"].concat()))
    };
    let is_route = || find(key, &KOMBU_BINDING[..KOMBU_BINDING.len() - 1]).is_some();
    match (value, last) {
        (Str(_), b"id" | b"pc") if is_bulls() => Role::Counter,
        (Str(_), b"stalled-check" | b"limiter")
        | (Set(_), b"stalled")
        | (Zset(_), b"marker" | b"completed")
        | (Stream(_), b"events")
            if is_bulls() =>
        {
            Role::Transient
        }
        (Zset(_), b"delayed" | b"prioritized") if is_bulls() => Role::Jobs,
        (Zset(_), b"waiting-children" | b"repeat") if is_bulls() => Role::Dependents,
        (Zset(_), _) if is_rqs(b":deferred:") => Role::Dependents,
        (Hash(hash), b"meta") if hash.get(b"opts.maxLenEvents").is_some() => Role::Registry,
        (Hash(hash), [b'1'..=b'9', ..])
            if hash.get(b"opts").is_some() && hash.get(b"timestamp").is_some() && is_bulls() =>
        {
            Role::NumberedJob
        }
        (Set(set), b"queues") if key == b"queues" || lists_rq_queues(key, set) => Role::Registry,
        (Zset(_), _) if key.ends_with(DRAMATIQ_HEARTBEATS) => Role::Registry,
        (Set(_), b"processes") if exists(b"queues") => Role::Transient,
        (Set(_) | Zset(_), _) if is_route() => Role::Transient,
        (Str(_), _) if key.ends_with(b"unacked_mutex") => Role::Transient,
        _ if begins(key, &["rq:worker", "rq:scheduler-lock", "rq:scheduler:", "rq:clean_"])
            || begins(key, &["stat:processed", "stat:failed", "j|", "h|"]) =>
        {
            Role::Transient
        }
        (Hash(_), _) if key.ends_with(b"unacked") || key.ends_with(b".msgs") => Role::Jobs,
        (Set(_), _) if find(key, b":__acks__.").is_some() => Role::Jobs,
        (Zset(_), b"schedule" | b"retry") if start.is_empty() => Role::Jobs,
        (Zset(_), _)
            if key.ends_with(b"unacked_index")
                || is_rqs(b":scheduled:")
                || begins(key, &["arq:queue", "huey."]) =>
        {
            Role::Jobs
        }
        (List(_), _) if is_list_of(REPLY_LIST_PATTERN, key) => Role::Transient,
        (List(_), b"logs") if begins(key, &["bull:", "{bull"]) => Role::JobDetails,
        (List(_), _) if find(key, b"celery-taskset-meta-").is_some() => Role::JobDetails,
        (List(_), _) => Role::Jobs,
        (Stream(stream), _) if stream.group_count() > 0 => Role::Jobs,
        _ => Role::Other,
    }
}

/// Whether the key of a [`Role::NumberedJob`] holds another job in `theirs`, and its own has yet to run.
pub fn is_displaced(ours: ValueRef<'_>, theirs: ValueRef<'_>) -> bool {
    let field = |value, name: &[u8]| match value {
        ValueRef::Hash(hash) => hash.get(name).map(|it| it.with(<[u8]>::to_vec)),
        _ => None,
    };
    field(ours, b"finishedOn").is_none() && field(ours, b"timestamp") != field(theirs, b"timestamp")
}

#[cfg(test)]
mod tests {
    use structures::{Hash, Limits, List, Set, StrRef, Zset};

    use super::*;

    fn hash(fields: &[(&str, &str)]) -> Hash {
        let mut hash = Hash::new();
        for (field, value) in fields {
            hash.set(field.as_bytes(), value.as_bytes(), &Limits::default());
        }
        hash
    }

    #[test]
    fn a_role_needs_the_name_and_the_type() {
        let (list, set, zset) = (List::new(), Set::new(), Zset::new());
        let job = hash(&[("opts", "{}"), ("timestamp", "1")]);
        let (list, set, zset) = (ValueRef::List(&list), ValueRef::Set(&set), ValueRef::Zset(&zset));
        let (job, text) = (ValueRef::Hash(&job), ValueRef::Str(StrRef::Int(1)));
        for (key, value, expected) in [
            ("anything", list, Role::Jobs),
            ("app:unacked", job, Role::Jobs),
            ("dramatiq:default.msgs", job, Role::Jobs),
            ("schedule", zset, Role::Jobs),
            ("tv:schedule", zset, Role::Other),
            ("schedule", text, Role::Other),
            ("own:video:delayed", zset, Role::Jobs),
            ("flights:delayed", zset, Role::Other),
            ("own:video:id", text, Role::Counter),
            ("user:id", text, Role::Other),
            ("bull:video:7", job, Role::NumberedJob),
            ("user:7", job, Role::Other),
            ("bull:video:7:logs", list, Role::JobDetails),
            ("dramatiq:__heartbeats__", zset, Role::Registry),
            ("_kombu.binding_deadlines", zset, Role::Transient),
            ("app:_kombu.binding_permanent.celery", set, Role::Transient),
            ("x.reply.celery.pidbox", list, Role::Transient),
        ] {
            assert_eq!(
                role(key.as_bytes(), value, &|it| it == b"own:video:meta"),
                expected,
                "{key}"
            );
        }
    }

    #[test]
    fn rqs_prefix_comes_from_its_set_of_queues() {
        let (mut queues, zset) = (Set::new(), Zset::new());
        queues.add(b"my:shop:queue:default", &Limits::default());
        let (queues, zset) = (ValueRef::Set(&queues), ValueRef::Zset(&zset));
        for (key, value, expected) in [
            ("my:shop:queues", queues, Role::Registry),
            ("my:shop:scheduled:default", zset, Role::Jobs),
            ("my:shop:deferred:default", zset, Role::Dependents),
            ("rq:scheduled:default", zset, Role::Jobs),
            ("bank:queues", queues, Role::Other),
            ("flights:scheduled:today", zset, Role::Other),
        ] {
            let exists = |it: &[u8]| it == b"my:shop:queues";
            assert_eq!(role(key.as_bytes(), value, &exists), expected, "{key}");
        }
    }

    #[test]
    fn only_an_unfinished_job_is_displaced_and_only_by_another() {
        let (old, new) = (hash(&[("timestamp", "1")]), hash(&[("timestamp", "2")]));
        let done = hash(&[("timestamp", "1"), ("finishedOn", "3")]);
        let displaced = |ours, theirs| is_displaced(ValueRef::Hash(ours), ValueRef::Hash(theirs));
        assert!(displaced(&old, &new) && !displaced(&old, &done) && !displaced(&done, &new));
    }
}
