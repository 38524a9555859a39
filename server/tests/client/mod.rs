//! Tests the client library against fake and real nodes.

mod calls;
mod listings;
mod pipelines;
mod watches;
