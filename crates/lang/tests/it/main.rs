//! Compares the evaluators with upstream's recorded results.

mod cel;
mod cel_admission;
mod cel_functions;
mod cel_hostile;
mod cel_rules;
mod cel_scopes;
mod cel_vectors;
mod hostile_rules;
