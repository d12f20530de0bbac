//! Connections that stay open beside a load, and discard what they receive.

use std::io::{Read, Write};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};

/// A crowd counts as settled once it has received nothing for so long.
const QUIET: Duration = Duration::from_millis(200);
const STOP: Token = Token(usize::MAX);

/// Dropping it closes the connections.
pub struct Crowd {
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Crowd {
    /// Opens one connection for each request, and returns once the server has handled them.
    pub fn gather(port: u16, requests: &[Vec<u8>]) -> Result<Crowd> {
        let (poll, mut streams) = (Poll::new()?, Vec::new());
        for (at, request) in requests.iter().enumerate() {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
            stream.write_all(request)?;
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            poll.registry().register(&mut stream, Token(at), Interest::READABLE)?;
            streams.push(stream);
        }
        let (waker, (settle, settled)) = (Waker::new(poll.registry(), STOP)?, mpsc::channel());
        let thread = std::thread::spawn(move || discard(poll, streams, &settle));
        settled.recv()?;
        Ok(Crowd { waker, thread: Some(thread) })
    }
}

fn discard(mut poll: Poll, mut streams: Vec<TcpStream>, settle: &mpsc::Sender<()>) {
    let (mut events, mut buffer) = (Events::with_capacity(1024), vec![0; 256 << 10]);
    while poll.poll(&mut events, Some(QUIET)).is_ok() {
        if events.is_empty() {
            _ = settle.send(());
        }
        for event in &events {
            let Some(stream) = streams.get_mut(event.token().0) else { return };
            while stream.read(&mut buffer).is_ok_and(|read| read == buffer.len()) {}
        }
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        if self.waker.wake().is_ok() {
            _ = self.thread.take().map(JoinHandle::join);
        }
    }
}
