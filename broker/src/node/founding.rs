//! Who begins a cluster, of brokers that were all given the same `--join` list. There must never be two, and a broker whose disk was lost
//! looks like a new one: so the first of the list begins one, and only if every other broker of the list says that it is new, too.
//!
//! | of the others of the list | this one |
//! |---|---|
//! | one is in a cluster | joins it, as soon as somebody decides there |
//! | one does not answer, and this one is the first | waits: that one may be in a cluster |
//! | all are new, and this one is the first | begins a cluster |
//! | there are none | waits: those that have joined this address may have a cluster |
//! | none is in a cluster, and this one is not the first | waits for the first |

/// Where a broker is: a host and a port.
pub(super) type Address = (String, u16);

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
pub(super) fn decide(list: &[Address], seen: &[Seen]) -> Next {
    let about = |tell: fn(&Seen, &Address) -> Option<String>| {
        let told = list.iter().zip(seen).filter_map(|((host, port), seen)| {
            tell(seen, &list[0]).map(|detail| format!("{host}:{port}{detail}"))
        });
        told.collect::<Vec<_>>().join(", ")
    };
    let members = about(|seen, _| (*seen == Seen::Member).then(String::new));
    if !members.is_empty() {
        return Next::Wait { reason: "its cluster has nobody who decides at present", brokers: members };
    }
    let astray = about(|seen, ours| match seen {
        Seen::New { first } if first != ours => Some(format!(" ({}:{} first)", first.0, first.1)),
        _ => None,
    });
    if !astray.is_empty() {
        let reason = "others have another --join list, and all need the same, written the same way";
        return Next::Wait { reason, brokers: astray };
    }
    if seen.first() != Some(&Seen::Here) {
        let reason = "the first broker of the list has to begin the cluster, or one that is in it to answer";
        let first = list.iter().take(1).map(|(host, port)| format!("{host}:{port}"));
        return Next::Wait { reason, brokers: first.collect() };
    }
    if seen.iter().all(|seen| *seen == Seen::Here) {
        let reason = "--join names no other broker: name all, or leave it out to begin a new cluster";
        return Next::Wait { reason, brokers: about(|_, _| Some(String::new())) };
    }
    let silent = about(|seen, _| match seen {
        Seen::Silent(why) => Some(format!(" ({why})")),
        _ => None,
    });
    if silent.is_empty() {
        return Next::Begin;
    }
    let reason =
        "it begins the cluster when all others of the list are there, since they may have one already";
    Next::Wait { reason, brokers: silent }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_list_begins_if_all_others_are_new() {
        let address = |host: &str| (host.to_owned(), 9092);
        let list = ["a", "b", "c"].map(address);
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
            ([silent(), Seen::Here, new()], Some("a:9092")),
            ([silent(), Seen::Here, Seen::Member], Some("c:9092")),
            ([new(), new(), new()], Some("a:9092")),
        ] {
            let told = match decide(&list, &seen) {
                Next::Begin => None,
                Next::Wait { brokers, .. } => Some(brokers),
            };
            assert_eq!(told.as_deref(), awaited, "{seen:?}");
        }
        assert_ne!(decide(&list[..1], &[Seen::Here]), Next::Begin);
    }
}
