//! Selects ACLs to list or delete.

use super::{Acl, Operation, PatternType, Permission, ResourceType};

/// How a filter's name is compared with an ACL's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NameMatch {
    /// They are equal, whatever the pattern type.
    #[default]
    Any,
    /// The ACL applies to the resource with that name.
    Applies,
    /// They are equal, and the ACL has this pattern type.
    Exactly(PatternType),
}

/// The ACLs that agree with every field that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of an ACL")]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub name: Option<String>,
    pub name_match: NameMatch,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether it selects this ACL.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let has_name = match (self.name_match, &self.name) {
            (NameMatch::Exactly(pattern_type), _) if pattern_type != acl.pattern_type => false,
            (_, None) => true,
            (NameMatch::Applies, Some(name)) => acl.covers_name(name),
            (_, Some(name)) => acl.name == *name,
        };
        has_name
            && self.resource_type.is_none_or(|it| it == acl.resource_type)
            && self.principal.as_ref().is_none_or(|it| *it == acl.principal)
            && self.host.as_ref().is_none_or(|it| *it == acl.host)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
    }
}
