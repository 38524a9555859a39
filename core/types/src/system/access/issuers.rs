//! Identity providers whose JSON Web Tokens the cluster accepts. Core only stores them: the server verifies the tokens.

use super::users::{check_count, check_name_and_grants};
use super::{Home, KEY_GRANTS_MAX, ROLES_MAX};
use crate::codec::codec;
use crate::error::Error;

/// An identity provider, for one audience.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Issuer {
    /// Its name in the cluster.
    pub name: String,
    /// When it was created. The holders of a later issuer with the same name are other owners.
    pub created_ms: u64,
    /// The claim `iss` of its tokens.
    pub url: String,
    /// A value that the claim `aud` must have.
    pub audience: String,
    /// The claim that names the holder of a token.
    pub name_claim: String,
    /// Where the nodes get its keys.
    pub source: KeySource,
    /// Its public keys as a node has last loaded them, as a JSON Web Key Set. They are replicated, so that a node can
    /// start while the issuer is down.
    pub keys: String,
    /// The rules that give rights to the holders of its tokens.
    pub rules: Vec<ClaimRule>,
}

/// The origin of an issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeySource {
    /// A discovery document or a key set on the web.
    Web {
        /// Its address. Without one, it is the usual discovery document of the issuer.
        url: Option<String>,
        /// The certificate authorities of its server, in PEM. Without any, those of the system count.
        authorities: Option<String>,
    },
    /// A key set in a file of the nodes.
    File(String),
}

/// The rights of the tokens that have certain claims.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimRule {
    /// The conditions, each as `CLAIM=VALUE`. All of them must hold.
    pub claims: Vec<String>,
    /// The names of the roles that such a token has.
    pub roles: Vec<String>,
    /// Whether its holder is an administrator.
    pub is_admin: bool,
    /// Its home, unless another rule gives it one.
    pub home: Option<Home>,
    /// Whether an administrator has named that home. Such a home comes before those that roles have implied.
    pub is_home_chosen: bool,
}

codec! { struct Issuer { name, created_ms, url, audience, name_claim, source, keys, rules } }
codec! { enum KeySource { 0: Web { url, authorities }, 1: File(path) } }
codec! { struct ClaimRule { claims, roles, is_admin, home, is_home_chosen } }

impl Issuer {
    /// Returns the roles that its rules name.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.rules.iter().flat_map(|rule| &rule.roles)
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        check_name_and_grants(&self.name, &[])?;
        check_count(&self.name, "rules", self.rules.len(), KEY_GRANTS_MAX)?;
        self.rules.iter().try_for_each(|rule| check_count(&self.name, "roles in a rule", rule.roles.len(), ROLES_MAX))
    }
}
