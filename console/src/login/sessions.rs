//! The sessions of one listener. They are kept in memory, so a restart ends them.

use std::collections::BTreeMap;
use std::time::Instant;

use ::security::Principal;
use ::security::sasl::{ScramCredential, ScramHash, ScramUsers};

/// Beyond either limit, a login ends the session that would expire first.
const SESSIONS_MAX: usize = 10_000;
const USER_SESSIONS_MAX: usize = 100;

type Credentials = [Option<ScramCredential>; 2];

struct Session {
    principal: Principal,
    /// What was stored under the user's name at the login. Any change ends the session.
    credentials: Credentials,
    expires: Instant,
}

/// Keyed by the hash of the token, so that the time of a lookup reveals nothing about it.
#[derive(Default)]
pub(super) struct Sessions(BTreeMap<String, Session>);

fn credentials(users: &ScramUsers, principal: &Principal) -> Credentials {
    [ScramHash::Sha256, ScramHash::Sha512].map(|hash| users.get(principal.name(), hash).cloned())
}

impl Sessions {
    pub(super) fn open(&mut self, key: String, principal: Principal, users: &ScramUsers, expires: Instant) {
        self.limit(USER_SESSIONS_MAX, |session| session.principal == principal);
        self.limit(SESSIONS_MAX, |_| true);
        self.0.insert(key, Session { credentials: credentials(users, &principal), principal, expires });
    }

    fn limit(&mut self, limit: usize, is_counted: impl Fn(&Session) -> bool) {
        let counted = self.0.iter().filter(|(_, session)| is_counted(session));
        if counted.clone().count() >= limit
            && let Some(key) = counted.min_by_key(|(_, session)| session.expires).map(|(key, _)| key.clone())
        {
            self.0.remove(&key);
        }
    }

    /// The user of a session that is still valid.
    pub(super) fn find(&mut self, key: &str, users: &ScramUsers, now: Instant) -> Option<Principal> {
        let session = self.0.get(key)?;
        if now < session.expires && session.credentials == credentials(users, &session.principal) {
            return Some(session.principal.clone());
        }
        self.close(key);
        None
    }

    pub(super) fn close(&mut self, key: &str) -> Option<Principal> {
        self.0.remove(key).map(|session| session.principal)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn sessions_expire_and_one_user_cannot_displace_another() {
        let (mut sessions, users, start) = (Sessions::default(), ScramUsers::default(), Instant::now());
        let at = |seconds: usize| start + Duration::from_secs(seconds as u64);
        sessions.open("ann".into(), Principal::user("ann"), &users, at(1));
        for index in 0..=USER_SESSIONS_MAX {
            sessions.open(format!("bob{index}"), Principal::user("bob"), &users, at(2 + index));
        }
        assert_eq!(
            ["ann", "bob0", "bob1"].map(|it| sessions.find(it, &users, at(0)).is_some()),
            [true, false, true]
        );
        assert_eq!(sessions.find("ann", &users, at(1)), None);
    }
}
