//! CEL lists, which are created by an evaluation, borrowed from the program, or views of a JSON array.

use std::sync::Arc;

use coffer_types::Value as Tree;

use super::declared::DeclaredType;
use super::error::Error;
use super::limits::{MEMORY, Memory};
use super::value::Value;

/// A CEL list value, in one of the forms in which its elements can be stored.
#[derive(Clone)]
pub enum List<'v> {
    /// Elements that the evaluation created.
    Items(Arc<[Value<'v>]>),
    /// The elements of a constant list in the program.
    Borrowed(&'v [Value<'v>]),
    /// A JSON array, whose elements are converted according to its schema when they are read.
    Tree {
        /// The elements.
        items: &'v [Tree],
        /// The list's schema, which includes the type of the elements.
        schema: &'v DeclaredType,
    },
    /// The concatenation of two lists, which are not copied.
    Concatenated(Arc<Concatenated<'v>>),
}

/// Two lists that are read as one.
pub struct Concatenated<'v> {
    first: List<'v>,
    second: List<'v>,
    length: usize,
    depth: u32,
}

/// The maximum nesting of concatenations, beyond which they are copied into one list.
const MAXIMUM_DEPTH: u32 = 16;

impl<'v> List<'v> {
    /// A list of `items`.
    pub fn new(items: Vec<Value<'v>>) -> Self {
        Self::Items(items.into())
    }

    /// How many elements there are.
    pub fn len(&self) -> usize {
        match self {
            Self::Items(items) => items.len(),
            Self::Borrowed(items) => items.len(),
            Self::Tree { items, .. } => items.len(),
            Self::Concatenated(both) => both.length,
        }
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at `index`, which must be below [`List::len`].
    ///
    /// # Errors
    /// When an element of an object does not fit its schema.
    #[inline]
    pub fn get(&self, index: usize) -> Result<Value<'v>, Error> {
        let mut list = self;
        let mut index = index;
        loop {
            let item = match list {
                Self::Items(items) => items.get(index).cloned(),
                Self::Borrowed(items) => items.get(index).cloned(),
                Self::Tree { items, schema } => match items.get(index) {
                    Some(item) => Some(Value::view(item, schema.element())?),
                    None => None,
                },
                Self::Concatenated(both) => {
                    let length = both.first.len();
                    if index < length {
                        list = &both.first;
                    } else {
                        index -= length;
                        list = &both.second;
                    }
                    continue;
                }
            };
            return item.ok_or_else(|| Error::new(format!("index out of bounds: {index}")));
        }
    }

    /// The elements in order.
    pub fn iter(&self) -> impl Iterator<Item = Result<Value<'v>, Error>> + '_ {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Appends `other` to this list. The elements are copied only if the result is deeply nested or very long.
    ///
    /// # Errors
    /// When an element of an object does not fit its schema, or a copy does not fit `memory`.
    pub(crate) fn concatenate(self, other: List<'v>, memory: &mut Memory) -> Result<List<'v>, Error> {
        if other.is_empty() {
            return Ok(self);
        }
        if self.is_empty() {
            return Ok(other);
        }

        let depth = self.depth().max(other.depth()) + 1;
        let length = self.len() + other.len();
        // Concatenation can double a list at no cost, so a list that is too long to copy is charged and fails.
        if depth > MAXIMUM_DEPTH || MEMORY / size_of::<Value<'_>>() < length {
            memory.charge(length * size_of::<Value<'_>>())?;
            let items = self.iter().chain(other.iter()).collect::<Result<Vec<_>, _>>()?;
            return Ok(Self::new(items));
        }
        Ok(Self::Concatenated(Arc::new(Concatenated { first: self, second: other, length, depth })))
    }

    fn depth(&self) -> u32 {
        match self {
            Self::Concatenated(both) => both.depth,
            _ => 0,
        }
    }

    /// Returns the schema if the list is a view of a JSON array.
    pub(crate) fn schema(&self) -> Option<&'v DeclaredType> {
        match self {
            Self::Tree { schema, .. } => Some(schema),
            _ => None,
        }
    }
}

impl<'v> FromIterator<Value<'v>> for List<'v> {
    fn from_iter<I: IntoIterator<Item = Value<'v>>>(items: I) -> Self {
        Self::Items(items.into_iter().collect())
    }
}
