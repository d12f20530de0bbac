//! Lists that are kept in a JSON document, with a Bloom filter of their elements beside it. Their names are a hash tag.

/// The filter starts small, so that it grows during a run.
const APPEND: &str = "redis.call('BF.INSERT', KEYS[2], 'CAPACITY', 4, 'ITEMS', ARGV[1]) \
    redis.call('JSON.SET', KEYS[1], '$', '[]', 'NX') \
    return redis.call('JSON.ARRAPPEND', KEYS[1], '.', ARGV[1])";
/// An element that the filter has forgotten becomes a number that no operation has.
const READ: &str = "local all = cjson.decode(redis.call('JSON.GET', KEYS[1], '$[' .. ARGV[1] .. ':]') or '[]') \
    for at, id in ipairs(all) do if redis.call('BF.EXISTS', KEYS[2], id) == 0 then all[at] = -1 end end \
    return all";

fn script(source: &str, key: &str, argument: String) -> Option<Vec<String>> {
    let words = || {
        vec!["EVAL".into(), source.into(), "2".into(), key.into(), format!("{key}seen"), argument]
    };
    (key.starts_with('{') && key.ends_with('}')).then(words)
}

/// The command that appends to a list of either kind, and answers its length.
pub(crate) fn append(key: &str, id: usize) -> Vec<String> {
    script(APPEND, key, id.to_string())
        .unwrap_or_else(|| vec!["RPUSH".into(), key.into(), id.to_string()])
}

/// The command that reads it from `start`, which counts from the end if it is negative.
pub(crate) fn read(key: &str, start: i64) -> Vec<String> {
    let range = || vec!["LRANGE".into(), key.into(), start.to_string(), "-1".into()];
    script(READ, key, start.to_string()).unwrap_or_else(range)
}
