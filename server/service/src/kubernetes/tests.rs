use super::schema::{MESSAGES, Type};
use super::*;

fn message() -> Message {
    Message::default()
}

fn pair(name: &str, value: impl AsRef<[u8]>) -> Message {
    message().bytes(1, name).bytes(2, value)
}

fn stored(api_version: &str, kind: &str, object: impl AsRef<[u8]>) -> Vec<u8> {
    [PROTOBUF_MARK, &message().bytes(1, pair(api_version, kind)).bytes(2, object).0].concat()
}

fn metadata() -> Message {
    message().bytes(1, "web").bytes(2, "").bytes(3, "shop")
}

fn text(value: &[u8], secrets: Secrets) -> String {
    Object::of(value).unwrap().lines(secrets).join("\n")
}

fn pod(image: &str) -> Vec<u8> {
    let limits = message().bytes(1, pair("cpu", message().bytes(1, "500m")));
    let container = pair("nginx", image).bytes(4, "-c").bytes(4, "a\n\x1b[2J").bytes(8, limits).number(18, 0);
    let volume = pair("tmp", message().bytes(2, ""));
    let spec = message().bytes(1, volume).bytes(2, container).number(4, 0).bytes(99, pair("new", "field"));
    let metadata = metadata().bytes(8, message().number(1, 86_400)).bytes(17, pair("kubectl", "Update"));
    stored("v1", "Pod", message().bytes(1, metadata).bytes(2, spec))
}

fn secret(password: &str) -> Vec<u8> {
    let metadata = metadata().bytes(12, pair("any.tool/applied", password));
    let object = message().bytes(1, metadata).bytes(2, pair("password", password)).bytes(3, "Opaque");
    stored("v1", "Secret", object.bytes(77, password))
}

#[test]
fn the_table_defines_each_message_and_each_number_once() {
    for (name, fields) in &*MESSAGES {
        assert!(fields.is_sorted_by(|one, next| one.number < next.number), "{name}");
        for field in fields {
            let Type::Message(used) = field.element else { continue };
            assert!(MESSAGES.contains_key(used), "{name} uses {used}");
        }
    }
}

#[test]
fn known_fields_have_names_and_others_numbers() {
    let expected = "\
apiVersion: v1
kind: Pod
metadata:
  name: web
  namespace: shop
  creationTimestamp: 1970-01-02T00:00:00Z
  managedFields: (by kubectl)
spec:
  volumes:
  - name: tmp
    emptyDir: {}
  containers:
  - name: nginx
    image: nginx:1
    args:
    - -c
    - |
      a
      \\u{1b}[2J
    resources:
      limits:
        cpu: 500m
  terminationGracePeriodSeconds: 0
  #99:
    #1: new
    #2: field";
    assert_eq!(text(&pod("nginx:1"), Secrets::Hidden), expected);
    assert_eq!(Object::of(&pod("")).unwrap().to_string(), "Pod shop/web");
    let unknown = stored("v9", "Pod", message().bytes(1, metadata()).number(2, 5).number(2, u64::MAX));
    assert!(text(&unknown, Secrets::Hidden).ends_with("namespace: shop\n#2:\n- 5\n- -1"));
}

#[test]
fn json_and_encrypted_values_are_objects_and_other_values_are_not() {
    let widget = br#"{"apiVersion":"a/v1","kind":"Widget","metadata":{"name":"w"},"z":[[1.5],"2"],"a":null}"#;
    assert!(text(widget, Secrets::Hidden).ends_with("  name: w\nz:\n-\n  - 1.5\n- \"2\"\na: null"));
    let expected = "encryptedBy: aescbc\nversion: v1\nkeyName: key1\ndata: (3 bytes: ff 3a 00)";
    assert_eq!(text(b"k8s:enc:aescbc:v1:key1:\xff:\0", Secrets::Hidden), expected);
    for other in ["", "k8s", "k8s\0text", r#"{"apiVersion":"v1","kind":"Config"}"#, r#"["v1","Secret"]"#] {
        assert!(Object::of(other.as_bytes()).is_none(), "{other}");
    }
}

#[test]
fn a_secret_is_hidden_even_if_it_is_damaged() {
    let json = br#"{"apiVersion":"v1","kind":"Secret","data":{"a":"hunter2"},"stringData":"hunter2",
        "metadata":{"annotations":{"kubectl.kubernetes.io/last-applied-configuration":"hunter2"}}}"#;
    let whole = secret("hunter2");
    assert!(text(&whole, Secrets::Hidden).contains("data:\n  password: (hidden, 7 bytes)\ntype: Opaque"));
    for value in [&whole[..], json] {
        assert_eq!(text(value, Secrets::Shown).matches("hunter2").count(), 3);
        assert!(!text(value, Secrets::Hidden).contains("hunter2"));
    }
    let header_bytes = stored("v1", "Secret", "").len();
    for len in header_bytes..whole.len() {
        assert!(!text(&whole[..len], Secrets::Hidden).contains("hunter"), "{len}");
    }
}

