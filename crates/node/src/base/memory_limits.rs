//! The limits on memory that follow from the configuration, the container and the machine.

use config::Config;

/// Requests and replies below this size are never refused for their size.
pub(crate) const LARGE_BYTES: usize = 256 << 10;

/// The memory that the process may have. The default is an unknown amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The cgroup's limit, if it is below the machine's memory.
    pub container: Option<u64>,
    /// The machine's memory.
    pub physical: u64,
    /// The machine's swap space.
    pub swap: u64,
}

impl MemoryLimit {
    /// What a percentage in `maxmemory` refers to.
    pub fn total(&self) -> u64 {
        self.container.unwrap_or(self.physical)
    }
}

/// The limits that follow from the configuration and the [`MemoryLimit`], in bytes; 0 = none.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryBudget {
    /// Where the process would be killed. Outside a container it is watched only if `maxmemory` is set.
    pub hard: u64,
    /// `maxmemory`, lowered if it is too close to the hard limit.
    pub data: u64,
    /// The hard limit is a container's.
    pub is_container: bool,
    /// `tracking-table-max-keys`; its default is lowered to fit a share.
    pub tracking_keys: u64,
}

impl MemoryBudget {
    pub(crate) fn new(config: &Config, limit: MemoryLimit) -> MemoryBudget {
        const DEFAULT_TRACKING_KEYS: u64 = 1_000_000;
        const TRACKED_KEY_BYTES: u64 = 128;
        let maxmemory = config.maxmemory.bytes;
        let machine = if maxmemory > 0 { limit.physical + limit.swap } else { 0 };
        let mut budget = MemoryBudget {
            hard: limit.container.unwrap_or(machine),
            data: maxmemory,
            is_container: limit.container.is_some(),
            tracking_keys: config.tracking_table_max_keys,
        };
        if budget.hard > 0 {
            let most = budget.hard.saturating_sub(3 * budget.reserve()).max(budget.hard / 2);
            budget.data = maxmemory.min(most);
        }
        if budget.tracking_keys == DEFAULT_TRACKING_KEYS {
            budget.tracking_keys = DEFAULT_TRACKING_KEYS.min(budget.share() / TRACKED_KEY_BYTES);
        }
        budget
    }

    /// What stays free below the hard limit, for the kernel and for what is allocated between two checks.
    pub fn reserve(&self) -> u64 {
        self.hard / 32 + (4 << 20).min(self.hard / 8)
    }

    /// How much of `maxmemory` one kind of buffer may take from the data: a tenth, and at least 1 MiB.
    pub fn share(&self) -> u64 {
        if self.data == 0 { u64::MAX } else { (self.data / 10).max(1 << 20) }
    }

    /// The most that one command may store. It would evict every key for more.
    pub(crate) fn value_max(&self) -> u64 {
        if self.data == 0 { u64::MAX } else { self.data.max(LARGE_BYTES as u64) }
    }

    /// Whether there is any limit.
    #[inline]
    pub fn is_limited(&self) -> bool {
        self.hard | self.data != 0
    }
}

/// The least limit that is taken: with less nobody could talk to the server.
const CLIENTS_MIN: u64 = 128 * 1024;

/// `maxmemory-clients` in bytes, 0 for no limit.
/// Source: redis 7.0 `networking.c:getClientEvictionLimit`.
pub(crate) fn client_memory_max(config: &Config) -> u64 {
    let bytes = match config.maxmemory_clients {
        config::MemoryOrPercent::Bytes(bytes) => bytes,
        config::MemoryOrPercent::Percent(percent) => {
            (config.maxmemory.bytes as f64 * f64::from(percent) / 100.0) as u64
        }
    };
    if bytes == 0 { 0 } else { bytes.max(CLIENTS_MIN) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Maxmemory;
    use config::MemoryOrPercent;

    const MB: u64 = 1 << 20;

    fn budget(maxmemory: u64, container: Option<u64>) -> MemoryBudget {
        let config = Config { maxmemory: Maxmemory::bytes(maxmemory), ..Config::default() };
        MemoryBudget::new(&config, MemoryLimit { container, physical: 4096 * MB, swap: 1024 * MB })
    }

    #[test]
    fn without_maxmemory_and_container_nothing_is_limited() {
        let budget = budget(0, None);
        assert!(!budget.is_limited());
        assert_eq!((budget.share(), budget.tracking_keys), (u64::MAX, 1_000_000));
    }

    #[test]
    fn maxmemory_is_lowered_only_near_the_hard_limit() {
        assert_eq!(budget(192 * MB, Some(256 * MB)).data, 192 * MB);
        assert_eq!(budget(1024 * MB, Some(256 * MB)).data, 220 * MB);
        assert_eq!(budget(4096 * MB, None).data, 4096 * MB);
        assert_eq!(budget(0, Some(256 * MB)).data, 0);
    }

    #[test]
    fn limits() {
        let mut config = Config::default();
        assert_eq!(client_memory_max(&config), 0);
        config.maxmemory_clients = MemoryOrPercent::Bytes(1);
        assert_eq!(client_memory_max(&config), CLIENTS_MIN);
        config.maxmemory_clients = MemoryOrPercent::Bytes(1 << 30);
        assert_eq!(client_memory_max(&config), 1 << 30);
        config.maxmemory_clients = MemoryOrPercent::Percent(5);
        assert_eq!(client_memory_max(&config), 0);
        config.maxmemory = config::Maxmemory::bytes(1 << 30);
        assert_eq!(client_memory_max(&config), (1u64 << 30) * 5 / 100);
    }
}
