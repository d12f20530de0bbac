//! Values as the commands that make them: the base file without an RDB
//! (`aof-use-rdb-preamble no`).
//!
//! Source: redis 7.0 `aof.c:rewriteAppendOnlyFileRio` and the functions of the types (behaviour).

use resp::{encode_command, push_array_len, push_bulk};
use std::io;
use stdx::{Draft, Relieve};
use structures::bloom::Bloom;
use structures::{
    Dedup, Elem, Part, PartsFrame, Pending, SomeParts, StrRef, Stream, StreamGroup, StreamId,
    ValueRef,
};

/// Elements in one command. It is more than a listpack holds by default, so a large value does not fill one first, in quadratic time.
const ITEMS: usize = 1024;

/// Appends the commands that make one key. `expire_at` is absolute, in milliseconds.
pub fn encode_commands(out: &mut Vec<u8>, key: &[u8], value: ValueRef<'_>, expire_at: Option<i64>) {
    let mut draft = Draft::from(std::mem::take(out));
    draft.add_whole(|draft, relieve| draft_commands(draft, relieve, key, value, expire_at));
    *out = draft.bytes;
}

/// As [`encode_commands`], for a value of any size.
pub fn draft_commands(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
) -> io::Result<()> {
    let mut batch = Batch::new(key);
    match value {
        ValueRef::Str(text) => set_command(out, relieve, key, text)?,
        ValueRef::List(list) => {
            for element in list.iter() {
                push_elem(batch.begin_element(&mut out.bytes, b"RPUSH", 1), element.elem());
                out.relieve_if_full(relieve)?;
            }
        }
        ValueRef::Set(set) => {
            for member in set.iter() {
                member.with(|member| batch.add(&mut out.bytes, Part::Member(member)));
                out.relieve_if_full(relieve)?;
            }
        }
        ValueRef::Hash(hash) => {
            let mut fields = hash.iter();
            while let Some((field, value, time)) = fields.next_timed() {
                field.with(|field| {
                    value.with(|value| {
                        batch.add(&mut out.bytes, Part::Field { field, value, time })
                    });
                });
                out.relieve_if_full(relieve)?;
            }
        }
        ValueRef::Zset(zset) => {
            for (member, score) in zset.iter() {
                member.with(|member| batch.add(&mut out.bytes, Part::Scored { member, score }));
                out.relieve_if_full(relieve)?;
            }
        }
        ValueRef::Stream(stream) => stream_commands(out, relieve, key, stream)?,
        ValueRef::Json(document) => json_command(out, relieve, key, document.view())?,
        ValueRef::Bloom(filter) => bloom_commands(out, relieve, key, filter)?,
    }
    batch.end(&mut out.bytes);
    push_expiry(&mut out.bytes, key, expire_at);
    Ok(())
}

/// What surrounds the commands that [`draft_commands_of_parts`] makes of a big set, hash or sorted set.
pub fn commands_frame(key: &[u8], expire_at: Option<i64>) -> PartsFrame {
    let mut frame = PartsFrame { key: key.into(), ..PartsFrame::default() };
    push_expiry(&mut frame.behind, key, expire_at);
    frame
}

/// Appends whole commands that add these elements.
pub fn draft_commands_of_parts(out: &mut Draft, frame: &PartsFrame, parts: SomeParts<'_>) {
    let mut batch = Batch::new(&frame.key);
    parts(&mut |part| batch.add(&mut out.bytes, part));
    batch.end(&mut out.bytes);
}

fn push_expiry(out: &mut Vec<u8>, key: &[u8], expire_at: Option<i64>) {
    if let Some(at) = expire_at {
        encode_command(out, &[&b"PEXPIREAT"[..], key, at.to_string().as_bytes()]);
    }
}

fn push_elem(out: &mut Vec<u8>, elem: Elem<'_>) {
    elem.with(|bytes| push_bulk(out, bytes));
}

