//! Tests the client library against fake and real nodes.

mod calls;
mod pipelines;
mod watches;
