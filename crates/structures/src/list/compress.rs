//! Compressed list nodes: LZ4 blocks, with a dictionary that neighboring nodes share.
//!
//! The jobs in a queue resemble each other, but a node holds only a few, and LZ4 alone stores the first of them in
//! full. So a list keeps a sample of one node as the dictionary for the following ones. Each node owns a reference to
//! its dictionary, which is freed with the last such node. Nothing here reaches a file or a peer.
//!
//! Rejected: zstd, which needs several times the CPU while the stripe is locked.

use crate::defrag::Defrag;
use crate::listpack::Listpack;
use crate::size::class_size;
use lz4_flex::block;
use std::sync::Arc;

/// Smaller nodes gain nothing, and larger ones would lock the stripe for too long.
const NODE_BYTES: std::ops::RangeInclusive<usize> = 128..=8 << 20;
/// The longest dictionary. It is hashed again for each node.
const DICTIONARY_BYTES: usize = 4096;
/// Nodes of a list that are compressed without a dictionary: it would not pay for a short list.
const FIRST_NODES: u16 = 8;
/// Nodes per dictionary. The next one follows changes in the list's content.
const NODES_PER_DICTIONARY: u16 = 256;

type Dictionary = Arc<Box<[u8]>>;

/// The listpack of one node.
#[derive(Default)]
pub(super) struct Compressed {
    block: Box<[u8]>,
    dictionary: Option<Dictionary>,
    /// Length of the listpack.
    pub(super) byte_len: usize,
}

impl Compressed {
    pub(super) fn decompress(&self) -> Listpack {
        let mut bytes = vec![0; self.byte_len];
        let written = match &self.dictionary {
            Some(words) => block::decompress_into_with_dict(&self.block, &mut bytes, words),
            None => block::decompress_into(&self.block, &mut bytes),
        };
        assert!(written.is_ok_and(|len| len == bytes.len()), "the block was compressed here");
        Listpack::from_own_bytes(&bytes)
    }

    /// Includes the node's share of the dictionary.
    pub(super) fn mem_usage(&self) -> usize {
        let share = |words: &Dictionary| words.len() / Arc::strong_count(words);
        size_of::<Compressed>()
            + class_size(self.block.len())
            + self.dictionary.as_ref().map_or(0, share)
    }

    pub(super) fn defrag(&mut self, defrag: &mut Defrag<'_>) {
        defrag.bytes(&mut self.block);
    }
}

/// Compresses the nodes of one list.
#[derive(Clone, Default)]
pub(super) struct Compressor {
    dictionary: Option<Dictionary>,
    /// Nodes compressed since the dictionary was taken, or since the start.
    nodes: u16,
}

impl Compressor {
    /// `None` if the listpack does not shrink by an eighth.
    pub(super) fn compress(&mut self, pack: &Listpack) -> Option<Compressed> {
        let bytes = pack.as_bytes();
        if !NODE_BYTES.contains(&bytes.len()) {
            return None;
        }
        let block = match &self.dictionary {
            Some(words) => block::compress_with_dict(bytes, words),
            None => block::compress(bytes),
        };
        if block.len() + size_of::<Compressed>() > bytes.len() - bytes.len() / 8 {
            return None;
        }
        // A copy, because shrinking in place could leave the block in a large allocation.
        let (block, dictionary) = (Box::from(&block[..]), self.dictionary.clone());
        self.nodes += 1;
        if self.nodes == if dictionary.is_some() { NODES_PER_DICTIONARY } else { FIRST_NODES } {
            let sample = &bytes[bytes.len().saturating_sub(DICTIONARY_BYTES)..];
            *self = Compressor { dictionary: Some(Arc::new(sample.into())), nodes: 0 };
        }
        Some(Compressed { block, dictionary, byte_len: bytes.len() })
    }
}