fn set_command(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    text: StrRef<'_>,
) -> io::Result<()> {
    push_array_len(&mut out.bytes, 3);
    push_bulk(&mut out.bytes, b"SET");
    push_bulk(&mut out.bytes, key);
    let StrRef::Paged(pages) = text else {
        text.with(|bytes| push_bulk(&mut out.bytes, bytes));
        return Ok(());
    };
    out.bytes.extend_from_slice(format!("${}\r\n", pages.len()).as_bytes());
    for page in pages.pieces() {
        out.bytes.extend_from_slice(page);
        out.relieve_if_full(relieve)?;
    }
    out.bytes.extend_from_slice(b"\r\n");
    Ok(())
}

fn json_command(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    root: json::View<'_>,
) -> io::Result<()> {
    let mut len = 0;
    root.each_piece(&mut |piece| {
        len += piece.len();
        out.relieve_if_full(relieve)
    })?;
    push_array_len(&mut out.bytes, 4);
    [b"JSON.SET", key, b"$"].iter().for_each(|word| push_bulk(&mut out.bytes, word));
    out.bytes.extend_from_slice(format!("${len}\r\n").as_bytes());
    root.each_piece(&mut |piece| {
        out.bytes.extend_from_slice(piece);
        out.relieve_if_full(relieve)
    })?;
    out.bytes.extend_from_slice(b"\r\n");
    Ok(())
}

/// The header makes empty bitmaps, so pieces of zeros are left out.
fn bloom_commands(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    filter: &Bloom,
) -> io::Result<()> {
    encode_command(&mut out.bytes, &[b"BF.LOADCHUNK", key, b"1", &filter.header()]);
    let mut cursor = 1;
    filter.layers().iter().try_for_each(|layer| {
        layer.bitmap.each_piece(&mut |piece| {
            cursor += piece.len();
            if piece.iter().any(|byte| *byte != 0) {
                encode_command(
                    &mut out.bytes,
                    &[b"BF.LOADCHUNK", key, cursor.to_string().as_bytes(), piece],
                );
            }
            out.relieve_if_full(relieve)
        })
    })
}

/// The elements of one command, which begins with their number.
struct Batch<'a> {
    key: &'a [u8],
    name: &'static [u8],
    elements: usize,
    words: usize,
    encoded: Vec<u8>,
    /// Commands that give its fields their times.
    times: Vec<u8>,
    score: Vec<u8>,
}

impl Batch<'_> {
    fn new(key: &[u8]) -> Batch<'_> {
        let (encoded, times, score) = Default::default();
        Batch { key, name: b"", elements: 0, words: 0, encoded, times, score }
    }

    /// An element of so many words is next; returns where they go. A command that has enough goes to `out`.
    fn begin_element(
        &mut self,
        out: &mut Vec<u8>,
        name: &'static [u8],
        words: usize,
    ) -> &mut Vec<u8> {
        if self.elements == ITEMS || self.encoded.len() >= Draft::FULL {
            self.end(out);
        }
        self.name = name;
        self.elements += 1;
        self.words += words;
        &mut self.encoded
    }

    fn add(&mut self, out: &mut Vec<u8>, part: Part<'_>) {
        match part {
            Part::Member(member) => push_bulk(self.begin_element(out, b"SADD", 1), member),
            Part::Scored { member, score } => {
                self.begin_element(out, b"ZADD", 2);
                self.score.clear();
                stdx::format_f64(&mut self.score, score);
                push_bulk(&mut self.encoded, &self.score);
                push_bulk(&mut self.encoded, member);
            }
            Part::Field { field, value, time } => {
                let words = self.begin_element(out, b"HMSET", 2);
                push_bulk(words, field);
                push_bulk(words, value);
                // Source: redis 7.4 `aof.c:rewriteHashObject` (one command for each field).
                if let Some(time) = time.map(|time| time.to_string()) {
                    let words = [b"HPEXPIREAT", self.key, time.as_bytes(), b"FIELDS", b"1", field];
                    encode_command(&mut self.times, &words);
                }
            }
        }
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.elements) == 0 {
            return;
        }
        push_array_len(out, 2 + std::mem::take(&mut self.words));
        push_bulk(out, self.name);
        push_bulk(out, self.key);
        out.append(&mut self.encoded);
        out.append(&mut self.times);
    }
}

