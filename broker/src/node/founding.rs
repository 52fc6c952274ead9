//! Who begins a cluster, of brokers that were all given the same `--join` list. There must never be two, and a broker whose disk was lost
//! looks like a new one: so the first of the list begins one, and only if every other broker of the list says that it is new, too.
//!
//! | of the others of the list | this one |
//! |---|---|
//! | one is in a cluster | joins it, as soon as somebody decides there |
//! | one does not answer, and this one is the first | waits: that one may be in a cluster |
//! | all are new, and this one is the first | begins a cluster |
//! | there are none | `--join`: waits, since those that have joined this address may have a cluster; Kafka's settings: begins one |
//! | none is in a cluster, and this one is not the first | waits for the first |
//!
//! The controllers of Kafka's quorum settings are such a list, too. A broker-only node never begins a cluster.

/// Where a broker is: a host and a port.
pub(super) type Address = (String, u16);

/// The nodes among which a cluster is bootstrapped.
#[derive(Debug, Clone)]
pub(super) struct Bootstrap {
    /// Never empty.
    pub(super) list: Vec<Address>,
    /// Identifies the first node of the list; all nodes must agree on it. A name without an address has port 0.
    pub(super) first: Address,
    /// The flag or setting that the list comes from.
    pub(super) source: &'static str,
    /// Whether this node's role allows it to begin a cluster.
    pub(super) may_found: bool,
    /// Whether a list of only this node describes a new cluster.
    pub(super) may_found_alone: bool,
}

impl Bootstrap {
    /// For the addresses of `--join`, of which there is at least one.
    pub(super) fn of_join(list: Vec<Address>) -> Self {
        Self { first: list[0].clone(), list, source: "--join", may_found: true, may_found_alone: false }
    }
}

/// What is known of a broker of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Seen {
    /// It is this one.
    Here,
    /// It is in no cluster either. The first one of its list is this.
    New { first: Address },
    /// It is in a cluster in which nobody decides at present.
    Member,
    /// It does not answer, for this reason.
    Silent(String),
}

/// What a broker does that nobody has let in.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Begin a cluster.
    Begin,
    /// Ask again.
    Wait {
        /// What for.
        reason: &'static str,
        /// The brokers that it is about.
        brokers: String,
    },
}

/// Decide what to do, by what was `seen` of each broker of the list.
pub(super) fn decide(bootstrap: &Bootstrap, seen: &[Seen]) -> Next {
    let about = |tell: &dyn Fn(&Seen) -> Option<String>| {
        let told = bootstrap.list.iter().zip(seen);
        let told = told.filter_map(|(address, seen)| tell(seen).map(|detail| shown(address) + &detail));
        told.collect::<Vec<_>>().join(", ")
    };
    let members = about(&|seen| (*seen == Seen::Member).then(String::new));
    if !members.is_empty() {
        return Next::Wait { reason: "the cluster has no active controller", brokers: members };
    }
    let silent = about(&|seen| match seen {
        Seen::Silent(why) => Some(format!(" ({why})")),
        _ => None,
    });
    if !bootstrap.may_found {
        let brokers = if silent.is_empty() { about(&|_| Some(String::new())) } else { silent };
        return Next::Wait {
            reason: "the controllers are not running or have not formed a cluster",
            brokers,
        };
    }
    let astray = about(&|seen| match seen {
        Seen::New { first } if *first != bootstrap.first => Some(format!(" ({} first)", shown(first))),
        _ => None,
    });
    if !astray.is_empty() {
        let reason = "other nodes have a different list; all need the same one, written the same way";
        return Next::Wait { reason, brokers: astray };
    }
    if seen.first() != Some(&Seen::Here) {
        let reason =
            "no cluster found; the first node of the list creates one when all listed nodes are running";
        let brokers = if silent.is_empty() { shown(&bootstrap.list[0]) } else { silent };
        return Next::Wait { reason, brokers };
    }
    if !bootstrap.may_found_alone && seen.iter().all(|seen| *seen == Seen::Here) {
        let reason = if bootstrap.source == "--join" {
            "--join names no other broker; list all brokers, or omit it to create a new cluster"
        } else {
            "the listed address leads to this node but is not its advertised address; list each controller by its advertised address"
        };
        return Next::Wait { reason, brokers: about(&|_| Some(String::new())) };
    }
    if silent.is_empty() {
        return Next::Begin;
    }
    let reason =
        "a new cluster is created only when all listed nodes answer, since one may already be in a cluster";
    Next::Wait { reason, brokers: silent }
}

fn shown((host, port): &Address) -> String {
    if *port == 0 { host.clone() } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_list_begins_if_all_others_are_new() {
        let address = |host: &str| (host.to_owned(), 9092);
        let list = Bootstrap::of_join(["a", "b", "c"].map(address).into());
        let new = || Seen::New { first: address("a") };
        let astray = || Seen::New { first: address("b") };
        let silent = || Seen::Silent("gone".to_owned());
        for (seen, awaited) in [
            ([Seen::Here, new(), new()], None),
            ([Seen::Here, new(), silent()], Some("c:9092 (gone)")),
            ([Seen::Here, silent(), silent()], Some("b:9092 (gone), c:9092 (gone)")),
            ([Seen::Here, new(), Seen::Member], Some("c:9092")),
            ([Seen::Here, astray(), new()], Some("b:9092 (b:9092 first)")),
            ([new(), Seen::Here, new()], Some("a:9092")),
            ([silent(), Seen::Here, new()], Some("a:9092 (gone)")),
            ([silent(), Seen::Here, Seen::Member], Some("c:9092")),
            ([new(), new(), new()], Some("a:9092")),
        ] {
            let told = match decide(&list, &seen) {
                Next::Begin => None,
                Next::Wait { brokers, .. } => Some(brokers),
            };
            assert_eq!(told.as_deref(), awaited, "{seen:?}");
        }
        let alone = Bootstrap::of_join(vec![address("a")]);
        assert_ne!(decide(&alone, &[Seen::Here]), Next::Begin);
        let controller = Bootstrap { may_found_alone: true, ..alone };
        assert_eq!(decide(&controller, &[Seen::Here]), Next::Begin);
        assert_ne!(decide(&Bootstrap { may_found: false, ..controller }, &[Seen::Here]), Next::Begin);
    }
}
