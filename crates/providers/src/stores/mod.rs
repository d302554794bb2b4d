//! One module and one Cargo feature per external store.
