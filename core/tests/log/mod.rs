//! Tests of the write-ahead log, on a disk that loses, tears or keeps unsynced writes.

mod chain;
mod choices;
mod disk;
mod model;
mod node;
mod rot;

mod crashes;
mod damage;
mod tails;
mod writing;