fn stream_commands(
    draft: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    stream: &Stream,
) -> io::Result<()> {
    let meta = stream.meta();
    for entry in stream.iter() {
        let fields: Vec<(Elem<'_>, Elem<'_>)> = entry.iter().collect();
        let out = &mut draft.bytes;
        push_array_len(out, 3 + 2 * fields.len());
        push_bulk(out, b"XADD");
        push_bulk(out, key);
        push_bulk(out, &entry.id.to_vec());
        for (field, value) in fields {
            push_elem(out, field);
            push_elem(out, value);
        }
        draft.relieve_if_full(relieve)?;
    }
    let out = &mut draft.bytes;
    if meta.len == 0 {
        // An entry that goes at once; the ID must not be 0-0.
        let zero = meta.last_id == StreamId::ZERO;
        let id = if zero { StreamId::new(0, 1) } else { meta.last_id };
        encode_command(out, &[&b"XADD"[..], key, b"MAXLEN", b"0", &id.to_vec(), b"x", b"y"]);
    }
    encode_command(
        out,
        &[
            &b"XSETID"[..],
            key,
            &meta.last_id.to_vec(),
            b"ENTRIESADDED",
            meta.entries_added.to_string().as_bytes(),
            b"MAXDELETEDID",
            &meta.max_deleted_id.to_vec(),
        ],
    );
    if let Some(dedup) = stream.dedup() {
        dedup_commands(draft, relieve, key, dedup)?;
    }
    stream.groups().try_for_each(|(name, group)| group_commands(draft, relieve, key, name, group))
}

fn dedup_commands(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    dedup: &Dedup,
) -> io::Result<()> {
    let [seconds, messages] =
        [dedup.window().seconds, dedup.window().messages].map(|n| n.to_string());
    let words = [
        b"XCFGSET",
        key,
        b"IDMP-DURATION",
        seconds.as_bytes(),
        b"IDMP-MAXSIZE",
        messages.as_bytes(),
    ];
    encode_command(&mut out.bytes, &words);
    for (name, producer) in dedup.producers() {
        for (message, id) in producer.messages() {
            encode_command(&mut out.bytes, &[b"XIDMPRECORD", key, name, message, &id.to_vec()]);
            out.relieve_if_full(relieve)?;
        }
    }
    Ok(())
}

fn group_commands(
    out: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    name: &[u8],
    group: &StreamGroup,
) -> io::Result<()> {
    encode_command(
        &mut out.bytes,
        &[
            &b"XGROUP"[..],
            b"CREATE",
            key,
            name,
            &group.last_id.to_vec(),
            b"ENTRIESREAD",
            group.entries_read.to_string().as_bytes(),
        ],
    );
    for id in group.released() {
        let count = group.pending(id).map_or(0, |pending| pending.deliveries);
        let (id, count) =
            (id.to_vec(), count.min(Pending::DELIVERIES_MAX).to_string().into_bytes());
        let words =
            [b"XNACK", key, name, b"FAIL", b"IDS", b"1", &id, b"RETRYCOUNT", &count, b"FORCE"];
        encode_command(&mut out.bytes, &words);
        out.relieve_if_full(relieve)?;
    }
    for consumer in group.consumers() {
        encode_command(
            &mut out.bytes,
            &[&b"XGROUP"[..], b"CREATECONSUMER", key, name, consumer.name()],
        );
        for id in consumer.pending(StreamId::ZERO, StreamId::MAX) {
            let Some(pending) = group.pending(id) else { continue };
            encode_command(
                &mut out.bytes,
                &[
                    &b"XCLAIM"[..],
                    key,
                    name,
                    consumer.name(),
                    b"0",
                    &id.to_vec(),
                    b"TIME",
                    pending.delivered_at.to_string().as_bytes(),
                    b"RETRYCOUNT",
                    pending.deliveries.to_string().as_bytes(),
                    b"JUSTID",
                    b"FORCE",
                ],
            );
            out.relieve_if_full(relieve)?;
        }
    }
    Ok(())
}
