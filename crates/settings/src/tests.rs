//! Changes of the image against a fake node.

use crate::{GroupSettings, Host, Image};
use acl::{Catalog, User};
use config::Config;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

struct Fake {
    settings: GroupSettings,
    catalog: Catalog,
    config: RefCell<Config>,
    file: RefCell<Vec<u8>>,
    is_full: Cell<bool>,
}

impl Host for Fake {
    fn log(&self, _: u8, _: &str) {}
    fn catalog(&self) -> &Catalog {
        &self.catalog
    }
    fn save(&self, text: &[u8]) -> Result<(), String> {
        if self.is_full.get() {
            return Err("full".into());
        }
        self.file.replace(text.to_vec());
        Ok(())
    }
    fn edit_directives(&self, _: &[&str], edit: impl FnOnce(&mut Config)) {
        edit(&mut self.config.borrow_mut());
    }
    fn set_users(&self, _: BTreeMap<Vec<u8>, User>, _: &Image, _: u64) -> bool {
        false
    }
}

impl Fake {
    fn start(saved: Option<Image>) -> Fake {
        let config = Config { group_settings: true, ..Config::default() };
        let fake = Fake {
            settings: GroupSettings::new(&config, true),
            catalog: Catalog::new(Vec::new()),
            config: config.clone().into(),
            file: RefCell::default(),
            is_full: false.into(),
        };
        fake.settings.start(&fake, &config, [(b"default".into(), b"on".into())].into(), saved);
        fake
    }

    /// True if there is a record to log.
    fn set_timeout(&self, value: &str, ballot: [u64; 2]) -> Result<bool, String> {
        let mut image = Image::clone(&self.settings.image().unwrap());
        image.directives.insert("timeout".into(), value.into());
        self.settings.commit(self, image, ballot, 0, 0).map(|change| change.is_some())
    }
}

#[test]
fn stamps_grow_with_each_change_and_each_tenure() {
    let node = Fake::start(None);
    for (value, ballot, is_logged, stamp) in [
        ("5", [1, 1], true, [1, 1, 1]),
        ("5", [1, 1], false, [1, 1, 1]),
        ("5", [1, 2], true, [1, 2, 2]),
        ("6", [0, 0], true, [1, 2, 3]),
    ] {
        assert_eq!(
            (node.set_timeout(value, ballot), node.settings.stamp()),
            (Ok(is_logged), stamp)
        );
    }
}

#[test]
fn only_what_a_restart_would_find_is_in_force() {
    let node = Fake::start(None);
    assert_eq!(node.set_timeout("5", [1, 1]), Ok(true));
    node.is_full.set(true);
    assert!(node.set_timeout("6", [1, 1]).unwrap_err().starts_with("MISCONF"));
    let restarted = Fake::start(Image::parse(&node.file.borrow()).ok());
    for node in [node, restarted] {
        assert_eq!((node.config.borrow().timeout, node.settings.stamp()), (5, [1, 1, 1]));
    }
}

#[test]
fn a_file_with_a_changed_digit_is_refused() {
    let older = b"redoubt-settings 1 stamp 1 2 3 offset 4 user default #56 set timeout 7 end";
    let image = Image::parse(older).unwrap();
    let text = image.to_file();
    assert!(Image::parse(&text) == Ok(image));
    for at in (0..text.len()).filter(|at| text[*at].is_ascii_digit()) {
        let mut damaged = text.clone();
        damaged[at] ^= 1;
        assert!(Image::parse(&damaged).is_err(), "{at}");
    }
}
