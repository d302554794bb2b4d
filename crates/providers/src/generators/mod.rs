//! One module and one Cargo feature per generator.
