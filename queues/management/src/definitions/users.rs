//! Plans the import of users, permissions and topic permissions. Whatever cannot be restricted as in RabbitMQ is left out.

use std::collections::BTreeSet;

use security::acl::{Operation, QueueResource, revocation};

use super::NOT_ENFORCED;
use super::import::Item;
use super::permissions::acl_commands;
use super::report::{Note, Report};
use crate::accounts::{Password, Plan, TopicInput, UserInput, allowing, check_name};
use crate::input::short;
use crate::permissions::patterns::Patterns;
use crate::permissions::{Permissions, conflict};
use crate::{AccessRules, Error, LoginSettings, Result, limits};

const SOURCE: &str = "rabbitmq";

pub(super) struct UserSections {
    pub(super) users: Vec<Item<UserInput>>,
    pub(super) permissions: Vec<Item<Patterns>>,
    pub(super) topic_permissions: Vec<Item<TopicInput>>,
}

#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) settings: LoginSettings,
    /// The virtual host of the path.
    pub(super) target: Option<&'a str>,
    /// The users that RabbitMQ admits only on loopback, separated by commas.
    pub(super) local_users: &'a str,
    /// Fail if the broker cannot store or restrict the users.
    pub(super) is_strict: bool,
}

struct Planner<'a, 'o> {
    rules: &'a AccessRules,
    options: &'o Options<'o>,
    permissions: Result<Permissions<'a>>,
    plan: Plan<'a>,
    report: Report,
    in_file: BTreeSet<String>,
    /// The users that get no permissions.
    left_out: BTreeSet<String>,
    policy_makers: BTreeSet<String>,
}

/// As in RabbitMQ, the last of several items with the same key applies.
fn last_of_each<'a, T, K: Ord>(items: &'a [T], key: impl Fn(&'a T) -> K) -> impl Iterator<Item = &'a T> {
    let mut seen = BTreeSet::new();
    Vec::from_iter(items.iter().rev().filter(|item| seen.insert(key(item)))).into_iter().rev()
}

fn is_administrator(user: &Item<UserInput>) -> bool {
    user.fields.tags().is_ok_and(|tags| tags.contains(&"administrator"))
}

fn vhost_of<T>(item: &Item<T>) -> Result<&str> {
    let vhost = item.vhost.as_deref().ok_or_else(|| Error::bad_request("it has no vhost"))?;
    short("the virtual host name", vhost).map(|_| vhost)
}

impl UserSections {
    pub(super) fn plan<'a>(
        &self,
        rules: &'a AccessRules,
        options: &Options<'_>,
    ) -> Result<(Plan<'a>, Report)> {
        let mut planner = Planner {
            rules,
            options,
            permissions: Permissions::new(rules),
            plan: Plan::new(rules),
            report: Report::default(),
            in_file: self.users.iter().map(|it| it.name.clone()).collect(),
            left_out: BTreeSet::new(),
            policy_makers: BTreeSet::new(),
        };
        if options.is_strict && options.target.is_none() && !self.users.is_empty() {
            let is_unsafe = !planner.plan.is_enforced() && !self.users.iter().all(is_administrator);
            if let Some(cause) = options.settings.obstacle.as_deref().or(is_unsafe.then_some(NOT_ENFORCED)) {
                return Err(conflict(cause));
            }
        }
        for item in last_of_each(&self.users, |it| &it.name) {
            planner.require("user", item, Planner::user);
        }
        for item in &self.topic_permissions {
            planner.require("topic permission", item, Planner::topic_permission);
        }
        for item in last_of_each(&self.permissions, |it| (&it.name, &it.vhost)) {
            if let Err(error) = planner.count(item, Planner::permission) {
                let vhost = options.target.or(item.vhost.as_deref());
                let commands = vhost.and_then(|vhost| acl_commands(&item.name, vhost, &item.fields));
                let note = item.note("permission", &error.reason);
                planner.report.skip(Note { commands: commands.unwrap_or_default(), ..note });
            }
        }
        Ok((planner.plan, planner.report))
    }
}

impl Planner<'_, '_> {
    fn count<T>(&mut self, item: &Item<T>, step: fn(&mut Self, &Item<T>) -> Result<()>) -> Result<()> {
        let before = self.plan.steps;
        step(self, item)?;
        self.report.count(self.plan.steps > before);
        Ok(())
    }

    /// Take a step without which the user must get no permissions.
    fn require<T>(
        &mut self,
        kind: &'static str,
        item: &Item<T>,
        step: fn(&mut Self, &Item<T>) -> Result<()>,
    ) {
        if let Err(error) = self.count(item, step) {
            self.left_out.insert(item.name.clone());
            self.report.skip(item.note(kind, &error.reason));
        }
    }

