//! The specs of all commands, without the functions that run them. Statistics and ACL rules know a command by its index here.

use acl::{Catalog, CatalogEntry};
use commands::{CommandSpec, Flags};
use std::sync::OnceLock;

/// A command or subcommand.
#[derive(Clone, Copy)]
pub struct CommandId {
    /// What is known of it.
    pub spec: &'static CommandSpec,
    /// Its place in the table.
    pub index: usize,
}

impl CommandId {
    /// Whether a sentinel has it, or else a data node.
    #[inline]
    pub fn is_of(&self, sentinel: bool) -> bool {
        match sentinel {
            true => self.spec.flags.intersects(Flags::SENTINEL | Flags::ONLY_SENTINEL),
            false => !self.spec.flags.contains(Flags::ONLY_SENTINEL),
        }
    }
}

/// All commands and subcommands.
#[derive(Default)]
pub struct CommandTable {
    pub(crate) all: Vec<CommandId>,
    catalogs: [OnceLock<Catalog>; 2],
}

impl CommandTable {
    pub(crate) fn add(&mut self, spec: &'static CommandSpec) -> CommandId {
        let id = CommandId { spec, index: self.all.len() };
        self.all.push(id);
        id
    }

    /// By its own name, whatever `rename-command` says.
    pub(crate) fn named(&self, name: &str) -> Option<&CommandId> {
        self.all.iter().find(|command| command.spec.name == name)
    }

    /// The commands that ACL rules may name on a sentinel, or else on a data node.
    pub(crate) fn catalog(&self, sentinel: bool) -> &Catalog {
        self.catalogs[usize::from(sentinel)].get_or_init(|| {
            let own = || self.all.iter().filter(|command| command.is_of(sentinel));
            let subs = Vec::from_iter(
                own().filter_map(|it| Some((it.spec.name.split_once('|')?.0, it.index))),
            );
            let entry = |&CommandId { spec, index }: &CommandId| CatalogEntry {
                id: index,
                name: spec.name,
                categories: spec.categories(),
                subcommands: subs
                    .iter()
                    .filter(|sub| sub.0 == spec.name)
                    .map(|sub| sub.1)
                    .collect(),
                is_sub: spec.name.contains('|'),
            };
            Catalog::new(own().map(entry).collect())
        })
    }
}
