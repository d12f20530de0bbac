//! Scalable Bloom filters, with the hashes and sizes of Redis 8, so that a filter can move between the two.
//!
//! A filter is a list of layers. An item that no layer matches enters the last one, and a full layer is followed by a larger one with
//! half the error rate. Only loading a chunk clears bits, so a filter never forgets an item.

mod bitmap;
mod chunks;
#[cfg(test)]
mod tests;

pub use bitmap::Bitmap;

use crate::Defrag;
use crate::hll::murmur64a;

/// The largest capacity that a client may ask for.
pub const CAPACITY_MAX: u64 = 1 << 30;
/// The largest factor between the capacities of two layers.
pub const GROWTH_MAX: u32 = 32768;
/// The largest bitmap of one layer.
pub const LAYER_BYTES_MAX: u64 = 8 << 30;
/// The most layers, and the most probes of a layer. Halving an error rate more often gives zero.
pub const LAYERS_MAX: usize = 1100;
/// A higher error rate counts as this one.
const ERROR_MAX: f64 = 0.25;

/// Redis's values of ln 2 and of its square. Computed ones differ in the last digits, which would change a DUMP.
#[allow(clippy::approx_constant)]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
const SEED: u64 = 0xc6a4_a793_5bd1_e995;

/// The stored options of a filter that scales, and of one that does not. Older releases of Redis's module hash differently, and wrote others.
const SCALING: u64 = 5;
const NOT_SCALING: u64 = 13;

/// What a new filter is to be like.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// The rate of false positives, between 0 and 1.
    pub error: f64,
    /// The items of the first layer, at least 1.
    pub capacity: u64,
    /// The factor between the capacities of two layers. With 0 the filter does not scale.
    pub growth: u32,
    /// Whether a full filter gets another layer.
    pub scales: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { error: 0.01, capacity: 100, growth: 2, scales: true }
    }
}

/// Why a filter is not made, or an item not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The filter is at its capacity and does not scale.
    Full,
    /// The next layer would exceed a limit.
    TooLarge,
    /// The caller has refused the memory for it.
    NoMemory,
}

/// Asked before so many bytes are allocated.
pub type MayAllocate<'a> = &'a mut dyn FnMut(usize) -> bool;

/// The figures of a layer that never change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shape {
    /// The items that it takes.
    pub capacity: u64,
    /// Its rate of false positives at that capacity.
    pub error: f64,
    /// The bits that stand for one item.
    pub probes: u32,
    /// What `error` needs.
    pub bits_per_item: f64,
    /// The length of its bitmap, a multiple of 8.
    pub bits: u64,
}

impl Shape {
    fn new(capacity: u64, error: f64) -> Result<Shape, Refusal> {
        // The systems' logarithms may differ in the last digit, and all copies of a filter must agree.
        let bits_per_item = -libm::log(error) / LN_2_SQUARED;
        let bits =
            ((capacity as f64 * bits_per_item) as u64).checked_next_multiple_of(64).unwrap_or(0);
        let shape = Shape {
            capacity,
            error,
            probes: (LN_2 * bits_per_item).ceil() as u32,
            bits_per_item,
            bits,
        };
        if shape.is_valid() { Ok(shape) } else { Err(Refusal::TooLarge) }
    }

    /// Whether a layer can have these figures.
    pub fn is_valid(&self) -> bool {
        (self.error > 0.0 && self.error < 1.0 && self.bits_per_item.is_finite())
            && (1..=i64::MAX as u64 / LAYERS_MAX as u64).contains(&self.capacity)
            && (1..=LAYERS_MAX).contains(&(self.probes as usize))
            && (1..=LAYER_BYTES_MAX).contains(&(self.bits / 8))
            && self.bits.is_multiple_of(8)
    }

    /// The bytes of its bitmap.
    pub fn bytes(&self) -> usize {
        (self.bits / 8) as usize
    }

    #[inline]
    fn places(&self, [first, step]: [u64; 2]) -> impl Iterator<Item = usize> + use<> {
        let bits = self.bits;
        (0..self.probes)
            .map(move |n| (first.wrapping_add(step.wrapping_mul(n.into())) % bits) as usize)
    }
}

/// One plain Bloom filter.
#[derive(Clone, PartialEq)]
pub struct Layer {
    /// Its fixed figures.
    pub shape: Shape,
    /// The items that have entered it.
    pub items: u64,
    /// It has [`Shape::bytes`].
    pub bitmap: Bitmap,
}

impl Layer {
    fn new(shape: Shape, may_allocate: MayAllocate<'_>) -> Result<Layer, Refusal> {
        let layer = may_allocate(shape.bytes()).then(|| Layer {
            shape,
            items: 0,
            bitmap: Bitmap::zeroed(shape.bytes()),
        });
        layer.ok_or(Refusal::NoMemory)
    }

    #[inline]
    fn has(&self, hashes: [u64; 2]) -> bool {
        self.bitmap.has_all(self.shape.places(hashes))
    }
}

#[inline]
fn hashes(item: &[u8]) -> [u64; 2] {
    let first = murmur64a(item, SEED);
    [first, murmur64a(item, first)]
}

/// The value of a key. A clone shares the pages of large layers.
#[derive(Clone, PartialEq)]
pub struct Bloom(Box<Filter>);

