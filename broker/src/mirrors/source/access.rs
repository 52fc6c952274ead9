//! The source's ACLs, quotas and users.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use model::ErrorCode;
use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::describe_acls::{AclDescription, DescribeAclsRequest, DescribeAclsResource};
use net::protocol::describe_client_quotas::DescribeClientQuotasRequest;
use net::protocol::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use runtime::Effects;
use security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use super::{Address, Refusal, Source};
use crate::metadata::client_quotas::QuotaEntity;
use crate::metadata::decide::access::checked;
use crate::metadata::decide::mirrors::fence;

/// In a filter, for every field.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 500;
/// Of all ACLs or quotas, each with its name. A response has a name only once.
const RULES_BYTES_MAX: usize = 32 << 20;
const RULE_BYTES: usize = 100;
const ENTITY_BYTES_MAX: usize = 2_000;

#[derive(Default)]
pub(crate) struct SourceAcls {
    pub(crate) acls: BTreeSet<Acl>,
    /// One of the allow rules that cannot be expressed here.
    pub(crate) skipped: Option<String>,
}

fn convert(resources: &[DescribeAclsResource]) -> anyhow::Result<SourceAcls> {
    let bytes: usize = resources.iter().map(|it| it.acls.len() * (RULE_BYTES + it.resource_name.len())).sum();
    ensure!(bytes <= RULES_BYTES_MAX, "the source's ACLs take more than 32 MiB");
    let mut found = SourceAcls::default();
    for (resource, rule) in
        resources.iter().flat_map(|resource| resource.acls.iter().map(move |rule| (resource, rule)))
    {
        if let Some(acl) = expressed(resource, rule) {
            found.acls.insert(acl);
            continue;
        }
        let what = format!(
            "rule for {} from {} on {} cannot be expressed here",
            rule.principal, rule.host, resource.resource_name
        );
        ensure!(rule.permission_type == Permission::Allow as i8, "no ACL is copied, because the deny {what}");
        found.skipped = Some(format!("the allow {what}"));
    }
    Ok(found)
}

fn expressed(resource: &DescribeAclsResource, rule: &AclDescription) -> Option<Acl> {
    let acl = Acl {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        pattern_type: PatternType::from_code(resource.pattern_type)?,
        name: resource.resource_name.clone(),
        principal: rule.principal.clone(),
        host: rule.host.clone(),
        operation: Operation::from_code(rule.operation)?,
        permission: Permission::from_code(rule.permission_type)?,
    };
    let valid = if acl.is_pattern() { Some(acl) } else { checked(acl).ok() };
    valid.filter(|it| it.principal.starts_with("User:"))
}

impl<E: Effects> Source<E> {
    pub(crate) async fn acls(&self) -> anyhow::Result<SourceAcls> {
        self.acls_with(None, None, [ANY, ANY]).await
    }

    async fn acls_with(
        &self,
        broker: Option<&Address>,
        like: Option<&Acl>,
        [operation, permission_type]: [i8; 2],
    ) -> anyhow::Result<SourceAcls> {
        let request = |_| DescribeAclsRequest {
            resource_type_filter: like.map_or(ANY, |it| it.resource_type as i8),
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: like.map(|it| it.principal.as_str()),
            host_filter: like.map(|it| it.host.as_str()),
            operation,
            permission_type,
        };
        let response = self.call(broker, 1..=3, request).await?;
        Refusal::check(response.error_code)
            .context("reading ACLs needs an authorizer, and Describe on the cluster")?;
        self.effects.compute(move || convert(&response.resources)).await?
    }

