//! The client against a server on loopback that gives prepared answers, in the forms that Amazon documents.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Mutex;
use std::thread;

use super::*;

const SECRETS: [&str; 3] = ["the-key-id", "the-secret", "the-token"];

fn settings(variables: &[(&str, &str)]) -> Result<Settings, String> {
    let mut variables: BTreeMap<_, _> = variables.iter().copied().collect();
    variables.insert("AWS_EC2_METADATA_DISABLED", "true");
    Settings::read(&|name| variables.get(name).map(|value| (*value).to_owned()))
}

fn store_at(endpoint: &str) -> S3 {
    let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let variables: Vec<_> = names.into_iter().zip(SECRETS).chain([("AWS_ENDPOINT_URL", endpoint)]).collect();
    let settings = settings(&variables);
    S3 { path: "drey".to_owned(), client: Client::new("b", move || settings.clone()) }
}

type Requests = Arc<Mutex<Vec<(String, String)>>>;

/// Answers each request with a status and a body, given its head and its number. Notes its body.
fn serve(answer: impl Fn(&str, usize) -> (u16, String) + Send + 'static) -> (S3, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (store, requests) = (store_at(&format!("http://{}", listener.local_addr().unwrap())), Requests::default());
    let noted = Arc::clone(&requests);
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<_> = (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = String::new();
            (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut body).unwrap();
            noted.lock().unwrap().push((head[0].clone(), body));
            let (status, body) = answer(&head.join("\n"), number);
            let head =
                format!("HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    (store, requests)
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>{}</Message></Error>", SECRETS.join(" "))
}

#[test]
fn each_failure_has_its_own_message_without_secrets() {
    for (status, code, expected) in [
        (400, "ExpiredToken", "the credentials for S3 have expired"),
        (403, "InvalidAccessKeyId", "S3 does not accept the credentials"),
        (403, "SignatureDoesNotMatch", "S3 does not accept the credentials"),
        (403, "AccessDenied", "S3 denies access"),
        (403, "RequestTimeTooSkewed", "the clock of this machine"),
        (403, "QuotaExceeded", "the backup destination is full"),
        (507, "XMinioStorageFull", "the backup destination is full"),
        (404, "NoSuchBucket", "S3 has no bucket b"),
        (404, "NoSuchKey", "the object a is missing"),
        (301, "PermanentRedirect", "the bucket b is in another region"),
        (418, "Unknown", "S3 has failed (418 Unknown)"),
    ] {
        let message = serve(move |_, _| (status, error(code))).0.get("a").unwrap_err().to_string();
        assert!(message.starts_with(expected), "{code}: {message}");
        assert!(!SECRETS.iter().any(|secret| message.contains(secret)), "{message}");
    }
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let message = store_at(&format!("http://{closed}")).get("a").unwrap_err().to_string();
    assert!(message.starts_with("cannot reach S3: Connection refused"), "{message}");
}

#[test]
fn a_put_is_repeated_when_the_store_asks_to_slow_down() {
    let (store, requests) = serve(|_, number| if number < 2 { (503, error("SlowDown")) } else { (200, String::new()) });
    store.put("g/a", "content".into()).unwrap();
    assert_eq!(*requests.lock().unwrap(), vec![("PUT /b/drey/g/a HTTP/1.1".to_owned(), "content".to_owned()); 3]);
}

#[test]
fn a_list_goes_on_after_a_page_without_keys() {
    let (store, requests) = serve(|_, number| {
        let key = format!("<Key>drey/g/{number}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>");
        let key = if number == 1 { String::new() } else { format!("<Contents>{key}</Contents>") };
        let next = format!("<NextContinuationToken>t{number}</NextContinuationToken>");
        (200, format!("<ListBucketResult>{key}{}</ListBucketResult>", if number < 2 { &next } else { "" }))
    });
    assert_eq!(store.list("g", "").unwrap(), ["g/0", "g/2"]);
    let (last, _) = &requests.lock().unwrap()[2];
    assert!(last.contains("continuation-token=t1") && last.contains("prefix=drey%2Fg%2F"), "{last}");
}

#[test]
fn a_request_deletes_a_thousand_keys_at_most_and_each_can_fail() {
    let done = "<Deleted><Key>drey/0</Key></Deleted>";
    let refused = "<Error><Key>drey/1000</Key><Code>AccessDenied</Code><Message>no</Message></Error>";
    let (store, requests) = serve(move |_, number| {
        (200, format!("<DeleteResult>{}</DeleteResult>", if number == 1 { refused } else { done }))
    });
    let names: Vec<_> = (0..1_001).map(|number: u32| number.to_string()).collect();
    assert!(store.delete(&names).unwrap_err().to_string().starts_with("S3 denies access"));
    let counts: Vec<_> = requests.lock().unwrap().iter().map(|(_, body)| body.matches("<Key>").count()).collect();
    assert_eq!(counts, [1_000, 1]);
}

#[test]
fn variables_come_before_the_profile() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    let credentials = "\u{feff}[default]\r\naws_access_key_id=a\r\naws_secret_access_key = b=\r\n# c\r\n\
                       [work]\naws_access_key_id=c\naws_secret_access_key=d\naws_session_token=e\n";
    std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
    let config = "[profile work]\nregion = eu-1\nendpoint_url = http://127.0.0.1:1\n[profile sso]\nsso_session = x\n";
    std::fs::write(home.path().join(".aws/config"), config).unwrap();
    let read = |variables: &[(&str, &str)]| {
        let found = settings(&[&[("HOME", home.path().to_str().unwrap())], variables].concat())?;
        Ok::<_, String>(found.values.into_values().chain(found.endpoint).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(read(&[]).unwrap(), "a b=");
    assert_eq!(read(&[("AWS_PROFILE", "work")]).unwrap(), "c eu-1 d e http://127.0.0.1:1");
    let own = [("AWS_PROFILE", "work"), ("AWS_ACCESS_KEY_ID", "x"), ("AWS_SECRET_ACCESS_KEY", "y")];
    assert_eq!(read(&own).unwrap(), "x eu-1 y http://127.0.0.1:1");
    assert!(read(&[("AWS_PROFILE", "sso")]).unwrap_err().starts_with("drey cannot use sso_session"));
    assert_eq!(settings(&[]).err().unwrap(), errors::NO_CREDENTIALS);
    assert!(!read(&[("AWS_ENDPOINT_URL", "http://a:hush@127.0.0.1")]).unwrap_err().contains("hush"));
}

#[test]
fn the_client_knows_each_variable() {
    let values = settings::VARIABLES.map(|name| format!("aws_{name}").parse::<object_store::aws::AmazonS3ConfigKey>());
    assert!(values.iter().all(Result::is_ok));
}

#[test]
fn every_way_to_name_a_server_is_honored() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = "[default]\nservices = local\n[services local]\ns3 =\n  endpoint_url = http://127.0.0.1:1\n\
                  sqs =\n  endpoint_url = http://127.0.0.1:2\n[profile typo]\nservices = lokal\n";
    std::fs::write(&file, config).unwrap();
    let path = file.path().to_str().unwrap();
    let endpoint = |variable| {
        let usual = [("AWS_CONFIG_FILE", path), ("AWS_ACCESS_KEY_ID", "x"), ("AWS_SECRET_ACCESS_KEY", "y"), variable];
        settings(&usual).map(|found| found.endpoint.unwrap())
    };
    assert_eq!(endpoint(("AWS_PROFILE", "default")).unwrap(), "http://127.0.0.1:1");
    assert_eq!(endpoint(("AWS_ENDPOINT", "http://127.0.0.1:3")).unwrap(), "http://127.0.0.1:3");
    assert!(endpoint(("AWS_DEFAULT_PROFILE", "typo")).unwrap_err().contains("lokal"));
}

#[test]
fn the_client_learns_the_forms_that_a_server_takes() {
    let (store, requests) = serve(|head, _| match head {
        _ if head.starts_with("POST") || head.contains("if-none-match:") => (400, error("NotImplemented")),
        _ if head.starts_with("PUT") && !head.contains("x-amz-checksum-sha256:") => (400, error("InvalidRequest")),
        _ => (200, String::new()),
    });
    let count_requests = || {
        assert!(store.put_new("a", "1".into()).unwrap());
        store.put("b", "1".into()).unwrap();
        store.delete(&["a".to_owned(), "b".to_owned()]).unwrap();
        std::mem::take(&mut *requests.lock().unwrap()).len()
    };
    assert_eq!([count_requests(), count_requests()], [8, 4]);
}

#[test]
fn a_conditional_put_loses_to_an_existing_object() {
    let (store, _) = serve(|head, _| (if head.contains("if-none-match: *") { 412 } else { 200 }, String::new()));
    assert_eq!(store.put_new("a", "1".into()), Ok(false));
}

#[test]
fn a_small_request_does_not_wait_for_a_silent_server() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let answer = store_at(&format!("http://{}", silent.local_addr().unwrap())).put("a", "1".into());
    assert_eq!(answer, Err(ObjectError::Unavailable("S3 does not answer in time".to_owned())));
}
