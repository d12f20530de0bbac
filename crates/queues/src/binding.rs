//! Reads Celery's bindings. Each has a routing key, a pattern and a queue, joined by a separator that the user may have chosen.

use crate::names::find;

const DEFAULT_SEPARATOR: &[u8] = b"\x06\x16";
const SEPARATOR_BYTES_MAX: usize = 8;
const SPLITS_MAX: usize = 16;

/// One way to read a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Split<'a> {
    pub queue: &'a [u8],
    pub separator: &'a [u8],
    routing_key: &'a [u8],
}

/// The split in which the separator before the queue is `binding[start..end]`, if there is one.
fn split_at(binding: &[u8], start: usize, end: usize) -> Option<Split<'_>> {
    let (head, separator, queue) = (&binding[..start], &binding[start..end], &binding[end..]);
    // Only a topic exchange has a pattern: a regular expression from `^` to `$`.
    let routing_key = head.strip_suffix(separator).or_else(|| {
        let head = head.strip_suffix(b"$")?;
        Some(&head[..find(head, &[separator, b"^"].concat())?])
    })?;
    Some(Split { queue, separator, routing_key })
}

/// The splits that the binding and its exchange leave open. With more than one, only the keys can tell which is right.
pub(crate) fn splits<'a>(binding: &'a [u8], exchange: &[u8]) -> Vec<Split<'a>> {
    if let Some(at) = binding.windows(2).rposition(|pair| pair == DEFAULT_SEPARATOR) {
        let (queue, separator) = (&binding[at + 2..], DEFAULT_SEPARATOR);
        return vec![Split { queue, separator, routing_key: b"" }];
    }
    let places = (0..binding.len()).flat_map(|start| {
        (start + 1..binding.len().min(start + SEPARATOR_BYTES_MAX + 1)).map(move |end| (start, end))
    });
    let mut splits =
        Vec::from_iter(places.filter_map(|(start, end)| split_at(binding, start, end)));
    // By default Celery gives a queue, its routing key and its exchange one name.
    let signs: [&dyn Fn(&Split) -> bool; 3] = [
        &|it| it.queue == it.routing_key,
        &|it| !it.separator.iter().all(u8::is_ascii_alphanumeric),
        &|it| it.queue == exchange,
    ];
    for sign in signs {
        if splits.iter().any(sign) {
            splits.retain(sign);
        }
    }
    splits.truncate(SPLITS_MAX);
    splits
}

pub(crate) fn fuzz(input: &[u8]) {
    for Split { queue, separator, .. } in splits(input, b"") {
        assert!(input.ends_with(&[separator, queue].concat()));
    }
}
