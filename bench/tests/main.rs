//! The tests of the load generator and of `drey-bench`, against in-memory servers.

mod charts;
mod fake_server;
mod kills;
mod load;
