//! Tests of the parser, with requests that arrive in parts of any size.

use super::*;

const REQUEST_BYTES_MAX: usize = 200 << 10;

fn next(parser: &mut Parser, arguments: &mut Vec<Bytes>) -> Result<Option<Request>, ProtocolError> {
    match parser.next(arguments)? {
        None if parser.resume() => parser.next(arguments),
        request => Ok(request),
    }
}

/// Parses all requests in `bytes`, which arrive in parts of this size.
fn parse(bytes: &[u8], part: usize) -> Result<Vec<Result<Vec<Bytes>, String>>, ProtocolError> {
    let mut parser = Parser::new(REQUEST_BYTES_MAX);
    let mut requests = Vec::new();
    for part in bytes.chunks(part) {
        let mut left = part;
        while !left.is_empty() {
            let space = parser.space();
            let count = space.len().min(left.len());
            space[..count].copy_from_slice(&left[..count]);
            parser.receive(count);
            left = &left[count..];
            let mut arguments = Vec::new();
            while let Some(request) = next(&mut parser, &mut arguments)? {
                requests.push(match request {
                    Request::Complete => Ok(std::mem::take(&mut arguments)),
                    Request::TooLarge { name, why } => Err(format!("{}: {why}", name.escape_ascii())),
                });
            }
        }
    }
    Ok(requests)
}

#[test]
fn requests_are_the_same_however_they_arrive() {
    let long = "x".repeat(100 << 10);
    let bytes = format!(
        "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*0\r\nPING\r\n\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n${}\r\n{long}\r\n\
         set key \"Hello \\x41\\n\" 'it''\r\n",
        long.len()
    );
    let bytes = bytes.replace("'it''", "'it\\'s'");
    let words = |words: &[&str]| Ok(words.iter().map(|word| Bytes::from(word.to_string())).collect());
    let all = vec![
        words(&["GET", "k"]),
        words(&["PING"]),
        words(&["SET", "", &long]),
        words(&["set", "key", "Hello A\n", "it's"]),
    ];
    for part in [1, 2, 3, 7, 1000, 1 << 20] {
        assert_eq!(parse(bytes.as_bytes(), part), Ok(all.clone()), "in parts of {part}");
    }
}

#[test]
fn requests_that_are_too_large_are_skipped_with_a_reason() {
    let value = "x".repeat(REQUEST_BYTES_MAX);
    let many = format!("*600000\r\n{}", "$1\r\nk\r\n".repeat(600_000));
    let bytes = format!("*3\r\n$3\r\nSET\r\n${}\r\n{value}\r\n$1\r\nv\r\n{many}PING\r\n", value.len());
    for part in [1, 5000, 1 << 22] {
        let requests = parse(bytes.as_bytes(), part).unwrap();
        assert!(requests[0].as_ref().unwrap_err().contains("--max-request-size"), "{requests:?}");
        assert!(requests[1].as_ref().unwrap_err().starts_with("k: the command has 600000 arguments"), "{requests:?}");
        assert!(requests[0].as_ref().unwrap_err().starts_with("SET: "), "{requests:?}");
        assert_eq!(requests[2], Ok(vec![Bytes::from("PING")]));
    }
}

#[test]
fn many_strings_are_parsed_only_after_their_memory_is_reserved() {
    for request in [format!("*2000\r\n{}", "$0\r\n\r\n".repeat(2_000)), "a ".repeat(2_000) + "\n"] {
        let (mut parser, mut arguments) = (Parser::new(REQUEST_BYTES_MAX), Vec::new());
        parser.space_bytes = SPACE_BYTES.end;
        parser.space()[..request.len()].copy_from_slice(request.as_bytes());
        parser.receive(request.len());
        assert_eq!((parser.next(&mut arguments), arguments.len()), (Ok(None), 0));
        assert!(parser.incomplete().0 > 2_000 * ARGUMENT_BYTES && parser.resume());
        assert_eq!((parser.next(&mut arguments), arguments.len()), (Ok(Some(Request::Complete)), 2_000));
    }
}

#[test]
fn a_parser_keeps_nothing_of_a_large_request() {
    let request = format!("*9000\r\n{}P", "$9\r\n123456789\r\n".repeat(9_000));
    let (mut parser, mut arguments) = (Parser::new(REQUEST_BYTES_MAX), Vec::new());
    for (at, byte) in request.bytes().enumerate() {
        parser.space()[0] = byte;
        parser.receive(1);
        assert!(at != 9 || parser.incomplete().0 > 9_000 * ARGUMENT_BYTES, "the size is known from the start");
        next(&mut parser, &mut arguments).unwrap();
    }
    assert_eq!((arguments.len(), parser.strings.capacity()), (9_000, 0));
    arguments.truncate(1);
    assert!(arguments[0].is_unique());
}

#[test]
fn invalid_requests_are_refused_before_they_take_memory() {
    let refused = [
        ("*1\r\n*1\r\n*1\r\n", "expected '$', got '*'"),
        ("*9223372036854775807\r\n", "invalid multibulk length"),
        ("*x\r\n", "invalid multibulk length"),
        ("*1\r\n$9223372036854775807\r\n", "invalid bulk length"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("*1\r\n$1\r\nab\r\n", "does not end"),
        ("set \"k\r\n", "unbalanced quotes"),
        ("set \"k\"v\r\n", "unbalanced quotes"),
    ];
    for (bytes, why) in refused {
        for part in [1, 100] {
            let error = parse(bytes.as_bytes(), part).unwrap_err().to_string();
            assert!(error.starts_with("Protocol error: ") && error.contains(why), "{bytes:?}: {error}");
        }
    }
    assert!(parse(&[b'*'; 100], 1).is_err());
    assert!(parse(&[b'a'; LINE_BYTES_MAX + 1], 4096).is_err());
}

#[test]
fn random_data_is_parsed_alike_in_parts_of_any_size() {
    const PIECES: [&str; 16] = [
        "*2\r\n",
        "*1\r\n",
        "*0\r\n",
        "*-1\r\n",
        "*20000\r\n",
        "$3\r\nGET\r\n",
        "$0\r\n\r\n",
        "$1\r\n",
        "k\r\n",
        "$300000\r\n",
        "PING\r\n",
        "\n",
        "\"",
        "'a b' ",
        "\\x4",
        "\r",
    ];
    // A small generator, so that each run has the same cases.
    let mut state = 1_u64;
    let mut random = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % below
    };
    for _ in 0..20_000 {
        let count = 1 + random(12);
        let bytes: String = (0..count).map(|_| PIECES[random(PIECES.len())]).collect();
        let whole = parse(bytes.as_bytes(), bytes.len());
        let part = 1 + random(5);
        assert_eq!(parse(bytes.as_bytes(), part), whole, "{bytes:?} in parts of {part}");
    }
}
