//! Replaces a password hash from another broker with SCRAM credentials, once a login has shown the password.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use runtime::Effects;
use security::sasl::{ScramCredential, ScramHash, ScramUsers};

use crate::metadata::AccessChange;
use crate::shard::access_changes::{self, Condition};
use crate::shard::services::ShardServices;

/// Further users keep their hashes until a later login, so that a fleet's first logins do not flood the workers and the controller.
const PENDING_MAX: usize = 4;

#[derive(Default)]
struct Pending(RefCell<BTreeSet<String>>);

/// `password` has matched the user's imported hash in `users`. The login does not wait for the replacement.
pub(super) fn replace_hash<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    users: &ScramUsers,
    user: &str,
    password: String,
) {
    let Some(imported) = users.get(user, ScramHash::Sha256) else { return };
    let (pending, user) = (shard.extension(Pending::default), user.to_owned());
    if pending.0.borrow().len() >= PENDING_MAX || !pending.0.borrow_mut().insert(user.clone()) {
        return;
    }
    let condition = Condition::StillImported(user.clone(), imported.stored_key.clone());
    let (shard, effects) = (Rc::clone(shard), &shard.effects);
    effects.spawn(async move {
        let derive =
            move || ScramHash::VALUES.map(|hash| (hash, ScramCredential::of_password(hash, &password)));
        if let Ok(credentials) = shard.effects.compute(derive).await {
            let changes =
                credentials.map(|(hash, it)| AccessChange::Credential(user.clone(), hash, Some(it)));
            if let Err(error) = access_changes::commit(&shard, condition, changes.into()).await {
                tracing::debug!(user, %error, "an imported password hash stays until the next login");
            }
        }
        pending.0.borrow_mut().remove(&user);
    });
}
