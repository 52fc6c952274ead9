//! The flags for the listeners of queues, and for a restore. Programs build [`ServeArgs`] with struct literals, so they are not among its fields.

use clap::{Arg, ArgMatches, Command};

use super::ServeArgs;

/// Names and help texts. A flag `a-b` stands for the setting `millrace.a.b`.
const FLAGS: [(&str, &str); 6] = [
    (
        "amqp-listen",
        "Address for AMQP 0-9-1; off or empty disables it [default: 127.0.0.1:5672, unless listeners or security are configured]",
    ),
    ("amqp-tls-listen", "Address for AMQP 0-9-1 over TLS"),
    (
        "management-listen",
        "Address for the console and the management HTTP API; off or empty disables it [default: 127.0.0.1:15672, unless listeners or security are configured]",
    ),
    ("management-tls-listen", "Address for the console and the management API over TLS"),
    (
        "mqtt-listen",
        "Address for MQTT over TCP and WebSocket; off or empty disables it [default: 127.0.0.1:1883, unless listeners or security are configured]",
    ),
    ("mqtt-tls-listen", "Address for MQTT over TLS"),
];

/// The same, with the name of each value.
const RESTORE_FLAGS: [(&str, &str, &str); 2] = [
    (
        "restore-from",
        "URL",
        "Restore a new cluster from the backup in this bucket, such as s3://acme/prod. Ignored once that is complete",
    ),
    (
        "restore-point",
        "TIME|NUMBER",
        "Restore the last complete point up to this time, or the point with this number [default: the newest complete one]",
    ),
];

/// Add the flags to `command`, and to each of its subcommands that takes the flags of `serve`.
pub(super) fn add_to(command: Command) -> Command {
    let Some(order) =
        command.get_arguments().find(|it| it.get_id() == "admin_listen").map(Arg::get_display_order)
    else {
        return command;
    };
    let flag =
        |(name, help)| Arg::new(name).long(name).value_name("HOST:PORT").help(help).display_order(order);
    let restore =
        |(name, value, help)| Arg::new(name).long(name).value_name(value).help(help).display_order(order);
    command.args(FLAGS.map(flag)).args(RESTORE_FLAGS.map(restore)).mut_subcommands(add_to)
}

impl ServeArgs {
    /// Take over `--amqp-listen` and the other flags that only [`command`](super::command) defines.
    pub fn read_queue_flags(&mut self, matches: &ArgMatches) {
        let matches = matches.subcommand().map_or(matches, |(_, own)| own);
        for name in FLAGS.map(|it| it.0).into_iter().chain(RESTORE_FLAGS.map(|it| it.0)) {
            if let Ok(Some(value)) = matches.try_get_one::<String>(name) {
                self.set.push(format!("millrace.{}={value}", name.replace('-', ".")));
            }
        }
    }
}
