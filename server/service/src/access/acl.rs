//! Translates the rules of Redis's ACLs into a user, and back. A rule that drey cannot enforce is refused.
//!
//! Patterns hold in all numbered databases, as in Redis. If the administrator has selected another bucket, they hold
//! there.

use bytes::Bytes;
use drey_core::Error;
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::name::{BucketName, KeyRange};
use drey_core::system::access::{
    Buckets, Channels, KEY_GRANTS_MAX, KeyGrant, Level, Privileges, SECRETS_MAX, Secret, SecretKind, User,
};
use drey_node::runtime;
use drey_tls::{hash_token, is_generated_token};

use super::passwords::{PASSWORD_BYTES_MAX, sha256_text};
use super::users::add_secret;
use crate::Call;
use crate::live::records::printable_key;

const ALL_COMMANDS: &str = "+@all";
const NO_COMMANDS: &str = "-@all";
const ANY: Bytes = Bytes::from_static(b"*");

fn syntax_error() -> Error {
    Error::invalid("Syntax error")
}

fn after_any(what: &str, list: &str) -> Error {
    Error::invalid(format!(
        "Adding a pattern after the * pattern (or the 'all{what}' flag) is not valid and does not have any effect. Try \
         'reset{what}' to start with an empty list of {list}"
    ))
}

fn buckets_of(selected: &BucketName) -> Buckets {
    if Buckets::Databases.contains(selected.as_str()) {
        Buckets::Databases
    } else {
        Buckets::Named(selected.to_string())
    }
}

/// Returns a user before its first rule. It is off, and may do nothing.
pub fn new_user(name: String, selected: &BucketName) -> User {
    User {
        is_enabled: false,
        commands: Some(vec![NO_COMMANDS.to_owned()]),
        channels: Some(Channels { buckets: buckets_of(selected), patterns: Vec::new() }),
        ..User::new(name, runtime::now().wall_ms)
    }
}

/// Applies the rules of `ACL SETUSER`. `is_known` checks the name of a command or a category. No rule makes an
/// administrator, and any restriction ends that.
pub async fn apply(
    call: &Call,
    former: User,
    selected: &BucketName,
    rules: &[Bytes],
    is_known: fn(&str) -> bool,
) -> Result<User, Error> {
    let is_secret = |rule: &Bytes| matches!(rule.first(), Some(b'>' | b'<' | b'#' | b'!'));
    if rules.len() > 3 * KEY_GRANTS_MAX || rules.iter().filter(|rule| is_secret(rule)).count() > 2 * SECRETS_MAX {
        return Err(Error::invalid("too many rules or passwords at once"));
    }
    let all_keys = KeyGrant { buckets: buckets_of(selected), keys: KeyRange::default(), level: Level::Write };
    let all_channels = Channels { buckets: buckets_of(selected), patterns: vec![ANY] };
    let mut editor = Editor { user: former.clone(), all_keys, is_known };
    if former.is_admin {
        editor.user.grants = vec![editor.all_keys.clone()];
    }
    if editor.has_only_all_keys() {
        editor.user.channels.get_or_insert(all_channels.clone());
    }
    for rule in rules {
        let applied = match rule.as_ref() {
            [sign, secret @ ..] if is_secret(rule) => editor.change_secret(call, &former, *sign, secret).await,
            _ => editor.apply(rule),
        };
        applied.map_err(|error| match error {
            Error::InvalidArgument(why) => {
                let shown = if is_secret(rule) { &rule[..1] } else { rule };
                Error::invalid(format!("Error in ACL SETUSER modifier '{}': {why}", printable_key(shown)))
            }
            error => error,
        })?;
    }
    let has_everything = editor.has_only_all_keys() && editor.user.channels == Some(all_channels);
    let mut user = editor.user;
    if has_everything {
        user.channels = None;
    }
    user.commands.take_if(|rules| *rules == [ALL_COMMANDS]);
    user.is_admin &= has_everything && user.commands.is_none();
    Ok(if user.is_admin { User { grants: former.grants, ..user } } else { user })
}

struct Editor {
    user: User,
    /// The grant for `~*`.
    all_keys: KeyGrant,
    is_known: fn(&str) -> bool,
}

impl Editor {
    fn has_only_all_keys(&self) -> bool {
        self.user.grants.iter().eq([&self.all_keys])
    }