#[derive(Clone, PartialEq)]
struct Filter {
    /// There is at least one.
    layers: smallvec::SmallVec<[Layer; 1]>,
    items: u64,
    growth: u32,
    scales: bool,
}

impl Bloom {
    /// A copy that shares no memory, so that it counts against the limits as it will after a restart.
    pub fn unshared(&self) -> Bloom {
        let mut copy = self.clone();
        copy.0.layers.iter_mut().for_each(|layer| layer.bitmap.unshare());
        copy
    }

    /// An empty filter.
    pub fn new(settings: Settings, may_allocate: MayAllocate<'_>) -> Result<Bloom, Refusal> {
        let Settings { error, capacity, growth, .. } = settings;
        let scales = settings.scales && growth > 0;
        // The rates of all layers add up to twice the first.
        let shape = Shape::new(capacity, error.min(ERROR_MAX) / if scales { 2.0 } else { 1.0 })?;
        let layers = [Layer::new(shape, may_allocate)?].into();
        Ok(Bloom(Box::new(Filter { layers, items: 0, growth, scales })))
    }

    /// A filter that was stored. The error says what is expected instead.
    pub fn from_stored(
        items: u64,
        options: u64,
        growth: u64,
        layers: Vec<Layer>,
    ) -> Result<Bloom, &'static str> {
        let scales = Bloom::scales_with(options)?;
        let fits = |count: u64| count <= i64::MAX as u64 / 2;
        let is_valid = |it: &Layer| {
            it.shape.is_valid() && it.bitmap.len() == it.shape.bytes() && fits(it.items)
        };
        match u32::try_from(growth) {
            Ok(growth)
                if (1..=LAYERS_MAX).contains(&layers.len())
                    && layers.iter().all(is_valid)
                    && fits(items) =>
            {
                Ok(Bloom(Box::new(Filter { layers: layers.into(), items, growth, scales })))
            }
            _ => Err("a Bloom filter with valid sizes"),
        }
    }

    /// Reads stored options.
    pub fn scales_with(options: u64) -> Result<bool, &'static str> {
        match options {
            SCALING | NOT_SCALING => Ok(options == SCALING),
            _ => Err("a Bloom filter (MBbloom--) with 64-bit hashes and unrounded sizes"),
        }
    }

    /// Its options, as they are stored.
    pub fn options(&self) -> u64 {
        if self.0.scales { SCALING } else { NOT_SCALING }
    }

    /// Whether it gets another layer when it is full.
    pub fn scales(&self) -> bool {
        self.0.scales
    }

    /// The factor between the capacities of two layers.
    pub fn growth(&self) -> u32 {
        self.0.growth
    }

    /// The items that have been added.
    pub fn items(&self) -> u64 {
        self.0.items
    }

    /// Its layers, the oldest first.
    pub fn layers(&self) -> &[Layer] {
        &self.0.layers
    }

    /// The bytes of all bitmaps.
    pub fn bytes(&self) -> usize {
        self.layers().iter().map(|layer| layer.shape.bytes()).sum()
    }

    /// False if the item has never been added.
    #[inline]
    pub fn contains(&self, item: &[u8]) -> bool {
        self.has(hashes(item))
    }

    #[inline]
    fn has(&self, hashes: [u64; 2]) -> bool {
        self.layers().iter().rev().any(|layer| layer.has(hashes))
    }

    /// False if the filter matches the item already.
    #[inline]
    pub fn add(&mut self, item: &[u8], may_allocate: MayAllocate<'_>) -> Result<bool, Refusal> {
        let hashes = hashes(item);
        if self.has(hashes) {
            return Ok(false);
        }
        let last = &self.layers()[self.layers().len() - 1];
        if last.items >= last.shape.capacity {
            self.grow(last.shape, may_allocate)?;
        }
        let Filter { layers, items, .. } = &mut *self.0;
        let last = layers.last_mut().expect("a filter has a layer");
        last.bitmap.set_all(last.shape.places(hashes));
        (last.items, *items) = (last.items + 1, *items + 1);
        Ok(true)
    }

    #[cold]
    fn grow(&mut self, last: Shape, may_allocate: MayAllocate<'_>) -> Result<(), Refusal> {
        if !self.0.scales {
            return Err(Refusal::Full);
        }
        if self.layers().len() == LAYERS_MAX {
            return Err(Refusal::TooLarge);
        }
        let shape =
            Shape::new(last.capacity.saturating_mul(self.0.growth.into()), last.error / 2.0)?;
        self.0.layers.push(Layer::new(shape, may_allocate)?);
        Ok(())
    }

    /// Bytes requested from the allocator; shared pages count in full.
    pub fn mem_usage(&self) -> usize {
        let layers =
            self.layers().iter().map(|layer| size_of::<Layer>() + layer.bitmap.mem_usage());
        size_of::<Filter>() - size_of::<Layer>() + layers.sum::<usize>()
    }

    pub(crate) fn unshared_bytes(&self) -> usize {
        self.layers().iter().map(|layer| layer.bitmap.unshared_bytes()).sum()
    }

    pub(crate) fn defrag(&mut self, defrag: &mut Defrag<'_>) {
        defrag.boxed(&mut self.0);
        self.0.layers.iter_mut().for_each(|layer| layer.bitmap.defrag(defrag));
    }
}
