//! The resources and annotations that several parts of Coffer read.
