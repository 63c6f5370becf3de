//! Runs contracts: WebAssembly, deterministic and within fixed limits.
