//! Writes JSON text, in pieces that the caller may take away or refuse.

use crate::{Kind, Step, View};

/// About how much text comes between two calls of the caller's function.
const PIECE_BYTES: usize = 32 << 10;

/// The white space of the text. The default has none.
#[derive(Clone, Copy, Default)]
pub struct Style<'a> {
    /// Begins a line, once for each level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows a member's name.
    pub space: &'a [u8],
}

/// The caller has ended the text.
#[derive(Clone, Copy, Debug)]
pub struct Stopped;

/// Appends JSON text to a buffer.
pub struct Printer<'a> {
    out: &'a mut Vec<u8>,
    style: Style<'a>,
    depth: usize,
    /// The innermost open array or object has no child yet.
    is_empty: bool,
    piece_end: usize,
    on_piece: &'a mut dyn FnMut(&mut Vec<u8>) -> Result<(), Stopped>,
}

impl<'a> Printer<'a> {
    /// `on_piece` is called whenever `out` has grown by a piece, and may empty it.
    pub fn new(
        out: &'a mut Vec<u8>,
        style: Style<'a>,
        on_piece: &'a mut dyn FnMut(&mut Vec<u8>) -> Result<(), Stopped>,
    ) -> Printer<'a> {
        Printer {
            piece_end: out.len() + PIECE_BYTES,
            out,
            style,
            depth: 0,
            is_empty: false,
            on_piece,
        }
    }

    #[inline]
    fn check(&mut self) -> Result<(), Stopped> {
        if self.out.len() >= self.piece_end {
            (self.on_piece)(self.out)?;
            self.piece_end = self.out.len() + PIECE_BYTES;
        }
        Ok(())
    }

    #[inline]
    fn begin_line(&mut self) -> Result<(), Stopped> {
        if !self.style.newline.is_empty() {
            self.out.extend_from_slice(self.style.newline);
        }
        if !self.style.indent.is_empty() {
            for _ in 0..self.depth {
                self.out.extend_from_slice(self.style.indent);
                self.check()?;
            }
        }
        self.check()
    }

    /// Begins an array with `[`, or an object with `{`.
    pub fn open(&mut self, bracket: u8) {
        self.out.push(bracket);
        (self.depth, self.is_empty) = (self.depth + 1, true);
    }

    /// Precedes each element, and with a name each member.
    #[inline]
    pub fn next(&mut self, name: Option<&[u8]>) -> Result<(), Stopped> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        self.begin_line()?;
        if let Some(name) = name {
            self.text(name)?;
            self.out.push(b':');
            if !self.style.space.is_empty() {
                self.out.extend_from_slice(self.style.space);
            }
        }
        Ok(())
    }

    /// Ends an array with `]`, or an object with `}`.
    pub fn close(&mut self, bracket: u8) -> Result<(), Stopped> {
        self.depth -= 1;
        if !std::mem::take(&mut self.is_empty) {
            self.begin_line()?;
        }
        self.out.push(bracket);
        Ok(())
    }

    /// Writes an array of these values.
    pub fn array<'v>(&mut self, values: impl IntoIterator<Item = View<'v>>) -> Result<(), Stopped> {
        self.open(b'[');
        for value in values {
            self.next(None)?;
            self.value(value)?;
        }
        self.close(b']')
    }

    /// Writes a value.
    pub fn value(&mut self, value: View<'_>) -> Result<(), Stopped> {
        match value.kind() {
            Kind::Null => self.out.extend_from_slice(b"null"),
            Kind::Bool(flag) => self.out.extend_from_slice(if flag { b"true" } else { b"false" }),
            Kind::Number(number) => number.print(self.out),
            Kind::Text(text) => self.text(text)?,
            Kind::Array(_) => self.children(value, *b"[]")?,
            Kind::Object(_) => self.children(value, *b"{}")?,
        }
        Ok(())
    }

    fn children(&mut self, parent: View<'_>, [open, close]: [u8; 2]) -> Result<(), Stopped> {
        self.open(open);
        for (step, child) in parent.children() {
            self.next(if let Step::Member(name) = step { Some(name) } else { None })?;
            self.value(child)?;
        }
        self.close(close)
    }

    fn text(&mut self, text: &[u8]) -> Result<(), Stopped> {
        let is_special = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
        self.out.push(b'"');
        for piece in text.chunks(PIECE_BYTES / 4) {
            // Without an early exit, this loop is vectorized.
            if piece.iter().fold(false, |found, byte| found | is_special(*byte)) {
                for &byte in piece {
                    if is_special(byte) { escape(self.out, byte) } else { self.out.push(byte) }
                }
            } else {
                self.out.extend_from_slice(piece);
            }
            self.check()?;
        }
        self.out.push(b'"');
        Ok(())
    }
}

fn escape(out: &mut Vec<u8>, byte: u8) {
    let letter = match byte {
        8 => b'b',
        12 => b'f',
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        b'"' | b'\\' => byte,
        _ => {
            let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
            return out.extend_from_slice(&[
                b'\\',
                b'u',
                b'0',
                b'0',
                digit(byte >> 4),
                digit(byte & 15),
            ]);
        }
    };
    out.extend_from_slice(&[b'\\', letter]);
}

impl View<'_> {
    /// Gives `each` the compact text, in pieces of less than 100 KiB. The same value has the same pieces.
    pub fn each_piece<E>(self, each: &mut dyn FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let (mut out, mut result) =
            (Vec::with_capacity(self.size().data.min(PIECE_BYTES) * 3 / 2), Ok(()));
        let mut on_piece = |out: &mut Vec<u8>| {
            result = each(out);
            out.clear();
            if result.is_ok() { Ok(()) } else { Err(Stopped) }
        };
        // Its only error is in `result`.
        _ = Printer::new(&mut out, Style::default(), &mut on_piece).value(self);
        result.and_then(|()| each(&out))
    }

    /// The compact text.
    pub fn to_text(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size().data * 5 / 4);
        // Nothing stops it.
        _ = Printer::new(&mut out, Style::default(), &mut |_| Ok(())).value(self);
        out
    }
}