    fn admit(&self, user: &str) -> Result<()> {
        let Options { settings, target, local_users, .. } = self.options;
        Err(conflict(match &settings.obstacle {
            Some(obstacle) => obstacle.as_str(),
            None if target.is_some() => "the import is into one virtual host",
            None if self.left_out.contains(user) => {
                "its user, or a topic permission of that user, is left out"
            }
            None if local_users.split(',').any(|it| it == user) => {
                "RabbitMQ admits this user only on loopback; give its clients another user"
            }
            None => return check_name(user),
        }))
    }

    fn user(&mut self, item: &Item<UserInput>) -> Result<()> {
        let (user, settings, tags) = (&*item.name, &self.options.settings, item.fields.tags()?);
        if item.fields.has_hidden_password() && settings.obstacle.is_none() && self.options.target.is_none() {
            return self.exported_user(item);
        }
        self.admit(user)?;
        let is_unsafe = !self.plan.is_enforced() && !settings.is_open && !is_administrator(item);
        if let Some(cause) = self.plan.collision(SOURCE, user, settings).or(is_unsafe.then_some(NOT_ENFORCED))
        {
            return Err(conflict(cause));
        }
        let password = item.fields.password().unwrap_or_else(|error| {
            self.report
                .skip(item.note("password", &format!("{}; set one with `millrace user set`", error.reason)));
            None
        });
        self.plan.import_password(SOURCE, user, &password.map_or_else(|| Password::hashed(""), Ok)?);
        self.plan.set_tags(user, &tags);
        if tags.contains(&"policymaker") {
            self.policy_makers.insert(user.to_owned());
        }
        if tags.contains(&"impersonator") {
            self.report.skip(item.note("tag of user", "impersonator has no effect"));
        }
        self.limits(item);
        Ok(())
    }

    fn limits(&mut self, item: &Item<UserInput>) {
        if let Err(error) = limits::set_for_user(&mut self.plan, &item.name, item.fields.limits.clone()) {
            self.report.skip(item.note("limits of user", &error.reason));
        }
    }

    /// Nothing shows that the user in an export is the one with that name here, so it gets only the limits.
    fn exported_user(&mut self, item: &Item<UserInput>) -> Result<()> {
        if !self.rules.users.contains(&item.name) && !self.options.settings.configured.contains(&item.name) {
            return Err(conflict("the file does not have its password; create the user, and import again"));
        }
        self.limits(item);
        Ok(())
    }

    fn topic_permission(&mut self, item: &Item<TopicInput>) -> Result<()> {
        self.admit(&item.name)?;
        let (permission, problem) = item.fields.permission(&item.name, vhost_of(item)?)?;
        if let Some(problem) = problem {
            self.report.skip(item.note("topic permission", &format!("{problem}; it allows no routing key")));
        }
        let (key, value) = permission.attribute();
        self.plan.set_attribute(&item.name, &key, Some(value));
        Ok(())
    }

    /// Whether the file lists RabbitMQ's users without this one. Its permissions would go to any user who later gets the name.
    fn is_unknown(&self, user: &str) -> bool {
        self.options.is_strict
            && !self.in_file.is_empty()
            && !self.in_file.contains(user)
            && !self.rules.users.contains(user)
            && !self.options.settings.configured.contains(user)
    }

    fn permission(&mut self, item: &Item<Patterns>) -> Result<()> {
        let (user, vhost) = (&*item.name, self.options.target.map_or_else(|| vhost_of(item), Ok)?);
        if self.rules.acls.contains(&revocation(user, vhost)) {
            return Err(conflict("it was revoked; grant it with PUT /api/permissions"));
        }
        if self.rules.authorizer.is_none() && item.fields.allow_everything() {
            return Ok(());
        }
        self.admit(user)?;
        if self.is_unknown(user) {
            return Err(conflict("its user does not exist"));
        }
        let permissions = self.permissions.as_ref().map_err(Error::clone)?;
        if let Err(error) = item.fields.check() {
            // What an earlier import has granted may be more than the source grants now.
            let earlier = permissions.clear(user, vhost)?.removed;
            earlier.into_iter().for_each(|acl| self.plan.set_acl(acl, false));
            return Err(Error::bad_request(format!("{}; the user gets no permissions there", error.reason)));
        }
        let change = permissions.set(user, vhost, &item.fields)?;
        change.added.into_iter().for_each(|acl| self.plan.set_acl(acl, true));
        change.removed.into_iter().for_each(|acl| self.plan.set_acl(acl, false));
        if self.policy_makers.contains(user) {
            self.plan.set_acl(allowing(user, Operation::Alter, &QueueResource::Vhost.name(vhost, "")), true);
        }
        Ok(())
    }
}
