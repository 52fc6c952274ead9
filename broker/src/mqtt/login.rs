//! Decides who an MQTT client is, and what it may publish.

use std::sync::Arc;

use ::mqtt::server::Login;
use ::mqtt::{Error, Reason};
use ::topology::RoutingTable;
use queue_types::{Message, Target};
use runtime::Effects;
use security::Principal;

use super::handle::Handle;
use super::{VHOST, refused};
use crate::queues::access::{self, Credentials, LoginError, Role};
use crate::queues::limits;
use crate::transport::IN_PROCESS;

const NEEDS_LOGIN: &str = "this broker needs a user name and password, or a client certificate";
const FOREIGN_PAGE: &str =
    "a web page needs a user other than guest, unless millrace.mqtt.allowed.origins lists its origin";

/// How a client has logged in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mechanism {
    Anonymous,
    Password,
    Certificate,
}

impl Mechanism {
    /// The SASL mechanism that does the same.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::Password => "PLAIN",
            Self::Certificate => "EXTERNAL",
        }
    }
}

impl<E: Effects> Handle<E> {
    /// Set the connection's user.
    pub(super) async fn log_in(&self, login: &mut Login) -> Result<(), Error> {
        let shard = &self.shard;
        shard.replicas.up_to_date().await;
        let (mechanism, credentials) = self
            .credentials(login.user.take().unwrap_or_default(), login.password.take().unwrap_or_default());
        if login.client_id.starts_with(relay::Kind::BRIDGE_SESSION_PREFIX)
            && !matches!(credentials, Credentials::Broker)
        {
            return Err(Reason::CLIENT_ID_INVALID.because("this client id is reserved for a bridge"));
        }
        let refusal = match credentials {
            Credentials::Unacceptable(cause) => Reason::NOT_AUTHORIZED.because(cause),
            _ => Reason::BAD_CREDENTIALS.because("the login was refused; the broker's log has the reason"),
        };
        let user = access::log_in(
            shard,
            Arc::clone(&self.shared.listener),
            self.peer,
            mechanism.name(),
            credentials,
        )
        .await;
        let user = user.map_err(|error| match error {
            LoginError::Refused => refusal,
            LoginError::NotReady => {
                Reason::SERVER_UNAVAILABLE.because("this broker has not caught up with its cluster")
            }
        })?;
        self.mechanism.set(mechanism);
        let user = self.user.get_or_init(|| user.with_client_id(Arc::clone(&login.client_id)));
        Ok(user.check_role(shard, Role::Member(VHOST))?)
    }

    /// Count the connection toward the limits of its user and its virtual host.
    pub(super) async fn admit(&self) -> Result<(), Error> {
        let (table, user) = (self.shared.view.newest(), self.user()?.name());
        let admission =
            limits::admit_connection(&self.shard, table, &self.shared.listener, VHOST, user).await;
        self.admission.set(admission.map_err(|text| Reason::QUOTA_EXCEEDED.because(text))?);
        Ok(())
    }

    fn credentials(&self, user: String, password: Vec<u8>) -> (Mechanism, Credentials) {
        if *self.shared.listener == *IN_PROCESS {
            return (Mechanism::Anonymous, Credentials::Broker);
        }
        let (security, allows_anonymous) =
            (&self.shard.current.guard.security, self.shard.config().mqtt_allows_anonymous());
        let is_guest = password == b"guest" && security.guest() == Some(&user);
        // An open broker without users ignores names, as Mosquitto does without a password file.
        let is_checked = if allows_anonymous && security.is_open() {
            let users = Arc::clone(&self.shard.image().access().users);
            // Users with tags come from the management API. An import of definitions must not lock out the MQTT clients of an open broker.
            let checks_unknown = users
                .names()
                .any(|name| users.account(name).and_then(|it| it.value(security::Account::TAGS)).is_none())
                && self.certified == Principal::ANONYMOUS
                && !self.shard.config().mqtt_allows_unknown_users();
            is_guest || users.contains(&user) || (checks_unknown && !user.is_empty())
        } else {
            !user.is_empty() || !password.is_empty()
        };
        let lacks_password = password.is_empty() || !is_checked;
        let uses_certificate = self.certified != Principal::ANONYMOUS
            && (lacks_password || self.shard.config().mqtt_prefers_certificate());
        // A browser presents its certificate on behalf of any page.
        if self.is_foreign_page.get() && (is_guest || lacks_password || uses_certificate) {
            (Mechanism::Anonymous, Credentials::Unacceptable(FOREIGN_PAGE))
        } else if uses_certificate {
            (Mechanism::Certificate, Credentials::Certificate(self.certified.clone()))
        } else if is_checked {
            let credentials =
                String::from_utf8(password).map(|password| Credentials::Password { user, password });
            (
                Mechanism::Password,
                credentials.unwrap_or(Credentials::Unacceptable("the password is not UTF-8")),
            )
        } else if allows_anonymous {
            (Mechanism::Anonymous, Credentials::Anonymous)
        } else {
            (Mechanism::Anonymous, Credentials::Unacceptable(NEEDS_LOGIN))
        }
    }

    /// Check the ACLs of an MQTT topic, and of the Kafka topics that the message reaches. Stores route some messages, and know no users.
    pub(super) fn authorize_publish(&self, topic: &str, message: &Message) -> Result<(), Error> {
        let user = self.user()?;
        if user.is_unrestricted() {
            return Ok(());
        }
        user.check_mqtt_publish(&self.shard, topic)?;
        let mut targets = self.shared.targets.take();
        targets.clear();
        self.route(&self.shared.view.newest(), message, &mut targets)?;
        self.shared.targets.set(targets);
        Ok(())
    }

    /// Find the targets of a message of this client.
    pub(super) fn route(
        &self,
        table: &RoutingTable,
        message: &Message,
        targets: &mut Vec<Target>,
    ) -> Result<(), Error> {
        self.user()?.route((&self.shard, table), targets, |rights, targets| {
            table.route_mqtt_with(rights, message, targets).map_err(refused)
        })
    }
}
