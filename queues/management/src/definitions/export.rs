//! The topology of the cluster, or of one virtual host, in a stable order.

use serde_json::{Value as Json, json};
use topology::{Binding, Destination, PolicyKind, Queue, Vhost};

use super::{OPERATOR_POLICY, is_reserved};
use crate::call::Call;
use crate::json::{ArrayWriter, merge};
use crate::reply::{self, Reply};
use crate::resources::global_parameters::GlobalParameters;
use crate::resources::{bindings, cluster, exchanges, parameters, policies, queues, users, vhosts};
use crate::{Need, Result};

fn without(field: &str, mut json: Json) -> Json {
    json.as_object_mut().and_then(|fields| fields.remove(field));
    json
}

/// Exclusive and server-named queues cannot be declared again.
fn exports_queue(queue: &Queue) -> bool {
    !queue.spec.exclusive && !is_reserved(&queue.name)
}

fn exports_binding(vhost: &Vhost, binding: &Binding) -> bool {
    !binding.source.is_empty()
        && match &binding.destination {
            Destination::Queue(name) => vhost.queue(name).is_some_and(|queue| exports_queue(queue)),
            Destination::Exchange(_) => true,
        }
}

pub(crate) fn export(call: &Call<'_>) -> Result<Reply> {
    call.session.require(Need::Administrator)?;
    let (all, is_single) = (call.vhosts()?, call.parameter("VHOST").is_some());
    let head = match is_single {
        true => json!({
            "rabbitmq_definition_format": "single_virtual_host", "original_vhost_name": all[0].name,
            "metadata": vhosts::definition(all[0])["metadata"],
        }),
        false => json!({
            "rabbitmq_definition_format": "cluster", "vhosts": all.iter().copied().map(vhosts::definition).collect::<Json>(),
            "permissions": [], "topic_permissions": [],
        }),
    };
    let head = merge(merge(head, cluster::product()), json!({"rabbit_version": cluster::RABBITMQ_VERSION}));
    let scoped = |json| if is_single { without("vhost", json) } else { json };

    let mut out = ArrayWriter::in_object(&head, "parameters");
    out.extend(policies::visible(call, PolicyKind::Operator)?.into_iter().map(|(vhost, policy)| {
        let value = without("vhost", without("name", policies::definition(vhost, policy)));
        scoped(
            json!({"component": OPERATOR_POLICY, "vhost": vhost.name, "name": policy.name, "value": value}),
        )
    }))?;
    let rows = parameters::visible(call)?.into_iter();
    out.extend(rows.map(|(vhost, parameter)| scoped(parameters::definition(vhost, parameter))))?;
    out.next_array("policies");
    let rows = policies::visible(call, PolicyKind::User)?.into_iter();
    out.extend(rows.map(|(vhost, policy)| scoped(policies::definition(vhost, policy))))?;
    out.next_array("queues");
    let rows = queues::visible(call, &all)?.into_iter().filter(|queue| exports_queue(queue));
    out.extend(rows.map(|queue| scoped(queues::definition(queue))))?;
    out.next_array("exchanges");
    let rows =
        exchanges::visible(call, &all)?.into_iter().filter(|(_, exchange)| !is_reserved(&exchange.name));
    out.extend(rows.map(|(vhost, exchange)| scoped(exchanges::definition(vhost, exchange))))?;
    out.next_array("bindings");
    let rows =
        bindings::selected(call)?.into_iter().filter(|(vhost, binding)| exports_binding(vhost, binding));
    out.extend(rows.map(|(vhost, binding)| scoped(bindings::definition(vhost, &binding))))?;
    if !is_single {
        out.next_array("global_parameters");
        out.extend(GlobalParameters::read(call)?.definitions())?;
        out.next_array("users");
        if !call.flag("skip_users")? {
            out.extend(users::definitions(&call.session.local_access_rules()?))?;
        }
    }
    Ok(reply::encoded(out.finish()))
}
