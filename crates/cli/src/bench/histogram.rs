//! Latencies counted in buckets of 8 microseconds, from 16 milliseconds on with three significant
//! digits: what redis-benchmark's numbers are rounded to.

/// Longer latencies count as this one, a day.
const MICROS_MAX: u64 = 86_400_000_000;

/// Counts of latencies in microseconds.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: hdrhistogram::Histogram<u64>,
    /// For an exact mean.
    sum: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        let counts = hdrhistogram::Histogram::new_with_bounds(8, MICROS_MAX, 3);
        Histogram { counts: counts.expect("the bounds are valid"), sum: 0 }
    }
}

impl Histogram {
    /// The highest latency that shares a bucket with `micros`.
    pub fn bucket(&self, micros: u64) -> u64 {
        self.counts.highest_equivalent(micros)
    }

    /// Counts one latency.
    pub fn add(&mut self, micros: u64) {
        self.counts.saturating_record(micros);
        self.sum = self.sum.saturating_add(micros);
    }

    /// Adds all that another one has counted.
    pub fn merge(&mut self, other: &Histogram) {
        self.counts += &other.counts;
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// How many have been counted.
    pub fn total(&self) -> u64 {
        self.counts.len()
    }

    /// The mean in microseconds; 0 of none.
    pub fn mean(&self) -> f64 {
        self.sum as f64 / self.total().max(1) as f64
    }

    /// The low end of the smallest's bucket; 0 of none.
    pub fn min(&self) -> u64 {
        self.counts.min()
    }

    /// The greatest; 0 of none.
    pub fn max(&self) -> u64 {
        self.at_percentile(100.0).0
    }

    /// The latency that `percent` of all do not exceed, and how many do not.
    pub fn at_percentile(&self, percent: f64) -> (u64, u64) {
        if self.counts.is_empty() {
            return (0, 0);
        }
        let micros = self.bucket(self.counts.value_at_percentile(percent));
        (micros, self.count_up_to(micros))
    }

    /// How many lie in the buckets up to that of `micros`.
    pub fn count_up_to(&self, micros: u64) -> u64 {
        self.counts.count_between(0, micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_known_latencies() {
        let mut all = Histogram::default();
        for micros in 1..=1000 {
            all.add(micros);
        }
        assert_eq!(all.at_percentile(50.0), (503, 503));
        assert_eq!(all.at_percentile(99.0), (991, 991));
        assert_eq!(all.at_percentile(0.0), (7, 7));
        assert_eq!(all.at_percentile(100.0), (1007, 1000));
        assert_eq!((all.min(), all.max(), all.mean()), (0, 1007, 500.5));
        assert_eq!(all.count_up_to(103), 103);
        let mut twice = all.clone();
        twice.merge(&all);
        assert_eq!((twice.total(), twice.mean()), (2000, 500.5));
    }

    #[test]
    fn buckets_keep_three_digits() {
        for micros in [0, 1, 2047, 2048, 4097, 1_000_003, MICROS_MAX] {
            let top = Histogram::default().bucket(micros);
            assert!(top >= micros && (top - micros) as f64 <= micros as f64 / 1000.0 + 7.0);
        }
        assert_eq!(Histogram::default().at_percentile(50.0), (0, 0));
    }
}
