//! An identity provider on loopback, which signs JSON Web Tokens and publishes its keys.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

pub(crate) struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

#[derive(Default)]
pub(crate) struct Published {
    pub keys: Vec<Value>,
    pub is_down: bool,
    /// The paths that were asked for.
    pub requests: Vec<String>,
}

pub(crate) struct Provider {
    pub url: String,
    pub key: Key,
    pub published: Arc<Mutex<Published>>,
}

pub(crate) fn encode(part: &Value) -> String {
    URL_SAFE_NO_PAD.encode(part.to_string())
}

pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
}

impl Key {
    pub(crate) fn new(id: &'static str) -> Key {
        let random = SystemRandom::new();
        let secret = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        Key { id, pair: EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, secret.as_ref(), &random).unwrap() }
    }

    pub(crate) fn public(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
        json!({ "kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id, "x": x, "y": y })
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({ "alg": "ES256", "kid": self.id }), claims)
    }

    pub(crate) fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encode(header), encode(claims));
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

impl Provider {
    pub(crate) fn start() -> Provider {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let key = Key::new("first");
        let published = Arc::new(Mutex::new(Published { keys: vec![key.public()], ..Published::default() }));
        let (own_url, state) = (url.clone(), Arc::downgrade(&published));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(state) = state.upgrade() else { return };
                let head: Vec<_> =
                    BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
                let mut state = state.lock().unwrap();
                state.requests.push(path.to_owned());
                let (status, body) = match path {
                    _ if state.is_down => (503, Value::Null),
                    "/.well-known/openid-configuration" => {
                        (200, json!({ "issuer": own_url, "jwks_uri": format!("{own_url}/keys") }))
                    }
                    "/keys" => (200, json!({ "keys": state.keys })),
                    _ => (404, Value::Null),
                };
                let body = body.to_string();
                let length = body.len();
                _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                );
            }
        });
        Provider { url, key, published }
    }

    /// Returns the claims of a token that is valid for an hour.
    pub(crate) fn claims(&self, subject: &str) -> Value {
        json!({ "iss": self.url, "aud": ["drey"], "sub": subject, "exp": now_s() + 3_600 })
    }

    pub(crate) fn token(&self, subject: &str) -> String {
        self.key.sign(&self.claims(subject))
    }
}
