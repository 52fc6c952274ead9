//! What `--listen` and `--advertise` mean as settings.

use crate::config::{StaticSettings, listener_protocol};

const MAP: &str = "listener.security.protocol.map";

/// The name of a listener that has none.
const UNNAMED: &str = "PLAINTEXT";

/// Set `listeners`, unless there are no addresses. `place` is the flag or variable that has them.
pub(super) fn add_listeners(addresses: &[String], place: &str, settings: &mut StaticSettings) {
    if !addresses.is_empty() {
        let listeners: Vec<String> = addresses.iter().map(|text| named(text, UNNAMED)).collect();
        settings.add("listeners", &listeners.join(","), place);
        add_protocols(&listeners, settings, place);
    }
}

/// The same for `advertised.listeners`.
pub(super) fn add_advertised(addresses: &[String], place: &str, settings: &mut StaticSettings) {
    if !addresses.is_empty() {
        let listeners = settings.text("listeners").to_owned();
        let mut listening = listeners.split(',').filter_map(|text| text.split_once("://"));
        // With one listener it is clear which one is meant.
        let name = match (listening.next(), listening.next()) {
            (Some((name, _)), None) => name.trim(),
            _ => UNNAMED,
        };
        let advertised: Vec<String> = addresses.iter().map(|text| named(text, name)).collect();
        settings.add("advertised.listeners", &advertised.join(","), place);
        add_protocols(&advertised, settings, place);
    }
}

/// Make a listener that only the command line names a plain one.
fn add_protocols(listeners: &[String], settings: &mut StaticSettings, flag: &str) {
    let map = settings.text(MAP).to_owned();
    let is_open = |name: &&str| listener_protocol(&map, &name.to_ascii_uppercase()).is_none();
    let open: Vec<String> =
        names(listeners).filter(is_open).map(|name| format!("{name}:PLAINTEXT")).collect();
    if !open.is_empty() {
        settings.add(MAP, &format!("{map},{}", open.join(",")), flag);
    }
}

fn named(text: &str, name: &str) -> String {
    if text.contains("://") { text.to_owned() } else { format!("{name}://{text}") }
}

fn names(listeners: &[String]) -> impl Iterator<Item = &str> {
    listeners.iter().filter_map(|text| text.split_once("://")).map(|(name, _)| name.trim())
}