    fn apply(&mut self, rule: &Bytes) -> Result<(), Error> {
        if rule.len() > KEY_BYTES_MAX {
            return Err(Error::invalid(format!("a rule has at most {KEY_BYTES_MAX} bytes")));
        }
        match rule.to_ascii_lowercase().as_slice() {
            // drey checks each payload, and has no selectors.
            b"" | b"sanitize-payload" | b"skip-sanitize-payload" | b"clearselectors" | b"alldbs" => {}
            state @ (b"on" | b"off") => self.user.is_enabled = state == b"on",
            b"resetpass" => self.user.secrets.clear(),
            b"nopass" if self.user.is_admin || self.user.name == "default" => {
                return Err(Error::invalid(
                    "the default user and administrators need a password: see --allow-anonymous",
                ));
            }
            b"nopass" => {
                self.user.secrets.clear();
                let token = super::passwords::token_without_password(&self.user);
                add_secret(&mut self.user, &token, SecretKind::AnyPassword);
            }
            b"reset" => {
                let resets = ["resetpass", "resetkeys", "resetchannels", "off", NO_COMMANDS];
                resets.into_iter().try_for_each(|rule| self.apply(&rule.into()))?;
            }
            b"resetkeys" => {
                self.user.grants.clear();
                self.user.roles.clear();
            }
            b"allkeys" | b"~*" => {
                self.user.grants.retain(|grant| grant.buckets != self.all_keys.buckets);
                self.user.grants.push(self.all_keys.clone());
            }
            b"resetchannels" => self.user.channels = Some(self.no_channels()),
            b"allchannels" | b"&*" => self.user.channels = Some(Channels { patterns: vec![ANY], ..self.no_channels() }),
            b"allcommands" | b"+@all" => self.user.commands = None,
            b"nocommands" | b"-@all" => self.user.commands = Some(vec![NO_COMMANDS.to_owned()]),
            [b'(', ..] | [b'd', b'b', b'=', ..] | b"resetdbs" => {
                return Err(Error::invalid(
                    "drey has no selectors and no rules for databases: see `drey token update --grant`",
                ));
            }
            text if text.iter().any(|byte| *byte == 0 || byte.is_ascii_whitespace()) => return Err(syntax_error()),
            [b'~' | b'%', ..] if self.user.grants.contains(&self.all_keys) => {
                return Err(after_any("keys", "patterns"));
            }
            [b'~', ..] => self.add_keys(Level::Write, &rule[1..])?,
            [b'%', b'r', b'~', ..] => self.add_keys(Level::Read, &rule[3..])?,
            [b'%', b'w', b'~', ..] => self.add_keys(Level::WriteOnly, &rule[3..])?,
            [b'%', b'r', b'w', b'~', ..] | [b'%', b'w', b'r', b'~', ..] => self.add_keys(Level::Write, &rule[4..])?,
            [b'&', ..] => self.add_channels(rule.slice(1..))?,
            text @ [b'+' | b'-', ..] => self.add_command(String::from_utf8_lossy(text).into_owned())?,
            _ => return Err(syntax_error()),
        }
        Ok(())
    }

    fn add_keys(&mut self, level: Level, pattern: &[u8]) -> Result<(), Error> {
        let grant = KeyGrant { keys: keys_of(pattern)?, level, ..self.all_keys.clone() };
        match self.user.grants.iter_mut().find(|own| own.buckets == grant.buckets && own.keys == grant.keys) {
            Some(own) if own.level != level && own.level != Level::Admin => own.level = Level::Write,
            Some(_) => {}
            None => self.user.grants.push(grant),
        }
        Ok(())
    }

    fn no_channels(&self) -> Channels {
        Channels { buckets: self.all_keys.buckets.clone(), patterns: Vec::new() }
    }

    fn add_channels(&mut self, pattern: Bytes) -> Result<(), Error> {
        let mut channels = self.user.channels.take().filter(|it| !it.patterns.is_empty()).unwrap_or(self.no_channels());
        if channels.buckets != self.all_keys.buckets {
            return Err(Error::invalid(
                "its channels belong to another bucket: select that one, or use 'resetchannels'",
            ));
        }
        if channels.patterns == [ANY] {
            return Err(after_any("channels", "channels"));
        }
        if !channels.patterns.contains(&pattern) {
            channels.patterns.push(pattern);
        }
        self.user.channels = Some(channels);
        Ok(())
    }

    fn add_command(&mut self, rule: String) -> Result<(), Error> {
        let name = &rule[1..];
        if !name.bytes().all(|byte| byte.is_ascii_graphic()) || !(self.is_known)(name) {
            return Err(Error::invalid("Unknown command or category name in ACL"));
        }
        let rules = self.user.commands.get_or_insert_with(|| vec![ALL_COMMANDS.to_owned()]);
        let is_replaced = |own: &str| own == name || own.split('|').next() == Some(name);
        rules.retain(|own| !own.get(1..).is_some_and(is_replaced));
        rules.push(rule);
        Ok(())
    }

