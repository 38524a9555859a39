//! The address at which other members reach this node. It can change with each start, as in
//! containers.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files::identity::{ADDRESS_FILE, Identity, IdentityError, json_file};

/// The address that the node had at its last start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OwnAddress {
    address: String,
    /// Whether it is the address that the node listens on, and changes with it. An address that an
    /// operator chose does not change: it may be that of a proxy, or a name.
    follows_listen: bool,
}

impl OwnAddress {
    /// Returns the address of a node that has not saved one yet.
    fn founded(known: &str, listen: Option<&str>) -> OwnAddress {
        OwnAddress { address: known.to_owned(), follows_listen: listen == Some(known) }
    }

    fn after_restart(self, advertise: Option<&str>, listen: Option<&str>) -> OwnAddress {
        match (advertise, listen) {
            (Some(chosen), _) => OwnAddress { address: chosen.to_owned(), follows_listen: listen == Some(chosen) },
            (None, Some(listen)) if self.follows_listen => OwnAddress { address: listen.to_owned(), ..self },
            _ => self,
        }
    }
}

/// Returns the address at this start, and saves it for the next one. `listen` is the address at
/// which the node can be reached directly.
pub(crate) fn at_start(
    data_dir: Option<&Path>,
    identity: &Identity,
    advertise: Option<&str>,
    listen: Option<&str>,
) -> Result<String, IdentityError> {
    let path = data_dir.map(|data_dir| data_dir.join(ADDRESS_FILE));
    let noted = path.as_deref().map(json_file::load::<OwnAddress>).transpose()?.flatten();
    let before = noted.clone().unwrap_or_else(|| OwnAddress::founded(identity.address(), listen));
    let now = before.after_restart(advertise, listen);
    if let Some(path) = path.filter(|_| noted.as_ref() != Some(&now)) {
        json_file::save(&path, &now)?;
    }
    Ok(now.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advertised_address_does_not_follow_the_listen_address() {
        let moved = |known, listens: [&str; 2], advertise| {
            let before = OwnAddress::founded(known, Some(listens[0]));
            before.after_restart(advertise, Some(listens[1])).address
        };
        assert_eq!(moved("10.0.0.1:9000", ["10.0.0.1:9000", "10.0.0.7:9000"], None), "10.0.0.7:9000");
        assert_eq!(moved("n1.example:9000", ["10.0.0.1:9000", "10.0.0.7:9000"], None), "n1.example:9000");
        assert_eq!(moved("n1.example:9000", ["10.0.0.1:9000"; 2], Some("n2.example:9000")), "n2.example:9000");
        let chosen = OwnAddress::founded("a:1", Some("a:1")).after_restart(Some("b:1"), Some("a:1"));
        assert_eq!(chosen.after_restart(None, Some("c:1")).address, "b:1");
    }
}
