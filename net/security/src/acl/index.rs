//! All ACLs of a cluster, arranged so that finding those of a resource does not depend on how many others there are.

use std::ops::Bound;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::patterns::Regexes;
use super::{Acl, PatternType, ResourceType, WILDCARD};

/// What the metadata log calls an ACL.
pub type AclId = [u8; 16];

type Rules = RedBlackTreeMapSync<AclId, Arc<Acl>>;
type ByName = RedBlackTreeMapSync<String, Rules>;

/// A set of ACLs. A clone is cheap, and shares what does not change afterwards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    by_id: Rules,
    /// By resource type and pattern type.
    by_name: [[ByName; 2]; ResourceType::VALUES.len()],
    pub(super) regexes: Regexes,
}

const fn place(resource_type: ResourceType, pattern_type: PatternType) -> (usize, usize) {
    (
        resource_type as usize - ResourceType::Topic as usize,
        pattern_type as usize - PatternType::Literal as usize,
    )
}

impl Acls {
    /// Add an ACL, in place of any with the same id.
    pub fn insert(&mut self, id: AclId, acl: Acl) {
        self.remove(id);
        let (acl, (row, column)) = (Arc::new(acl.clone()), place(acl.resource_type, acl.pattern_type));
        let names = &mut self.by_name[row][column];
        let rules = names.get(&acl.name).cloned().unwrap_or_default().insert(id, Arc::clone(&acl));
        names.insert_mut(acl.name.clone(), rules);
        self.regexes.insert(id, &acl);
        self.by_id.insert_mut(id, acl);
    }

    /// Remove an ACL, if it is there.
    pub fn remove(&mut self, id: AclId) {
        let Some(acl) = self.by_id.get(&id).cloned() else { return };
        self.by_id.remove_mut(&id);
        self.regexes.remove(id, &acl);
        let (row, column) = place(acl.resource_type, acl.pattern_type);
        let names = &mut self.by_name[row][column];
        match names.get(&acl.name).map(|rules| rules.remove(&id)).filter(|rules| !rules.is_empty()) {
            Some(rules) => names.insert_mut(acl.name.clone(), rules),
            None => drop(names.remove_mut(&acl.name)),
        }
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (AclId, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (*id, &**acl))
    }

    /// Whether an equal ACL is there.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let rules = self.names(acl.resource_type, acl.pattern_type).get(&acl.name);
        rules.is_some_and(|rules| rules.values().any(|known| **known == *acl))
    }

    /// Whether one has this id.
    #[must_use]
    pub fn contains_id(&self, id: AclId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Those for any resource of a type.
    pub(super) fn of_type(&self, resource_type: ResourceType) -> impl Iterator<Item = &Acl> {
        let names =
            PatternType::VALUES.iter().map(move |pattern_type| self.names(resource_type, *pattern_type));
        names.flat_map(ByName::values).flat_map(Rules::values).map(|acl| &**acl)
    }

    /// Those that apply to a resource.
    pub(super) fn of_resource(
        &self,
        resource_type: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &Acl> + use<'_> {
        let (literal, prefixed) = (
            self.names(resource_type, PatternType::Literal),
            self.names(resource_type, PatternType::Prefixed),
        );
        let mut found: Vec<&Rules> = literal.get(name).into_iter().chain(literal.get(WILDCARD)).collect();
        // Each step finds a prefix of the name, or shows that no longer one than their common start exists.
        let mut bound = Bound::Included(name);
        while let Some((candidate, rules)) = prefixed.range::<str, _>((Bound::Unbounded, bound)).next_back() {
            let common = candidate
                .chars()
                .zip(name.chars())
                .take_while(|(a, b)| a == b)
                .map(|(a, _)| a.len_utf8())
                .sum();
            bound = if common == candidate.len() {
                found.push(rules);
                Bound::Excluded(&name[..common])
            } else {
                Bound::Included(&name[..common])
            };
        }
        found.into_iter().flat_map(Rules::values).map(|acl| &**acl)
    }

    /// The literal ones of the type `Cluster` with exactly this name.
    pub(super) fn of_cluster_name(&self, name: &str) -> impl Iterator<Item = &Acl> + use<'_> {
        let rules = self.names(ResourceType::Cluster, PatternType::Literal).get(name);
        rules.into_iter().flat_map(Rules::values).map(|acl| &**acl)
    }

    /// The literal ones of the type `Cluster` whose names begin with `start`.
    pub(super) fn under_cluster_name(&self, start: &str) -> impl Iterator<Item = &Acl> {
        self.names(ResourceType::Cluster, PatternType::Literal)
            .range::<str, _>((Bound::Included(start), Bound::Unbounded))
            .take_while(move |(name, _)| name.starts_with(start))
            .flat_map(|(_, rules)| rules.values().map(|acl| &**acl))
    }

    const fn names(&self, resource_type: ResourceType, pattern_type: PatternType) -> &ByName {
        let (row, column) = place(resource_type, pattern_type);
        &self.by_name[row][column]
    }
}
