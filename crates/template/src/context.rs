//! The memory and the budget of one render.
//!
//! Values live in arenas, so they are `Copy`, a map may contain itself without leaking,
//! and stored strings are zeroed when the render ends.

use std::cell::{Cell, OnceCell, RefCell};

use coffer_types::SecretBytes;
use typed_arena::Arena;

use crate::engine::Engine;
use crate::error::{Fallible, Fault};
use crate::limits;
use crate::meter::Meter;
use crate::value::{Entries, List, ListType, Map, MapType, Value};

/// The estimated bookkeeping of one allocation, in bytes.
const OVERHEAD: usize = 48;
/// The estimated size of one map entry, in bytes.
pub(crate) const ENTRY: usize = 96;
/// The estimated size of a map's first B-tree node, in bytes.
const NODE: usize = 600;

/// The state of one render: the template, the budget of time and memory, and the arenas that own its intermediate
/// values.
pub(crate) struct Context<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) name: &'a str,
    pub(crate) source: &'a [u8],
    pub(crate) meter: &'a Meter,
    /// How many hashes without a user name have been salted, so that no two share a salt.
    pub(crate) salts: Cell<u32>,
    strings: OnceCell<Arena<SecretBytes>>,
    lists: OnceCell<Arena<Vec<Value<'a>>>>,
    maps: OnceCell<Arena<RefCell<Entries<'a>>>>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(engine: &'a Engine, meter: &'a Meter, name: &'a str, source: &'a [u8]) -> Self {
        Self {
            engine,
            name,
            source,
            meter,
            salts: Cell::new(0),
            strings: OnceCell::new(),
            lists: OnceCell::new(),
            maps: OnceCell::new(),
        }
    }

    pub(crate) fn spend(&self, steps: usize) -> Fallible {
        Ok(self.meter.spend(steps)?)
    }

    /// Deducts the work of reading `bytes` once from the render's budget of steps.
    pub(crate) fn scan(&self, bytes: &[u8]) -> Fallible {
        self.spend(1 + bytes.len() / 16)
    }

    /// Charges one step of a recursive walk over a value, and enforces the depth limit.
    pub(crate) fn visit(&self, depth: usize) -> Fallible {
        if limits::DEPTH < depth { Err(Fault::Depth) } else { self.spend(1) }
    }

    /// Checks that `bytes` more would fit into the memory limit, without counting them as allocated.
    pub(crate) fn fits(&self, bytes: usize) -> Fallible {
        Ok(self.meter.fits(bytes)?)
    }

    pub(crate) fn allocate(&self, bytes: usize) -> Fallible {
        Ok(self.meter.allocate(bytes)?)
    }

    /// Appends to a string under construction, if the result fits into the memory limit.
    pub(crate) fn append(&self, out: &mut Vec<u8>, bytes: &[u8]) -> Fallible {
        self.fits(out.len() + bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// Whether `bytes` are part of the template source, and may therefore appear in an error.
    pub(crate) fn is_literal(&self, bytes: &[u8]) -> bool {
        self.source.as_ptr_range().contains(&bytes.as_ptr())
    }

    /// Moves `bytes` into the arena and counts their memory, so that they live until the render ends.
    pub(crate) fn keep(&'a self, bytes: Vec<u8>) -> Fallible<&'a [u8]> {
        self.allocate(bytes.capacity() + OVERHEAD)?;
        Ok(self.strings.get_or_init(Arena::new).alloc(SecretBytes::new(bytes)).expose())
    }

    pub(crate) fn string(&'a self, bytes: impl Into<Vec<u8>>) -> Fallible<Value<'a>> {
        self.keep(bytes.into()).map(Value::Str)
    }

    pub(crate) fn list(
        &'a self,
        of: ListType,
        items: impl IntoIterator<Item = Value<'a>>,
    ) -> Fallible<Value<'a>> {
        let mut items: Vec<_> =
            items.into_iter().take(self.meter.memory_left() / size_of::<Value>()).collect();
        items.shrink_to_fit();
        // The overhead exceeds one item, so a list that was cut short above fails here.
        self.allocate(size_of_val(items.as_slice()) + OVERHEAD)?;
        Ok(Value::List(List { of, nil: false, items: self.lists.get_or_init(Arena::new).alloc(items) }))
    }

    pub(crate) fn map(&'a self, of: MapType, entries: Entries<'a>) -> Fallible<Value<'a>> {
        self.allocate(entries.len() * ENTRY + NODE)?;
        Ok(Value::Map(Map::Built(of, self.maps.get_or_init(Arena::new).alloc(RefCell::new(entries)))))
    }
}

const _: () = assert!(size_of::<Value>() < OVERHEAD);
