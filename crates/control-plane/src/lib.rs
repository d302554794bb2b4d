//! Runs the API server with its store, keys and data directory.