    /// Those of `topics` that a broker does not know to be fenced.
    pub(crate) async fn unfenced<'a>(
        &self,
        broker: Option<&Address>,
        topics: &[&'a str],
    ) -> anyhow::Result<Vec<&'a str>> {
        let like = fence("");
        let found =
            self.acls_with(broker, Some(&like), [like.operation as i8, like.permission as i8]).await?;
        Ok(topics.iter().copied().filter(|topic| !found.acls.contains(&fence(topic))).collect())
    }

    pub(crate) async fn add_fences(&self, topics: &[&str]) -> anyhow::Result<()> {
        let like = fence("");
        for some in topics.chunks(ACLS_PER_REQUEST) {
            let creations = Vec::from_iter(some.iter().map(|resource_name| AclCreation {
                resource_type: like.resource_type as i8,
                resource_name,
                resource_pattern_type: like.pattern_type as i8,
                principal: &like.principal,
                host: &like.host,
                operation: like.operation as i8,
                permission_type: like.permission as i8,
            }));
            let response =
                self.call(None, 1..=3, |_| CreateAclsRequest { creations: creations[..].into() }).await?;
            response
                .results
                .iter()
                .try_for_each(|it| Refusal::check(it.error_code))
                .context("creating ACLs needs Alter on the cluster")?;
        }
        Ok(())
    }

    pub(crate) async fn remove_fences(&self, topics: &[&str]) -> anyhow::Result<()> {
        let like = fence("");
        for some in topics.chunks(ACLS_PER_REQUEST) {
            let filters = Vec::from_iter(some.iter().map(|topic| DeleteAclsFilter {
                resource_type_filter: like.resource_type as i8,
                resource_name_filter: Some(topic),
                pattern_type_filter: like.pattern_type as i8,
                principal_filter: Some(&like.principal),
                host_filter: Some(&like.host),
                operation: like.operation as i8,
                permission_type: like.permission as i8,
            }));
            let response =
                self.call(None, 1..=3, |_| DeleteAclsRequest { filters: filters[..].into() }).await?;
            let removed = response.filter_results.iter().try_for_each(|it| Refusal::check(it.error_code));
            // A link that may not remove a fence has probably not been allowed to add it.
            let is_denied =
                removed.as_ref().is_err_and(|it| it.0 == ErrorCode::ClusterAuthorizationFailed.code());
            if !is_denied || self.unfenced(None, some).await? != some {
                removed?;
            }
        }
        Ok(())
    }

    pub(crate) async fn quotas(&self) -> anyhow::Result<BTreeMap<(QuotaEntity, String), f64>> {
        let response = self.call(None, 0..=1, |_| DescribeClientQuotasRequest::default()).await?;
        Refusal::check(response.error_code).context("reading quotas needs DescribeConfigs on the cluster")?;
        let (mut quotas, mut bytes) = (BTreeMap::new(), 0);
        for entry in response.entries.into_iter().flatten() {
            let entity: QuotaEntity =
                entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name)).collect();
            let size: usize = entity
                .iter()
                .map(|(kind, name)| RULE_BYTES + kind.len() + name.as_ref().map_or(0, String::len))
                .sum();
            bytes += (RULE_BYTES + size) * entry.values.len();
            ensure!(
                size <= ENTITY_BYTES_MAX && bytes <= RULES_BYTES_MAX,
                "the source's quotas are too large"
            );
            quotas.extend(entry.values.into_iter().map(|it| ((entity.clone(), it.key), it.value)));
        }
        Ok(quotas)
    }

    pub(crate) async fn scram_users(&self) -> anyhow::Result<Vec<String>> {
        // An empty list means all users, as null does. With null, Kafka never responds if it has to refuse.
        let response = self
            .call(None, 0..=0, |_| DescribeUserScramCredentialsRequest { users: Some([][..].into()) })
            .await?;
        Refusal::check(response.error_code).context("listing users needs Describe on the cluster")?;
        Ok(response.results.into_iter().map(|it| it.user).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deny_rule_that_cannot_be_expressed_stops_the_copy() {
        let copied = |principal: &str, host: &str, operation, permission: Permission| {
            let rule = AclDescription {
                principal: principal.into(),
                host: host.into(),
                operation,
                permission_type: permission as i8,
            };
            let resource = DescribeAclsResource {
                resource_type: 2,
                resource_name: "t".into(),
                pattern_type: 3,
                acls: vec![rule],
            };
            convert(&[resource]).ok().map(|it| (it.acls.len(), it.skipped.is_some()))
        };
        assert_eq!(copied("User:a", "*", 3, Permission::Deny), Some((1, false)));
        assert_eq!(copied("Group:a", "*", 3, Permission::Allow), Some((0, true)));
        assert_eq!(copied("Group:a", "*", 3, Permission::Deny), None);
        assert_eq!(copied("User:a", "name", 3, Permission::Deny), None);
        assert_eq!(copied("User:a", "*", 99, Permission::Deny), None);
    }
}
