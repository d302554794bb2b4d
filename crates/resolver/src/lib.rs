//! Computes what an ExternalSecret produces, from its stores to the rendered Secret.