#[test]
fn changes_name_their_fields_also_if_these_are_hidden() {
    let changed = |before: Vec<u8>, after: Vec<u8>| {
        let [before, after] = [before, after].map(|value| Object::of(&value).unwrap().fields(Secrets::Hidden));
        changes(&before, &after).iter().map(|(sign, field)| format!("{sign} {}", field.line)).collect::<Vec<_>>()
    };
    let image = "spec.containers[nginx].image";
    assert_eq!(changed(pod("a"), pod("b")), [format!("- {image}: a"), format!("+ {image}: b")]);
    assert!(changed(secret("one"), secret("two")).contains(&"+ data.password: (hidden, 3 bytes)".to_owned()));
    assert!(changed(secret("one"), secret("one")).is_empty());
}

#[test]
fn any_bytes_give_bounded_and_escaped_lines() {
    let json = |rest: String| format!(r#"{{"apiVersion":"v1","kind":"A","metadata":{{"name":"\u001b"}},"a":{rest}}}"#);
    let long_names = format!(r#"{{"{}":"#, "n".repeat(400)).repeat(25);
    let mut values = vec![
        stored("v1", "A", (0..2_000).fold(message(), |inner, _| message().bytes(2, inner))),
        stored("v1", "A", b"\x10\x01".repeat(40_000)),
        stored("v1", "ConfigMap", message().bytes(2, pair("lines", "\n".repeat(40_000)))),
        json("[".repeat(5_000) + &"]".repeat(5_000)).into(),
        json(format!("{long_names}[{}0]{}", "0,".repeat(40_000), "}".repeat(25))).into(),
    ];
    for value in &values {
        assert!(text(value, Secrets::Hidden).contains("(too much to show)"));
    }
    let whole = pod("nginx");
    for (at, byte) in (0..whole.len()).flat_map(|at| [(at, 0), (at, 0x1b), (at, 0xff)]) {
        values.push([&whole[..at], &[byte], &whole[at + 1..]].concat());
    }
    for object in values.iter().filter_map(|value| Object::of(value)) {
        let flat = object.fields(Secrets::Shown).into_iter().map(|field| field.line).collect();
        for shown in [object.lines(Secrets::Shown), flat, vec![object.to_string()]] {
            assert!(shown.len() <= lines::LINES_MAX + 1);
            assert!(shown.iter().map(String::len).sum::<usize>() < lines::BYTES_MAX + (128 << 10));
            assert!(!shown.concat().contains(char::is_control));
        }
    }
}

/// A message that is being written.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn number(self, number: u64, value: u64) -> Message {
        self.varint(number << 3).varint(value)
    }

    fn bytes(self, number: u64, bytes: impl AsRef<[u8]>) -> Message {
        let mut message = self.varint(number << 3 | 2).varint(bytes.as_ref().len() as u64);
        message.0.extend_from_slice(bytes.as_ref());
        message
    }

    fn varint(mut self, mut value: u64) -> Message {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
