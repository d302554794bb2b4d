//! Table tests for each step of a write. The expected messages are kube-apiserver's.

mod definitions;
mod objects;
mod rules;
mod schemas;
mod values;
