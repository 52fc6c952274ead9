//! The file of `mosquitto_passwd`.

use std::collections::BTreeMap;

use security::sasl::ImportedHash;

use super::user_name;
use crate::files::{Line, Result};

/// The hash of each user.
pub(super) fn parse(lines: &[Line]) -> Result<BTreeMap<String, String>> {
    let mut users = BTreeMap::new();
    for line in lines {
        let (name, hash) = line.text.split_once(':').ok_or_else(|| line.error("expected USER:HASH"))?;
        let (name, hash) = (user_name(line, name.trim_ascii())?, hash.trim_ascii());
        // Hashing a psk_file in place would destroy its keys, and turn them into passwords.
        if !hash.is_empty() && hash.bytes().all(|it| it.is_ascii_hexdigit()) {
            return Err(line.error(
                "this looks like a key in a psk_file; leave that file out, because TLS-PSK is not supported. A password_file needs hashed passwords",
            ));
        }
        if !hash.starts_with('$') {
            return Err(line.error("the password is not hashed; run mosquitto_passwd -U on the file"));
        }
        ImportedHash::parse(hash).map_err(|cause| line.error(cause))?;
        if users.insert(name, hash.to_owned()).is_some_and(|earlier| earlier != hash) {
            return Err(line.error("an earlier line has another password for this user; remove one"));
        }
    }
    Ok(users)
}
