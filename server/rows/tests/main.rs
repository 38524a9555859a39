//! Reads each form of a file, and each ambiguous or broken one.

#![allow(clippy::unwrap_used)]

use std::io::Write;

use drey_rows::{Encoding, Error, Format, Options, ROW_BYTES_MAX, Rows, csv};

/// Returns the rows as `key=value@ttl|…`, and all that the reader says about them.
fn read(file: impl AsRef<[u8]>, set: impl Fn(&mut Options)) -> Result<(String, String), Error> {
    let (mut options, mut texts) = (Options::default(), Vec::new());
    set(&mut options);
    let mut rows = Rows::open(file.as_ref(), &options)?;
    let text = |bytes: &[u8]| str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned);
    while let Some(row) = rows.next_row()? {
        let ttl = row.ttl_ms.map(|ttl_ms| format!("@{ttl_ms}")).unwrap_or_default();
        texts.push(format!("{}={}{ttl}", text(&row.key), text(&row.value)));
    }
    let losses = rows.notes().losses().into_iter().map(|loss| format!("lost: {loss}"));
    let said: Vec<_> = rows.notes().lines().into_iter().chain(losses).collect();
    Ok((texts.join("|"), format!("{}; {}", rows.recognized(), said.join("; "))))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(bytes).unwrap();
    gzip.finish().unwrap()
}

/// Returns a text with each kind of line end, in each encoding.
fn as_saved(text: &str, line_ends: &[&str]) -> Vec<Vec<u8>> {
    let encodings = |text: String| {
        let marked = format!("\u{feff}{text}");
        [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            gzip(text.as_bytes()),
            marked.into_bytes(),
            text.into_bytes(),
        ]
    };
    line_ends.iter().flat_map(|end| encodings(text.replace('\n', end))).collect()
}