    async fn change_secret(&mut self, call: &Call, former: &User, sign: u8, secret: &[u8]) -> Result<(), Error> {
        let is_password = matches!(sign, b'>' | b'<');
        if secret.len() > PASSWORD_BYTES_MAX || is_generated_token(secret) {
            return Err(Error::invalid(format!(
                "a password has up to {PASSWORD_BYTES_MAX} bytes, and is no token of drey"
            )));
        }
        if !is_password && (secret.len() != 64 || !secret.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
        {
            return Err(Error::invalid(
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
            ));
        }
        let digest = if is_password { sha256_text(secret).into_bytes() } else { secret.to_vec() };
        let token = call.derive(call.owner(), digest, former).await?;
        let mut hashes = vec![hash_token(token.as_bytes())];
        if is_password && former.secrets.iter().any(|own| own.kind == SecretKind::Plain) {
            hashes.push(hash_token(call.derive(call.owner(), secret.to_vec(), former).await?.as_bytes()));
        }
        let is_meant =
            |own: &Secret| hashes.contains(&own.hash) || (!is_password && fingerprint(own).as_bytes() == secret);
        let secrets = &mut self.user.secrets;
        if matches!(sign, b'<' | b'!') {
            let missing = || Error::invalid("The password you are trying to remove from the user does not exist");
            return secrets.extract_if(.., |own| is_meant(own)).last().map(drop).ok_or_else(missing);
        }
        secrets.retain(|own| own.kind != SecretKind::AnyPassword && !is_meant(own));
        // Tools reset a user and apply all its rules again, which must not end its connections.
        match former.secrets.iter().find(|own| is_meant(own)) {
            Some(same) => secrets.push(Secret { expires_ms: None, ..same.clone() }),
            None => add_secret(&mut self.user, &token, SecretKind::Sha256),
        }
        Ok(())
    }
}

fn keys_of(pattern: &[u8]) -> Result<KeyRange, Error> {
    let mut key = Vec::new();
    let mut rest = pattern;
    loop {
        match rest {
            [] if !key.is_empty() => return Ok(KeyRange::of_key(key.into())),
            [b'*'] if key.is_empty() => return Ok(KeyRange::default()),
            [b'*'] => return KeyRange::prefix(key.into()),
            [] | [b'*' | b'?' | b'[', ..] => {
                return Err(Error::invalid("drey enforces only patterns that are a key, or a prefix followed by *"));
            }
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                key.push(*byte);
                rest = after;
            }
        }
    }
}

/// Stands in place of the SHA-256 of a password, which drey does not store. `#` and `!` accept it for the same user.
fn fingerprint(secret: &Secret) -> String {
    sha256_text(&secret.hash)
}

/// A user in the words of Redis.
pub struct Description {
    /// `on` or `off`, and perhaps `nopass`.
    pub flags: Vec<&'static str>,
    /// The fingerprints of its secrets.
    pub passwords: Vec<String>,
    /// Its rules for commands.
    pub commands: String,
    /// Its rules for keys.
    pub keys: Vec<Vec<u8>>,
    /// Its rules for channels.
    pub channels: Vec<Vec<u8>>,
}

/// Describes what a user may do in a bucket.
pub fn describe(privileges: &Privileges, selected: &BucketName) -> Description {
    let user = &privileges.user;
    let all = KeyGrant { buckets: Buckets::Databases, keys: KeyRange::default(), level: Level::Write };
    let grants: Vec<&KeyGrant> =
        if user.is_admin { vec![&all] } else { privileges.grants_in(selected.as_str()).collect() };
    let key_rule = |grant: &&KeyGrant| {
        let sign = match grant.level {
            Level::Read => "%R~",
            Level::WriteOnly => "%W~",
            Level::Write | Level::Admin => "~",
        };
        [sign.as_bytes(), &pattern_of(grant)].concat()
    };
    let channels = match &user.channels {
        Some(channels) if channels.buckets.contains(selected.as_str()) => channels.patterns.clone(),
        Some(_) => Vec::new(),
        None => grants.iter().map(|grant| pattern_of(grant).into()).collect(),
    };
    let is_password = |secret: &Secret| secret.kind != SecretKind::AnyPassword;
    let mut flags = vec![if user.is_enabled { "on" } else { "off" }];
    flags.extend((!user.secrets.iter().all(is_password)).then_some("nopass"));
    flags.push("sanitize-payload");
    Description {
        flags,
        passwords: user.secrets.iter().filter(|secret| is_password(secret)).map(fingerprint).collect(),
        commands: user.commands.as_ref().map_or(ALL_COMMANDS.to_owned(), |rules| rules.join(" ")),
        keys: grants.iter().map(key_rule).collect(),
        channels: channels.iter().map(|pattern| [b"&", &pattern[..]].concat()).collect(),
    }
}

/// A range, and a key with a space, have no exact pattern. They get one that `ACL SETUSER` refuses.
fn pattern_of(grant: &KeyGrant) -> Vec<u8> {
    let escape = |key: &[u8]| -> Vec<u8> {
        let escaped = key.iter().map(|&byte| match byte {
            b'*' | b'?' | b'[' | b'\\' => vec![b'\\', byte],
            ..=b' ' => vec![b'?'],
            _ => vec![byte],
        });
        escaped.flatten().collect()
    };
    match (grant.prefix(), grant.keys.only_key()) {
        (Some(prefix), _) => [&escape(prefix)[..], b"*"].concat(),
        (None, Some(key)) => escape(key),
        (None, None) => {
            let [start, end] = [&grant.keys.start, &grant.keys.end].map(|it| escape(it.as_deref().unwrap_or_default()));
            [b"[", &start[..], b"..", &end, b")"].concat()
        }
    }
}
