//! The frames on a trunk: a kind (1 byte), a channel (4), the payload's length (2) and the payload. Numbers are little-endian.

const HEADER_BYTES: usize = 7;
/// The longest payload.
pub const PAYLOAD_MAX: usize = 16 << 10;

fn header(kind: u8, channel: u32, len: usize) -> [u8; HEADER_BYTES] {
    debug_assert!(len <= PAYLOAD_MAX);
    let ([a, b, c, d], [low, high]) = (channel.to_le_bytes(), (len as u16).to_le_bytes());
    [kind, a, b, c, d, low, high]
}

/// What precedes the payload of a [`Frame::Data`].
pub fn data_header(channel: u32, payload: &[u8]) -> [u8; HEADER_BYTES] {
    header(b'D', channel, payload.len())
}
/// The longest address of a client.
pub const ADDRESS_MAX: usize = 128;

/// How a router introduces itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterId {
    /// All its trunks share it.
    pub id: u64,
    /// Nobody has set its heartbeat timeout, so the node may shorten that.
    pub has_default_heartbeat: bool,
}

/// One message about a channel, or about the trunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A new channel, for the client at this address.
    Open(&'a str),
    Data(&'a [u8]),
    /// The receiver may send so many more bytes.
    Credit(u32),
    /// The size of the router's pool. Only a node that has named its own gets this.
    Pool(u32),
    /// No more data follows, but the sender still reads.
    End,
    /// The same, and the receiver drops the data that it has not read yet.
    Recall,
    /// The sender has dropped the channel.
    Close,
    /// Asks for a sign of life, which any frame gives.
    Ping,
    Pong,
    /// Only a node that knows routers gets this and the next.
    Router(RouterId),
    /// After a change of masters, the router has brought all its clients here.
    Returned,
    /// The login that vouches for the addresses of later channels.
    Login {
        user: &'a [u8],
        password: &'a [u8],
    },
}

/// How a peer has broken the protocol.
pub type Violation = &'static str;

impl<'a> Frame<'a> {
    /// Appends the frame. Its payload must fit [`PAYLOAD_MAX`].
    #[inline]
    pub fn encode(self, channel: u32, out: &mut Vec<u8>) {
        let mut put = |kind: u8, parts: &[&[u8]]| {
            out.extend_from_slice(&header(
                kind,
                channel,
                parts.iter().map(|part| part.len()).sum(),
            ));
            parts.iter().for_each(|part| out.extend_from_slice(part));
        };
        match self {
            Frame::Open(address) => put(b'O', &[address.as_bytes()]),
            Frame::Data(bytes) => put(b'D', &[bytes]),
            Frame::Credit(bytes) => put(b'W', &[&bytes.to_le_bytes()]),
            Frame::Pool(bytes) => put(b'P', &[&bytes.to_le_bytes()]),
            Frame::End => put(b'E', &[]),
            Frame::Recall => put(b'R', &[]),
            Frame::Close => put(b'C', &[]),
            Frame::Ping => put(b'?', &[]),
            Frame::Pong => put(b'!', &[]),
            Frame::Router(RouterId { id, has_default_heartbeat }) => {
                put(b'I', &[&id.to_le_bytes(), &[u8::from(has_default_heartbeat)]])
            }
            Frame::Returned => put(b'B', &[]),
            Frame::Login { user, password } => put(b'L', &[user, b"\0", password]),
        }
    }

    /// Takes the first frame off `input`, with its channel. `None` until it has arrived whole.
    #[inline]
    pub fn parse(input: &mut &'a [u8]) -> Result<Option<(u32, Frame<'a>)>, Violation> {
        let Some((&[kind, a, b, c, d, low, high], rest)) =
            input.split_first_chunk::<HEADER_BYTES>()
        else {
            return Ok(None);
        };
        let len = usize::from(u16::from_le_bytes([low, high]));
        if len > PAYLOAD_MAX {
            return Err("a frame is too long");
        }
        let Some((payload, rest)) = rest.split_at_checked(len) else { return Ok(None) };
        let frame = match (kind, payload) {
            (b'D', _) => Frame::Data(payload),
            (b'O', _) => Frame::Open(address(payload).ok_or("a client's address is malformed")?),
            (b'W', &[a, b, c, d]) => Frame::Credit(u32::from_le_bytes([a, b, c, d])),
            (b'P', &[a, b, c, d]) => Frame::Pool(u32::from_le_bytes([a, b, c, d])),
            (b'E', []) => Frame::End,
            (b'R', []) => Frame::Recall,
            (b'C', []) => Frame::Close,
            (b'?', []) => Frame::Ping,
            (b'!', []) => Frame::Pong,
            (b'I', &[a, b, c, d, e, f, g, h, flag @ (0 | 1)]) => Frame::Router(RouterId {
                id: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
                has_default_heartbeat: flag == 1,
            }),
            (b'B', []) => Frame::Returned,
            (b'L', _) => {
                let at =
                    payload.iter().position(|byte| *byte == 0).ok_or("a login is malformed")?;
                Frame::Login { user: &payload[..at], password: &payload[at + 1..] }
            }
            _ => return Err("a frame has an unknown kind or the wrong length"),
        };
        *input = rest;
        Ok(Some((u32::from_le_bytes([a, b, c, d]), frame)))
    }
}

/// An address appears in CLIENT LIST and in logs, so it must be one printable word.
fn address(bytes: &[u8]) -> Option<&str> {
    let is_word =
        (1..=ADDRESS_MAX).contains(&bytes.len()) && bytes.iter().all(u8::is_ascii_graphic);
    std::str::from_utf8(bytes).ok().filter(|_| is_word)
}

/// Makes an address fit for a channel. The path of a Unix socket may have any characters.
pub fn printable(address: &str) -> String {
    address
        .chars()
        .map(|it| if it.is_ascii_graphic() { it } else { '?' })
        .take(ADDRESS_MAX)
        .collect()
}
