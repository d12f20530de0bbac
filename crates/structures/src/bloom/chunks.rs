//! A filter as BF.SCANDUMP and BF.LOADCHUNK pass it: a header, then chunks of the bitmaps.
//!
//! The header is little-endian. It has the items (8 bytes); the layers, options and growth (4 each); and for each layer its bytes, bits,
//! items, error and bits per item (8 each), probes (4), capacity (8) and a zero. A chunk's cursor is 1 plus the bytes up to its end.

use super::{Bloom, LAYERS_MAX, Layer, MayAllocate, Refusal, Shape};

const HEAD_BYTES: usize = 20;
const LAYER_BYTES: usize = 53;

/// Takes a little-endian number of `len` bytes.
fn take(bytes: &mut &[u8], len: usize) -> u64 {
    let own = bytes.split_off(..len).unwrap_or_default();
    own.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn read_layer(mut record: &[u8]) -> Option<(Shape, u64)> {
    let [bytes, bits, items, error, bits_per_item, probes, capacity, rounding] =
        [8, 8, 8, 8, 8, 4, 8, 1].map(|len| take(&mut record, len));
    let [error, bits_per_item] = [error, bits_per_item].map(f64::from_bits);
    let shape = Shape { capacity, error, probes: probes as u32, bits_per_item, bits };
    (shape.is_valid() && bytes == bits / 8 && rounding == 0).then_some((shape, items))
}

impl Bloom {
    /// Everything but the bitmaps.
    pub fn header(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES + LAYER_BYTES * self.layers().len());
        let mut put = |number: u64, len: usize| out.extend_from_slice(&number.to_le_bytes()[..len]);
        put(self.items(), 8);
        [self.layers().len() as u64, self.options(), self.growth().into()]
            .into_iter()
            .for_each(|it| put(it, 4));
        for &Layer { shape, items, .. } in self.layers() {
            let words = [
                shape.bits / 8,
                shape.bits,
                items,
                shape.error.to_bits(),
                shape.bits_per_item.to_bits(),
            ];
            words.into_iter().for_each(|word| put(word, 8));
            put(shape.probes.into(), 4);
            put(shape.capacity, 8);
            put(0, 1);
        }
        out
    }

    /// A filter whose bitmaps are still to be loaded. `Ok(None)` if this is no header.
    pub fn from_header(
        header: &[u8],
        may_allocate: MayAllocate<'_>,
    ) -> Result<Option<Bloom>, Refusal> {
        let Some((mut head, records)) = header.split_at_checked(HEAD_BYTES) else {
            return Ok(None);
        };
        let [items, count, options, growth] = [8, 4, 4, 4].map(|len| take(&mut head, len));
        if count > LAYERS_MAX as u64 || records.len() != count as usize * LAYER_BYTES {
            return Ok(None);
        }
        let Some(shapes) = records.chunks(LAYER_BYTES).map(read_layer).collect::<Option<Vec<_>>>()
        else {
            return Ok(None);
        };
        // A short header must not allocate terabytes.
        let bytes: usize = shapes.iter().map(|(shape, _)| shape.bytes()).sum();
        if bytes as u64 > 2 * super::LAYER_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        if !may_allocate(bytes) {
            return Err(Refusal::NoMemory);
        }
        let layer = |(shape, items)| Ok(Layer { items, ..Layer::new(shape, &mut |_| true)? });
        let layers = shapes.into_iter().map(layer).collect::<Result<_, _>>()?;
        Ok(Bloom::from_stored(items, options, growth, layers).ok())
    }

    /// The layer that has this byte of all bitmaps, and its place there.
    fn layer_at(&self, mut at: usize) -> Option<(usize, usize)> {
        self.layers().iter().enumerate().find_map(|(index, layer)| {
            match at.checked_sub(layer.shape.bytes()) {
                Some(rest) => {
                    at = rest;
                    None
                }
                None => Some((index, at)),
            }
        })
    }

    /// Up to `most` bytes of one layer, from this byte of all bitmaps on. None are left after the last layer.
    pub fn chunk(&self, at: usize, most: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Some((layer, at)) = self.layer_at(at) {
            self.layers()[layer].bitmap.as_str().read_range(at, at + most, &mut bytes);
        }
        bytes
    }

    /// Stores a chunk at this byte of all bitmaps. False if it does not lie within one layer.
    pub fn load_chunk(&mut self, at: usize, bytes: &[u8]) -> bool {
        let fits =
            |&(layer, at): &(usize, usize)| at + bytes.len() <= self.layers()[layer].shape.bytes();
        let Some((layer, at)) = self.layer_at(at).filter(fits) else { return false };
        self.0.layers[layer].bitmap.write_at(at, bytes);
        true
    }
}
