//! The checksum by carry-less multiplication, in registers of 128 bits only.
//!
//! Read bytes as a little-endian number, and its bit `n` as the coefficient of `y^n`. The checksum of `n` bits is then
//! their polynomial divided by `y^n`, modulo `P = 1 + y * POLYNOMIAL`. So a block may be dropped if it is multiplied by
//! `y^-d` and added to the one that lies `d` bits further on.
//!
//! Source: Gopal and others, "Fast CRC Computation for Generic Polynomials Using PCLMULQDQ Instruction" (Intel, 2009).

use std::arch::x86_64::{
    __m128i, _mm_clmulepi64_si128, _mm_cvtsi128_si64, _mm_set_epi64x, _mm_unpackhi_epi64,
    _mm_xor_si128,
};

const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;
/// `P` without its `y^64`.
const P_LOW: u64 = (POLYNOMIAL << 1) | 1;
/// `1 / P` modulo `y^64`.
const P_INVERSE: u64 = {
    let (mut inverse, mut rest, mut bit) = (0, 1u64, 0);
    while bit < 64 {
        if (rest >> bit) & 1 == 1 {
            inverse |= 1 << bit;
            rest ^= P_LOW << bit;
        }
        bit += 1;
    }
    inverse
};

/// Bytes of a register.
const BLOCK: usize = 16;
/// Blocks that are multiplied side by side: a product takes several cycles to arrive.
const LANES: usize = 8;

/// `y^-bits` modulo `P`.
const fn divisor(mut bits: usize) -> u64 {
    let mut value = 1;
    while bits > 0 {
        value = (value >> 1) ^ ((value & 1) * POLYNOMIAL);
        bits -= 1;
    }
    value
}

/// The checksum `crc`, gone on over `bytes`.
#[target_feature(enable = "pclmulqdq")]
pub(super) fn update(mut crc: u64, bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    if let Some((first, others)) = blocks.split_first() {
        let [low, high] = halves(fold_all(_mm_xor_si128(load(first), pair(crc, 0)), others));
        crc = reduce(reduce(low) ^ high);
    }
    for piece in rest.chunks(8) {
        let bits = 8 * piece.len() as u32;
        crc ^= piece.iter().rfold(0, |word, &byte| (word << 8) | u64::from(byte));
        crc = crc.unbounded_shr(bits) ^ reduce(crc << (64 - bits));
    }
    crc
}

/// One block with the same checksum as `sum` and the blocks behind it.
#[target_feature(enable = "pclmulqdq")]
fn fold_all(mut sum: __m128i, blocks: &[[u8; BLOCK]]) -> __m128i {
    let (rows, rest) = blocks.as_chunks::<LANES>();
    if let Some((first, rows)) = rows.split_first() {
        let mut lanes = first.each_ref().map(|block| load(block));
        lanes[0] = fold::<1>(sum, lanes[0]);
        for row in rows {
            for (lane, block) in lanes.iter_mut().zip(row) {
                *lane = fold::<LANES>(*lane, load(block));
            }
        }
        sum = lanes[0];
        for lane in &lanes[1..] {
            sum = fold::<1>(sum, *lane);
        }
    }
    for block in rest {
        sum = fold::<1>(sum, load(block));
    }
    sum
}

/// Adds a block to the one that lies so many blocks further on.
#[inline]
#[target_feature(enable = "pclmulqdq")]
fn fold<const BLOCKS: usize>(block: __m128i, further: __m128i) -> __m128i {
    let factors = pair(const { divisor(128 * BLOCKS) }, const { divisor(128 * BLOCKS - 64) });
    let low = _mm_clmulepi64_si128::<0x00>(block, factors);
    let high = _mm_clmulepi64_si128::<0x11>(block, factors);
    _mm_xor_si128(_mm_xor_si128(low, further), high)
}

/// `word / y^64` modulo `P`: what is left when the multiple of `P` is added that clears it.
#[inline]
#[target_feature(enable = "pclmulqdq")]
fn reduce(word: u64) -> u64 {
    let times = _mm_clmulepi64_si128::<0x00>(pair(word, 0), pair(P_INVERSE, 0));
    halves(_mm_clmulepi64_si128::<0x00>(times, pair(P_LOW, 0)))[1] ^ halves(times)[0]
}

#[inline]
#[target_feature(enable = "sse2")]
fn load(block: &[u8; BLOCK]) -> __m128i {
    let number = u128::from_le_bytes(*block);
    pair(number as u64, (number >> 64) as u64)
}

#[inline]
#[target_feature(enable = "sse2")]
fn pair(low: u64, high: u64) -> __m128i {
    _mm_set_epi64x(high as i64, low as i64)
}

#[inline]
#[target_feature(enable = "sse2")]
fn halves(block: __m128i) -> [u64; 2] {
    [_mm_cvtsi128_si64(block) as u64, _mm_cvtsi128_si64(_mm_unpackhi_epi64(block, block)) as u64]
}
