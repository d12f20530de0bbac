//! The registers of several HyperLogLogs together, unpacked so that the compiler can vectorise the loops over them.

use multiversion::multiversion;

use super::{
    HEADER, HllEncoding, InvalidHll, REGISTERS, each_sparse_value, encoding, estimate_of, raise,
};

/// Three dense bytes hold four registers.
const GROUPS: usize = REGISTERS / 4;

/// Register `index` is in plane `index % 4`, at `index / 4`.
type Planes = [[u8; GROUPS]; 4];

/// The highest value of each register.
pub struct Union(pub(super) Box<Planes>);

impl Default for Union {
    fn default() -> Union {
        Union::new()
    }
}

impl Union {
    /// Of none.
    pub fn new() -> Union {
        // Goes through a vector so that the registers never stand on the stack.
        let zeros = vec![[0; GROUPS]; 4].into_boxed_slice();
        Union(zeros.try_into().expect("the length is that of the array"))
    }

    /// Takes one more in.
    pub fn merge(&mut self, hll: &[u8]) -> Result<(), InvalidHll> {
        match encoding(hll).ok_or(InvalidHll)? {
            HllEncoding::Dense => {
                unpack(&mut self.0, hll[HEADER..].first_chunk().ok_or(InvalidHll)?)
            }
            HllEncoding::Sparse => each_sparse_value(hll, |index, value| {
                let own = &mut self.0[index % 4][index / 4];
                *own = value.max(*own);
            })?,
        }
        Ok(())
    }

    /// Raises the registers of one that was taken in to those of the union. `max_sparse`: see [`super::sparse_raise`].
    pub fn write_to(&self, hll: &mut Vec<u8>, max_sparse: usize) -> Result<(), InvalidHll> {
        let registers = (0..REGISTERS).map(|index| (index, self.0[index % 4][index / 4]));
        let mut raised = registers.filter(|(_, value)| *value > 0);
        while encoding(hll) != Some(HllEncoding::Dense) {
            let Some((index, value)) = raised.next() else { return Ok(()) };
            raise(hll, index, value, max_sparse)?;
        }
        pack(&self.0, hll[HEADER..].first_chunk_mut().ok_or(InvalidHll)?);
        Ok(())
    }

    /// Estimate of the union.
    pub fn estimate(&self) -> u64 {
        estimate_of(&histogram(&self.0))
    }
}

#[multiversion(targets("x86_64+avx2", "x86_64+ssse3"))]
fn unpack(planes: &mut Planes, dense: &[u8; 3 * GROUPS]) {
    let [first, second, third, fourth] = planes;
    for at in 0..GROUPS {
        let (low, middle, high) = (dense[3 * at], dense[3 * at + 1], dense[3 * at + 2]);
        first[at] = first[at].max(low & 63);
        second[at] = second[at].max((low >> 6 | middle << 2) & 63);
        third[at] = third[at].max((middle >> 4 | high << 4) & 63);
        fourth[at] = fourth[at].max(high >> 2);
    }
}

#[multiversion(targets("x86_64+avx2", "x86_64+ssse3"))]
fn pack(planes: &Planes, dense: &mut [u8; 3 * GROUPS]) {
    let [first, second, third, fourth] = planes;
    for at in 0..GROUPS {
        dense[3 * at] = first[at] | second[at] << 6;
        dense[3 * at + 1] = second[at] >> 2 | third[at] << 4;
        dense[3 * at + 2] = third[at] >> 4 | fourth[at] << 2;
    }
}

/// How many registers have each value.
fn histogram(planes: &Planes) -> [u64; 64] {
    // With counters of its own, no plane waits for another's increment.
    let (mut counts, words) = ([[0_u32; 64]; 4], planes.each_ref().map(|it| it.as_chunks::<8>().0));
    for at in 0..GROUPS / 8 {
        let words = words.map(|plane| u64::from_ne_bytes(plane[at]));
        // Of sparse ones nearly all registers are 0.
        for byte in (0..8).filter(|_| words != [0; 4]) {
            for (counts, word) in counts.iter_mut().zip(words) {
                counts[(word >> (8 * byte)) as usize & 63] += 1;
            }
        }
    }
    let mut sums: [u64; 64] =
        std::array::from_fn(|at| counts.iter().map(|it| u64::from(it[at])).sum());
    sums[0] = REGISTERS as u64 - sums[1..].iter().sum::<u64>();
    sums
}
