//! The members in a group's other site. The console polls them only while a page is open, to spare the link.

use std::sync::Mutex;
use std::time::Instant;

use topology::Address;

use super::lock;
use super::watch::IDLE_AFTER;

type IsDistant = Box<dyn Fn(&Address) -> bool + Send + Sync>;

/// Tells which members are in another site. By default none is.
#[derive(Default)]
pub struct Distant {
    is_distant: Option<IsDistant>,
    page_asked_at: Mutex<Option<Instant>>,
}

impl Distant {
    /// `is_distant` is asked for each member about once a second.
    pub fn new(is_distant: impl Fn(&Address) -> bool + Send + Sync + 'static) -> Distant {
        Distant { is_distant: Some(Box::new(is_distant)), ..Distant::default() }
    }

    pub(super) fn note_page(&self) {
        *lock(&self.page_asked_at) = Some(Instant::now());
    }

    pub(super) fn is_left_out(&self, address: &Address) -> bool {
        let is_page_open = lock(&self.page_asked_at).is_some_and(|at| at.elapsed() < IDLE_AFTER);
        !is_page_open && self.is_distant.as_ref().is_some_and(|is_distant| is_distant(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_site_is_left_out_until_a_page_asks() {
        let distant = Distant::new(|address| address.host == "south");
        let (near, far) = (Address::new("east", 6380), Address::new("south", 6380));
        assert!(distant.is_left_out(&far) && !distant.is_left_out(&near));
        distant.note_page();
        assert!(!distant.is_left_out(&far));
    }
}
