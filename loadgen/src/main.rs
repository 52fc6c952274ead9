//! loadgen: load generator and judge for any Kafka, AMQP 0-9-1 or MQTT broker.
//!
//! One thread per process (but for `share`), so it fits on one core beside the broker under test. `engine` drives the connections,
//! `producer` and `consumer` speak for one each. What a producer sends is its load: `uniform_load` repeats one request,
//! `gathering_load` makes batches of single records as Kafka's producer does. Everything that decides (`pacer`, `gatherer`,
//! `partitioner`, `verify`, `acked`, `meter`) is handed the time and tested with a made-up one. Control requests use the
//! `kafka-protocol` crate, the hot path patches templates. It shares only TLS, SASL and the reading of client properties
//! with the broker that it judges.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_types, reason = "it stands alone, and runs in real time only")]

mod acked;
mod amqp;
mod backlog;
mod bare_store;
mod batch;
mod batch_reader;
mod channel;
mod cli;
mod client_config;
mod clock;
mod codec;
mod conn;
mod connect;
mod consumer;
mod control;
mod direct_file;
mod engine;
mod fetch_request;
mod fidelity;
mod gatherer;
mod gathering_load;
mod group_commit;
mod handshakes;
mod messaging;
mod meter;
mod mqtt;
mod nats;
mod null_broker;
mod omb;
mod pacer;
mod partition_log;
mod partitioner;
mod payload;
mod periods;
mod probe;
mod procstat;
mod produce_request;
mod producer;
mod record;
mod report;
#[cfg(test)]
mod round_trip_test;
mod run;
mod share;
mod threaded_null_broker;
mod undelivered;
mod uniform_load;
mod verify;
mod wire;

use std::process::ExitCode;

use anyhow::Result;

use crate::bare_store::StoreSpec;
use crate::cli::{Command, CreateTopicArgs, NullBrokerArgs, OmbArgs, RunArgs};
use crate::control::{Control, resolve};
use crate::null_broker::{NullBroker, NullBrokerSpec};
use crate::report::{Report, write_percentiles};
use crate::threaded_null_broker::ThreadedNullBroker;

fn main() -> ExitCode {
    // The default slack of 50 us would delay every paced send; a refusal only costs accuracy.
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
    match client_config::parse_command().and_then(execute) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("loadgen: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Exit code 0: all well; 1: failed records or violations; 2: the run could not be made.
fn execute(command: Command) -> Result<ExitCode> {
    match command {
        Command::Produce(args) => present(&run::produce(&args)?, &args.run),
        Command::Consume(args) => present(&run::consume(&args)?, &args.run),
        Command::E2e(args) => present(&run::end_to_end(&args)?, &args.run),
        Command::Omb(args) => open_messaging(&args),
        Command::CreateTopic(args) => create_topic(&args),
        Command::DeleteTopic(args) => {
            Control::connect(resolve(&args.bootstrap)?)?.delete_topic(&args.topic)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Probe(args) => {
            println!("{:.3}", probe::probe(&args)?);
            Ok(ExitCode::SUCCESS)
        }
        Command::Handshakes(args) => {
            println!("{:.1}", handshakes::run(&args)?);
            Ok(ExitCode::SUCCESS)
        }
        Command::NullBroker(args) => null_broker(&args),
        Command::Amqp(options) => amqp::messages::run(&options).map(print_line),
        Command::AmqpQueues(options) => amqp::queues::run(&options).map(print_line),
        Command::Mqtt(options) => mqtt::messages::run(&options).map(print_line),
        Command::MqttConnections(options) => mqtt::idle::run(&options).map(|()| ExitCode::SUCCESS),
        Command::AmqpFleet(options) => amqp::fleet::run(&options).map(print_line),
        Command::MqttFleet(options) => mqtt::fleet::run(&options).map(print_line),
        Command::MqttRelay(options) => mqtt::relay::run(&options),
        Command::NatsFleet(options) => nats::run(&options).map(print_line),
        Command::Share(options) => share::run(&options).map(print_line),
    }
}

fn print_line(report: impl std::fmt::Display) -> ExitCode {
    println!("{report}");
    ExitCode::SUCCESS
}

fn open_messaging(args: &OmbArgs) -> Result<ExitCode> {
    let mut clean = true;
    omb::run(args, |report| {
        print_report(report, args.json);
        clean &= report.is_clean();
        Ok(())
    })?;
    Ok(if clean { ExitCode::SUCCESS } else { failure() })
}

fn present(report: &Report, args: &RunArgs) -> Result<ExitCode> {
    print_report(report, args.json);
    if let Some(path) = &args.hdr {
        write_percentiles(report.main_latency(), path)?;
    }
    let tolerated = args.until_disconnect && report.only_unanswered();
    if report.is_clean() || tolerated {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(failure())
}

fn print_report(report: &Report, json: bool) {
    if json {
        println!("{}", report.json());
    } else {
        print!("{}", report.table());
    }
}

fn failure() -> ExitCode {
    eprintln!("loadgen: some records failed to send or failed verification; see the report");
    ExitCode::FAILURE
}

fn create_topic(args: &CreateTopicArgs) -> Result<ExitCode> {
    let mut control = Control::connect(resolve(&args.bootstrap)?)?;
    control.create_topic(&args.topic, args.partitions, args.replication, &args.configs)?;
    control.wait_for_leaders(&args.topic)?;
    Ok(ExitCode::SUCCESS)
}

fn null_broker(args: &NullBrokerArgs) -> Result<ExitCode> {
    let NullBrokerArgs { partitions, check_crc, fetch_bytes, .. } = *args;
    let store = args.sync_in.clone().map(|directory| StoreSpec {
        directory,
        keeps_logs: args.keep_logs,
        hops: args.hop,
        followers: args.replicate_to.clone(),
    });
    let spec = NullBrokerSpec { partitions, check_crc, fetch_bytes, delivers: args.deliver, store };
    if let Some(threads) = args.threads {
        let brokers = ThreadedNullBroker::start(resolve(&args.listen)?, &spec, threads)?;
        eprintln!("null broker on {}", brokers.address);
        return Err(brokers.first_error());
    }
    let mut broker = NullBroker::bind(resolve(&args.listen)?, spec)?;
    eprintln!("null broker on {}", broker.address());
    broker.serve()?;
    Ok(ExitCode::SUCCESS)
}
