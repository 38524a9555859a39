//! Fuzzes the readers of `drey import`. The rows of any file must survive an export as CSV.
//!
//! The first byte selects a start of the file and options, so that each reader is reached soon.

#![no_main]

use drey_rows::{Error, Format, Options, Row, Rows, csv};
use libfuzzer_sys::fuzz_target;

const STARTS: [&[u8]; 8] = [
    b"",
    b"key,value\n",
    b"Key; Value; TTL ms\r\n",
    b"{\"key\":",
    b"[{\"flags\":0,\"key\":",
    b"{\"kvs\":[{\"key\":",
    b"A=",
    b"\xff\xfe",
];
const FORMATS: [Format; 7] =
    [Format::Json, Format::Rows, Format::Object, Format::Consul, Format::Etcd, Format::Csv, Format::Env];

fn read(file: &[u8], options: &Options) -> Result<Vec<Row>, Error> {
    let mut rows = Rows::open(file, options)?;
    std::iter::from_fn(|| rows.next_row().transpose()).collect()
}

fuzz_target!(|input: &[u8]| {
    let Some((&choice, rest)) = input.split_first() else { return };
    let mut options = Options::default();
    options.format = FORMATS.get(usize::from(choice >> 3 & 7)).copied();
    options.key_column = (choice & 64 != 0).then(|| "1".to_owned());
    options.value_column = (choice & 128 != 0).then(|| "3".to_owned());
    let Ok(rows) = read(&[STARTS[usize::from(choice & 7)], rest].concat(), &options) else { return };
    let mut export = csv::HEADER.as_bytes().to_vec();
    rows.iter().for_each(|row| csv::write_row(&mut export, &row.key, &row.value, row.ttl_ms));
    assert_eq!(read(&export, &Options::default()), Ok(rows));
});
