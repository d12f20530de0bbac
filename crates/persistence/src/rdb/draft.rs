//! Key records whose strings are compressed later, by whoever has the time.
//!
//! A snapshot encodes under a stripe's lock, and so does a client that is the first to change a key since the
//! snapshot began. Compressing takes up to thirty times as long as copying. So they only copy, and note
//! where the strings stand.

use std::io;

use stdx::{Draft, Relieve};
use structures::{PartsFrame, SomeParts, ValueRef};

use super::encode::{
    Access, EncodeOptions, PLAIN_MAX, Sink, length_size, push_part, push_string, put_key_record,
};

struct Drafting<'a, 'b> {
    draft: &'a mut Draft,
    relieve: Relieve<'b>,
}

impl Sink for Drafting<'_, '_> {
    type Error = io::Error;

    #[inline]
    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.draft.bytes
    }

    #[inline]
    fn relieve(&mut self) -> io::Result<()> {
        self.draft.relieve_if_full(self.relieve)
    }

    fn pause(&mut self) -> io::Result<()> {
        (self.relieve)(self.draft)
    }

    #[inline]
    fn string(&mut self, text: &[u8], compress: bool) {
        let Draft { bytes, texts } = &mut *self.draft;
        push_string(bytes, text, false);
        if compress && text.len() > PLAIN_MAX {
            texts.push(bytes.len() - text.len()..bytes.len());
        }
    }
}

/// As [`super::encode_key_record`], but that only strings in pages are compressed here.
pub fn draft_key_record(
    draft: &mut Draft,
    relieve: Relieve<'_>,
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
    access: Access,
    options: &EncodeOptions,
) -> io::Result<()> {
    put_key_record(&mut Drafting { draft, relieve }, key, value, expire_at, access, options)
}

/// Appends elements of a record that [`super::encode_frame`] began.
pub fn draft_parts(draft: &mut Draft, frame: &PartsFrame, parts: SomeParts<'_>, compress: bool) {
    let mut out = Drafting { draft, relieve: &mut |_| Ok(()) };
    parts(&mut |part| push_part(&mut out, part, frame.base, compress));
}

/// Bytes of room with which [`compress_draft`] needs no more: an attempt that fails is longer than its text.
pub fn room_to_compress(draft: &Draft) -> usize {
    draft.bytes.len() + draft.bytes.len() / 16 + 64
}

/// Appends what the draft would be if its strings had been compressed at once.
pub fn compress_draft(out: &mut Vec<u8>, draft: &Draft) {
    let mut done = 0;
    for text in &draft.texts {
        out.extend_from_slice(&draft.bytes[done..text.start - length_size(text.len() as u64)]);
        push_string(out, &draft.bytes[text.clone()], true);
        done = text.end;
    }
    out.extend_from_slice(&draft.bytes[done..]);
}
