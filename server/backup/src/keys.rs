//! Encryption with [age](https://age-encryption.org). The nodes have only public keys, so they cannot read
//! their own backups.

#![expect(deprecated, reason = "users have X25519 keys, and nodes of earlier releases know no other kind")]

use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::path::Path;

use age::secrecy::{ExposeSecret, SecretString};
use age::stream::StreamWriter;
use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};

/// The first bytes of an encrypted file.
pub const ENCRYPTED_START: &[u8] = b"age-encryption.org/";

const PRIVATE_START: &str = "AGE-SECRET-KEY-";
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// Encrypts what is written to it. It is complete after `finish`.
pub type EncryptedWriter<W> = StreamWriter<W>;

/// The keys to encrypt to. Any one of their private keys decrypts.
#[derive(Clone, Debug, Default)]
pub struct PublicKeys(Vec<Recipient>);

/// The keys to decrypt with.
#[derive(Clone, Default)]
pub struct PrivateKeys(Vec<Identity>);

/// Returns the text of a new key file, and its public key.
pub fn new_key() -> (String, String) {
    let key = Identity::generate();
    let public = key.to_public().to_string();
    (format!("# public key: {public}\n{}\n", key.to_string().expose_secret()), public)
}

impl PublicKeys {
    /// The error does not repeat a key: it may be a private one.
    pub fn parse(keys: &[String]) -> Result<PublicKeys, String> {
        // Keys are valid in either case, but age parses only the usual one.
        let parse = |key: &String| match key.trim().to_ascii_lowercase().parse() {
            Ok(key) => Ok(key),
            Err(_) if key.to_ascii_uppercase().contains(PRIVATE_START) => {
                Err("this is a private key: give its public key, which begins with age1".to_owned())
            }
            Err(_) => Err("a public key has 62 characters, and begins with age1".to_owned()),
        };
        keys.iter().map(parse).collect::<Result<_, _>>().map(PublicKeys)
    }

    /// Returns whether nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the keys as text.
    pub fn to_texts(&self) -> Vec<String> {
        self.0.iter().map(Recipient::to_string).collect()
    }

    /// Begins an encrypted file. There must be a key.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<EncryptedWriter<W>> {
        let keys = self.0.iter().map(|key| key as &dyn age::Recipient);
        Encryptor::with_recipients(keys).map_err(io::Error::other)?.wrap_output(output)
    }
}

impl PrivateKeys {
    /// Adds the keys of a file as `age-keygen` writes it. The error has no line of the file.
    pub fn add_file(&mut self, path: &Path) -> Result<(), String> {
        if path.to_string_lossy().contains(PRIVATE_START) {
            return Err("--key-file takes the name of a file, and not the key itself".to_owned());
        }
        let (shown, mut text) = (path.display(), String::new());
        let read = File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX).read_to_string(&mut text));
        read.map_err(|error| format!("cannot read {shown}: {error}"))?;
        let text = SecretString::from(text);
        let lines = text.expose_secret().trim_start_matches('\u{feff}').lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys = keys.map(|key| SecretString::from(key.to_ascii_uppercase()).expose_secret().parse());
        let keys = keys.collect::<Result<Vec<Identity>, _>>().ok().filter(|keys| !keys.is_empty());
        self.0.extend(keys.ok_or(format!("{shown} is no key file: its keys begin with {PRIVATE_START}1"))?);
        Ok(())
    }

    /// Opens an encrypted file. Reading fails where it is damaged or cut off.
    pub fn decrypt<R: BufRead>(&self, input: R) -> Result<impl Read + use<R>, String> {
        if self.0.is_empty() {
            return Err("the backup is encrypted: give its private key with --key-file".to_owned());
        }
        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys)).map(Decrypted).map_err(|error| match error {
            DecryptError::NoMatchingKeys => {
                "the key is wrong: the backup is encrypted to another one; after a change of keys, repeat --key-file"
                    .to_owned()
            }
            DecryptError::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => error.to_string(),
            _ => "the beginning of the encrypted file is damaged".to_owned(),
        })
    }
}

/// Says what age's errors mean.
struct Decrypted<R>(R);

impl<R: Read> Read for Decrypted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                io::Error::other("the encrypted file is damaged or incomplete")
            }
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_work_in_either_case() {
        let (text, public) = new_key();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text.to_ascii_lowercase()).unwrap();
        let mut private = PrivateKeys::default();
        private.add_file(file.path()).unwrap();
        let keys = PublicKeys::parse(&[public.to_ascii_uppercase()]).unwrap();
        assert_eq!(keys.to_texts(), [public]);

        let mut writer = keys.encrypt(Vec::new()).unwrap();
        writer.write_all(b"data").unwrap();
        let encrypted = writer.finish().unwrap();
        assert_eq!(io::read_to_string(private.decrypt(&encrypted[..]).unwrap()).unwrap(), "data");
    }
}
