//! The findings about what a Redis or Valkey master holds or uses that Redoubt does not support.

use topology::{Address, Link};

use super::facts::{Finding, Grade, NodeFacts};

/// What one master has that a migration would not carry over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unsupported(topology::Unsupported);

/// See [`topology::Unsupported::inspect`].
pub fn inspect(link: &mut Link, node: &NodeFacts, keys_max: u64) -> Unsupported {
    Unsupported(topology::Unsupported::inspect(link, &node.info, keys_max))
}

impl Unsupported {
    /// The findings for the master at `addr`.
    pub fn findings(&self, addr: &Address) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut add = |grade, text: String| {
            found.push(Finding { grade, text: format!("The master at {addr} {text}") });
        };
        self.0.risks().into_iter().for_each(|text| add(Grade::Risk, text));
        if !self.0.modules.is_empty() {
            let names = self.0.modules.join(", ");
            add(Grade::Advice, format!("has modules, which Redoubt does not load: {names}."));
        }
        if let Some(why) = &self.0.incomplete {
            let text = format!("was not fully checked for types that Redoubt cannot load: {why}.");
            add(Grade::Advice, text);
        }
        found
    }
}