#[test]
fn each_form_is_recognized_however_it_is_saved() {
    let (first, second) = (r#"{"key":"a","value":"café"}"#, r#"{"Value":2,"Key":"b"}"#);
    let etcd = r#"{"header":{"cluster_id":1,"raft_term":2},"kvs":[{"key":"YQ==","value":"Y2Fmw6k=","lease":7},
                   {"key":"Yg==","value":"Mg=="}],"count":2}"#;
    for (file, said) in [
        ("key,value\na,café\nb,2", "CSV with commas"),
        ("\"KEY\";\"Value\"\n\"a\";\"café\"\n\n;\nb;2;\n \n\x1a", "semicolons"),
        ("value\tkey\tTTL (ms)\ncafé\ta\n2\tb\tNULL\n", "tabs"),
        ("sep=:\nkey:value\na:café\nb:2\n", "CSV with `:`"),
        ("[draft] \"May\" list,\n,\nkey,value\na,café\nb,2\n", "above the header, skipped: 1"),
        ("key, value\na, \"café\"\n  \nb , 2\n", "spaces around cells"),
        (",key,note,value\n0,a,x,café\n,key,note,value\n1,b,,2\n", "ignored columns: `note`"),
        (&format!("{first}\n\n{second}\n"), "JSON lines"),
        (&format!("{first}{second}").replace(',', ",\n  "), "JSON lines"),
        (&format!("[\n{first},\n{second}\n]"), "array"),
        (r#"[["a","café"],["b",2]]"#, "array"),
        (&format!("{{\"entries\":[{first},{second}],\"next\":\"x\"}}"), "more keys"),
        ("{\n \"a\": \"café\",\n \"b\": 2\n}", "names are the keys"),
        ("# note\nexport a = 'café' # why\n\nb=2 # two", ".env"),
        ("a=`café`\nb=`2` # two", ".env"),
        (r#"[{"key":"a","flags":0,"value":"Y2Fmw6k="},{"key":"b","flags":0,"value":"Mg=="}]"#, "Consul"),
        (etcd, "lease"),
        ("| key | value |\n|---|:-:|\n| a | café |\n| b | 2 |\n", "lines of dashes"),
        ("key,value\na,\"café\" \nb,2", "commas"),
    ] {
        for saved in as_saved(file, &["\n", "\r\n", "\r"]) {
            let (rows, all_said) = read(&saved, |_| {}).expect(file);
            assert_eq!(rows, "a=café|b=2", "{}", saved.escape_ascii());
            assert!(all_said.contains(said), "{file}: {all_said}");
        }
    }
}

#[test]
fn values_keep_their_bytes() {
    for (file, rows) in [
        (
            &b"key,value,ttl_ms\n a , b ,5\nj,{\"a\":1},6.0\nq,\"\"\"x\"\",\r\ny\",\n"[..],
            " a = b @5|j={\"a\":1}@6|q=\"x\",\r\ny",
        ),
        (b"key;value;ttl_ms\na;;8,64E+07\nb;;1.000.000\nc;;60 000", "a=@86400000|b=@1000000|c=@60000"),
        (b"key,value\nkey,value\n#a,b\n ,\n", "key=value|#a=b| ="),
        (b" Key , Value \na,b \nc,d\n", "a=b |c=d"),
        (b"key,value\nzero,a\x00\n", "zero=a\0"),
        (
            br#"{"key":7,"value":{"z": 1.10, "a": [12345678901234567890123, " \" "]}}"#,
            r#"7={"z":1.10,"a":[12345678901234567890123," \" "]}"#,
        ),
        (br#"{"key":"k","value":{"base64":"/w=="},"version":3,"ttl_ms":9}"#, "k=\\xff@9"),
        (b"A=\"x\\n\\\"y\r\nz\"\nB='$HOME\\n'\nC=#fff\nD=\nE=a=b", "A=x\n\"y\nz|B=$HOME\\n|C=#fff|D=|E=a=b"),
        (br#"{"header":{"cluster_id":1,"raft_term":2}}"#, ""),
        (b"", ""),
        (b"[\"a\",\"b\",null,null]\n[\"c\",\"d\",5,1]\n", "a=b|c=d@5"),
        (br#"A="C:\new\""#, r"A=C:\new\"),
        (br#"A="C:\\new""#, r"A=C:\new"),
        (br#"A="\\host\temp""#, r"A=\\host\temp"),
        (br"declare -x A='it'\''s'", "A=it's"),
        (b"key\tvalue\na\t\"hi\" there \n", "a=\"hi\" there "),
    ] {
        assert_eq!(read(file, |_| {}).expect(rows).0, rows);
    }
}

#[test]
fn an_error_has_its_line_its_cause_and_what_settles_it() {
    for (file, line, words) in [
        ("key,value\n\na,\"1\n2\"\n,c\n", 5, "the key is empty"),
        ("key,value\na\n", 2, "and this row 1"),
        ("key,value\na,1,5\n", 2, "put quotes around"),
        ("key,value\na,\"b\nc,d\n", 2, "not closed"),
        ("key,value\na,\"b\"\"", 2, "not closed"),
        ("key,value\na,b\nq,\"hello\" she said\n", 3, "closing quote"),
        ("Title\nname,color\na,b\n", 2, "--key-column"),
        ("key,value,Value\n", 1, "--value-column"),
        ("key,value,ttl\n", 1, "ttl_ms"),
        ("key;value;ttl_ms\na;b;60.000\n", 2, "plain digits"),
        ("key,value,ttl_ms\na,b,NaN\n", 2, "plain digits"),
        ("key,value,ttl_ms\na,b,5\nc,d,N/A\n", 3, "plain digits"),
        ("key,value,ttl_ms\na,b,-1e3\n", 2, "plain digits"),
        ("[{\"key\":\"a\",\"value\":\"Mg==\"},\n{\"key\":\"b\",\"flags\":0,\"value\":\"Mg==\"}]", 2, "--format consul"),
        ("key value\n", 1, "--delimiter"),
        ("{\"key\":\"a\",\"value\":\"\"}\n\n{\"kye\":\"b\"}\n", 3, "--key-column"),
        ("{\"id\":1}\n{\"id\":2}\n", 1, "--key-column"),
        ("{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\"\n{\"key\":\"c\"}\n", 2, "invalid in line 3"),
        ("{\"key\":\"a\",\"value\":\"\",\"ttl_ms\":0}", 1, "ttl_ms"),
        ("{\"key\":\"a\",\"host\":\"b\"}", 1, "--format object"),
        ("[\n{\"key\":\"a\",\"value\":\"\"}", 2, "not closed"),
        ("[{\"key\":\"a\",\"flags\":0,\"value\":\"?\"}]", 1, "--format rows"),
        (r#"A="data\Users\tom""#, 1, "single quotes"),
        (r#"{"columns":["key","value"],"data":[["a",1]]}"#, 1, "records"),
        (r#"{"key":{"0":"a"},"value":{"0":1}}"#, 1, "records"),
        ("A=1\nB\n", 2, "NAME=value"),
        ("A=1\nB=\"x\n", 2, "not closed"),
    ] {
        for saved in as_saved(file, &["\n", "\r\n"]) {
            let error = read(saved, |_| {}).expect_err(file);
            assert!(error.line == Some(line) && format!("{error:?}").contains(words), "{file}: {error:?}");
        }
    }
}

#[test]
fn options_settle_ambiguous_files() {
    let columns = |key: &'static str, value: &'static str| {
        move |options: &mut Options| (options.key_column, options.value_column) = (Some(key.into()), Some(value.into()))
    };
    assert_eq!(read("Name;Color\na;b\n", columns("name", "color")).unwrap().0, "a=b");
    assert_eq!(read("a,x,b\nc,y,d\n", columns("1", "3")).unwrap().0, "a=b|c=d");
    assert_eq!(read("key,value,Value\na,b,c\n", columns("key", "3")).unwrap().0, "a=c");
    assert_eq!(read(r#"{"id":"a","v":"b"}"#, columns("id", "v")).unwrap().0, "a=b");
    assert_eq!(read("key value\na b\n", |it| it.delimiter = Some(b' ')).unwrap().0, "a=b");
    assert_eq!(read(r#"{"key":"a","value":"b"}"#, |it| it.format = Some(Format::Object)).unwrap().0, "key=a|value=b");
    let mac = b"key,value\na,caf\x8e\n";
    let unmarked: Vec<u8> = "key,value\na,b\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (file, line) in [(&mac[..], 2), (b"key,value\na,caf\xe9\n", 2), (b"key,value\na,\xff\0", 2), (&unmarked, 1)] {
        let error = read(file, |_| {}).unwrap_err();
        assert!(error.line == Some(line) && error.advice.unwrap().contains("--encoding"), "{}", file.escape_ascii());
    }
    assert_eq!(read(unmarked, |it| it.encoding = Encoding::named("utf-16")).unwrap().0, "a=b");
    assert_eq!(read(mac, |it| it.encoding = Encoding::named("macintosh")).unwrap().0, "a=café");
    assert_eq!(read(mac, |it| it.encoding = Encoding::named("bytes")).unwrap().0, "a=caf\\x8e");
}

#[test]
fn rows_without_flags_are_not_stored_for_consul_before_their_format_is_named() {
    let file = r#"[{"key":"folder/","value":""},{"key":"color","value":"Ymx1ZQ=="}]"#;
    let for_consul = |format| {
        move |options: &mut Options| {
            options.is_for_consul = true;
            options.format = format;
        }
    };
    assert!(read(file, for_consul(None)).unwrap_err().advice.unwrap().contains("--format consul"));
    assert_eq!(read(file, for_consul(Some(Format::Consul))).unwrap().0, "folder/=|color=blue");
    assert_eq!(read(file, for_consul(Some(Format::Rows))).unwrap().0, "folder/=|color=Ymx1ZQ==");
    assert_eq!(read(r#"[{"key":"a","value":"no base64"}]"#, for_consul(None)).unwrap().0, "a=no base64");
    assert!(read(file, |_| {}).unwrap().1.contains("--format consul"));
}

#[test]
fn keys_expiries_and_flags_that_do_not_arrive_are_losses() {
    let page = |more: &str| format!(r#"{{"entries":[{{"key":"a","value":"b"}}],"next":{more}}}"#);
    let etcd =
        |lease| format!(r#"[{{"key":"YQ==","value":"YQ==","create_revision":1,"mod_revision":1,"lease":{lease}}}]"#);
    for (file, is_loss) in [
        ("key,value,Expires At\na,b,2030-01-01\n", true),
        ("key,value,Expires At\na,b,\n", false),
        ("key,value,ttl_ms,expires\na,b,5,2030-01-01\n", false),
        (r#"[{"key":"a","value":"b","expiry":60}]"#, true),
        (r#"[{"key":"a","value":"b","expiry":null,"note":1}]"#, false),
        (r#"[{"key":"a","value":"","flags":7}]"#, true),
        (r#"[{"Key":"a","Value":null,"Flags":0,"Session":"adf4238a"}]"#, true),
        (r#"{"items":[{"key":"a","value":"b"}],"hasMore":true}"#, true),
        (r#"{"items":[{"key":"a","value":"b"}],"has_more":false,"next_cursor":""}"#, false),
        (r#"[{"key":"YQ==","create_revision":1,"mod_revision":1}]"#, true),
        (&etcd(7), true),
        (&etcd(0), false),
        (&page("\"x\""), true),
        (&(page("\"x\"") + &page("null")), false),
    ] {
        assert_eq!(read(file, |_| {}).expect(file).1.contains("lost: "), is_loss, "{file}");
    }
}

#[test]
fn other_and_endless_files_are_named() {
    let endless = [&b"key,value\na,\""[..], &vec![b'x'; ROW_BYTES_MAX + 1]].concat();
    for (file, words) in [
        (&b"REDIS0011\xfa"[..], "without options about the format"),
        (&gzip(b"VALKEY080"), "RDB"),
        (b"dreyarch", "backup restore"),
        (b"PK\x03\x04", "as CSV"),
        (&gzip(b"key,value\na,b\n")[..20], "cut off"),
        (&endless, "more than"),
    ] {
        let error = read(file, |_| {}).expect_err(words);
        assert!(format!("{error:?}").contains(words), "{error:?}");
    }
}

#[test]
fn no_exported_cell_is_a_formula() {
    let is_plain = |value: &&str| {
        let mut line = Vec::new();
        csv::write_row(&mut line, b"k", value.as_bytes(), None);
        line == format!("k,{value},\n").as_bytes()
    };
    assert_eq!(["=1+1", "+A1", "-1-1", "@SUM(A1)", " =1", "\t1", "a;=1", "-inf"].into_iter().find(is_plain), None);
    assert!(["-5", "+1.5", "-2e-3", "a=b", "a@b", "'x", ""].iter().all(is_plain));
}
