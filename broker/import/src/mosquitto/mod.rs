//! Mosquitto's configuration, password and ACL files.

mod acl_file;
mod config;
mod listeners;
mod password_file;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Value, json};

use self::acl_file::AclFile;
use self::config::{Config, Section, in_reading_order};
use crate::Translation;
use crate::files::{Error, Files, Line, Result, identity, split_word};

/// What Mosquitto's files mean for Millrace.
#[non_exhaustive]
pub struct Mosquitto {
    /// The settings and notes.
    pub translation: Translation,
    /// The body for `POST /api/mqtt/import`. It has password hashes.
    pub request: Value,
}

/// The password and ACL files of the command line, by the option that would name them.
type Given = BTreeMap<&'static str, (PathBuf, Vec<Line>)>;

impl Mosquitto {
    /// Read these files, which are recognized by their content, and those that they name.
    ///
    /// # Errors
    /// A file is missing or malformed.
    pub fn read(paths: &[PathBuf]) -> Result<Self> {
        let (mut files, mut config, mut given) = (Files::default(), None::<Config>, Given::new());
        for named in paths {
            for path in in_reading_order(named)? {
                let lines = files.read_lines(&path)?;
                // The defaults for an empty configuration would admit anonymous clients to all topics.
                if lines.is_empty() && path == *named {
                    return Err(Error::of(
                        &path,
                        "it has no entries, only comments or empty lines; leave it out",
                    ));
                }
                match option_for(&lines) {
                    Some(key) if given.contains_key(key) => {
                        return Err(Error::of(&path, format!("only one {key} can be imported")));
                    }
                    Some(key) => drop(given.insert(key, (path, lines))),
                    None if !lines.is_empty() && files.is_new(&path) => {
                        config.get_or_insert_default().add(&mut files, lines, true)?
                    }
                    None => {}
                }
            }
        }
        let mut translation = Translation::default();
        translation.enable_acls();
        translation.set("millrace.mqtt.acl.mode", "mosquitto");
        let access = config.map(|it| it.translate(&mut translation)).transpose()?;
        let mut lines_of = |key| lines_of(key, access.as_ref().map(|it| &it.options), &mut given, &mut files);
        let passwords = lines_of("password_file")?.map(|it| password_file::parse(&it)).transpose()?;
        let acls = lines_of("acl_file")?.map(|it| AclFile::parse(&it, &mut translation.notes)).transpose()?;
        let request = request(access.as_ref(), passwords.as_ref(), acls, &mut translation.notes);
        Ok(Self { translation, request })
    }
}

/// The option that names a file with this content, unless it is a configuration file.
fn option_for(lines: &[Line]) -> Option<&'static str> {
    let mut keys = lines.iter().map(|line| split_word(&line.text).0);
    let first = &lines.first()?.text;
    if first.contains(":$") || split_word(first).0.contains(':') {
        return Some("password_file");
    }
    keys.find(|key| *key != "user").is_none_or(|key| matches!(key, "topic" | "pattern")).then_some("acl_file")
}

/// A file of the command line stands in for a named one that is not there.
fn lines_of(
    key: &str,
    options: Option<&Section>,
    given: &mut Given,
    files: &mut Files,
) -> Result<Option<Vec<Line>>> {
    match (options.and_then(|it| it.get(key)), given.remove(key)) {
        (Some(named), Some((path, _))) if named.path().is_ok_and(|it| identity(&it) != identity(&path)) => {
            Err(named.line.error(format!("{key} names another file than {}", path.display())))
        }
        (Some(named), None) => files.read_lines(&named.path()?).map(Some),
        (_, given) => Ok(given.map(|(_, lines)| lines)),
    }
}

fn request(
    access: Option<&listeners::Access>,
    passwords: Option<&BTreeMap<String, String>>,
    acls: Option<AclFile>,
    notes: &mut Vec<String>,
) -> Value {
    let is_known = access.is_some_and(|it| !it.has_plugin);
    let mut acls = acls.filter(|_| access.is_none() || is_known);
    if acls.is_none() {
        notes.push(String::from(match is_known {
            true => "there is no acl_file, so the users may read $SYS/#, and use all topics that do not start with $",
            false => "no topics were granted; import an ACL file, or use `millrace acl allow`",
        }));
    }
    if access.is_some_and(|it| it.name_is_client_id) {
        acls.iter_mut().flat_map(|it| &mut it.patterns).for_each(|it| it.1 = it.1.replace("%c", "%u"));
    }
    let mut names = BTreeSet::from_iter(passwords.into_iter().flat_map(BTreeMap::keys).cloned().map(Some));
    for (name, (line, _)) in acls.iter().flat_map(|it| &it.users) {
        let may_log_in = match name {
            None => access.is_none_or(|it| it.allows_anonymous),
            Some(name) => {
                passwords.is_none_or(|it| it.contains_key(name))
                    || access.is_some_and(|it| it.has_certificate_users)
            }
        };
        if may_log_in {
            names.insert(name.clone());
        } else {
            let who = name.as_deref().unwrap_or("an anonymous client");
            notes.push(line.locate(format!("{who} cannot log in to Mosquitto, so its rules are left out")));
        }
    }
    if access.is_some_and(|it| it.allows_anonymous) {
        names.insert(None);
        if passwords.is_none() {
            notes.push(
                "a client that sends a user name needs a password here; see `millrace user set`".to_owned(),
            );
        }
    }
    let users = names.into_iter().map(|name| {
        let rules = match &acls {
            Some(acls) => json!(acls.users.get(&name).map_or(&[][..], |(_, rules)| rules)),
            None if is_known => json!([["readwrite", "#"], ["read", "$SYS/#"]]),
            None => Value::Null,
        };
        let hash = name.as_ref().and_then(|name| passwords?.get(name));
        json!({"name": name, "password_hash": hash, "rules": rules})
    });
    json!({"users": Value::from_iter(users), "patterns": acls.as_ref().map(|it| &it.patterns)})
}

/// Fail unless ACLs can name exactly this user.
fn user_name(line: &Line, name: &str) -> Result<String> {
    if matches!(name, "" | "*" | "ANONYMOUS") || name.len() > 255 {
        return Err(line.error("a user name has 1 to 255 bytes, and is neither * nor ANONYMOUS"));
    }
    Ok(name.to_owned())
}
