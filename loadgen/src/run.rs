//! Sets a run up from the command line, drives it and reports.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::acked::{AckedChecker, AckedWriter};
use crate::batch::{BatchShape, BatchTemplate};
use crate::cli::{ConsumeArgs, EndToEndArgs, FetchArgs, LoadArgs, ProduceArgs, RunArgs};
use crate::clock::{Nanos, nanos};
use crate::connect::{
    Extent, Gathering, Reading, Target, connect_consumers, connect_gathering, connect_uniform, identity,
};
use crate::consumer::Audit;
use crate::control::{Control, resolve};
use crate::engine::{Engine, Plan};
use crate::fetch_request::FetchLimits;
use crate::gatherer::GatherLimits;
use crate::meter::Meter;
use crate::produce_request::ProduceShape;
use crate::producer::{Ledger, Producer};
use crate::report::Report;
use crate::uniform_load::UniformSpec;
use crate::verify::{Verifier, Violations};

/// `loadgen produce`.
pub(crate) fn produce(args: &ProduceArgs) -> Result<Report> {
    let mut control = Control::connect(resolve(&args.run.bootstrap)?)?;
    let target = target(&mut control, &args.run)?;
    let run = fastrand::u64(..);
    let producers = connect_producers(&mut control, &target, &args.run, &args.load, run)?;
    let plan = plan(&args.run, Some(&args.load), DURATION_S);
    let mut engine = Engine::new(plan, producers, Vec::new(), ledger(Some(&args.load))?, Vec::new())?;
    let (opened, closed) = engine.run()?;
    let meter = engine.ledger.meter;
    let offered_rate = args.load.rate;
    Ok(Report {
        mode: "produce",
        run,
        offered_rate,
        read_rate_max: None,
        records_max: args.run.records,
        meter,
        opened,
        closed,
        violations: None,
        acked_checked: None,
    })
}

/// `loadgen consume`.
pub(crate) fn consume(args: &ConsumeArgs) -> Result<Report> {
    let mut control = Control::connect(resolve(&args.run.bootstrap)?)?;
    // One that waits for what will be written may come first; what is to be read must be there.
    let topic = &args.run.topic;
    ensure!(args.from_end || control.leaders(topic)?.is_some(), "there is no topic {topic} to read");
    let target = target(&mut control, &args.run)?;
    let extent = match (args.from_end, args.repeat) {
        (true, _) => Extent::Arriving,
        (false, repeat) => Extent::Stored { repeat },
    };
    let consumers = connect_consumers(
        &target,
        &Reading {
            connections: args.connections,
            in_flight_max: args.in_flight,
            limits: fetch_limits(&args.fetch)?,
            extent,
            rate: args.rate,
            audit: 0,
        },
    )?;
    let acked = args.check_acked.as_deref().map(AckedChecker::open).transpose()?;
    let acked_checked = acked.as_ref().map(AckedChecker::records);
    let gaps_allowed = args.allow_gaps || acked.is_some();
    let verifier = (!args.fetch.no_verify).then(|| Verifier::new(gaps_allowed));
    let audit = Audit { verifier, acked, ..Audit::default() };
    let endless = args.repeat || args.from_end;
    let plan = plan(&args.run, None, if endless { DURATION_S } else { CONSUME_DURATION_S });
    let mut engine = Engine::new(plan, Vec::new(), consumers, ledger(None)?, vec![audit])?;
    let (opened, closed) = engine.run()?;
    let Engine { audits, ledger, .. } = engine;
    let violations = judge(audits, args.expect_records);
    let meter = ledger.meter;
    Ok(Report {
        mode: "consume",
        run: 0,
        offered_rate: None,
        read_rate_max: args.rate,
        records_max: args.run.records,
        meter,
        opened,
        closed,
        violations,
        acked_checked,
    })
}

/// `loadgen e2e`.
pub(crate) fn end_to_end(args: &EndToEndArgs) -> Result<Report> {
    let mut control = Control::connect(resolve(&args.run.bootstrap)?)?;
    let target = target(&mut control, &args.run)?;
    ensure!(args.load.acks != 0, "end-to-end runs count acknowledged records: use --acks 1 or all");
    let run = fastrand::u64(..);
    let consumers = connect_consumers(
        &target,
        &Reading {
            connections: args.consumer_connections,
            in_flight_max: 1,
            limits: fetch_limits(&args.fetch)?,
            extent: Extent::Arriving,
            rate: None,
            audit: 0,
        },
    )?;
    let producers = connect_producers(&mut control, &target, &args.run, &args.load, run)?;
    let verifier = (!args.fetch.no_verify).then(|| Verifier::new(false));
    let audit = Audit { verifier, end_to_end: Some(run), ..Audit::default() };
    let plan = plan(&args.run, Some(&args.load), DURATION_S);
    let mut ledger = ledger(Some(&args.load))?;
    ledger.meter.readers = 1;
    let mut engine = Engine::new(plan, producers, consumers, ledger, vec![audit])?;
    let (opened, closed) = engine.run()?;
    let Engine { audits, ledger, .. } = engine;
    let meter = ledger.meter;
    let violations = judge(audits, Some(meter.acked_records_in_all));
    Ok(Report {
        mode: "e2e",
        run,
        offered_rate: args.load.rate,
        read_rate_max: None,
        records_max: args.run.records,
        meter,
        opened,
        closed,
        violations,
        acked_checked: None,
    })
}

/// The verdict of all that judged; each must have found `expected` records.
pub(crate) fn judge(audits: Vec<Audit>, expected: Option<u64>) -> Option<Violations> {
    let mut found: Option<Violations> = None;
    for audit in audits {
        let Some(mut verifier) = audit.verifier else { continue };
        if let Some(acked) = audit.acked {
            acked.finish(&mut verifier);
        }
        found.get_or_insert_default().add(verifier.finish(expected));
    }
    found
}

fn ledger(load: Option<&LoadArgs>) -> Result<Ledger> {
    let acked = load.and_then(|load| load.acked_file.as_deref());
    Ok(Ledger { meter: Meter::new()?, budget: u64::MAX, acked: acked.map(AckedWriter::open).transpose()? })
}

fn plan(run: &RunArgs, load: Option<&LoadArgs>, duration_s: f64) -> Plan {
    // With a record count the duration is only a safety net.
    let duration_s =
        run.duration.unwrap_or(if run.records.is_some() { CONSUME_DURATION_S } else { duration_s });
    Plan {
        warmup: seconds_arg(run.warmup),
        duration: seconds_arg(duration_s),
        rate: load.and_then(|load| load.rate),
        records: run.records,
        spin: load.map_or(0, |load| load.spin_us * 1_000),
        broker_pid: run.broker_pid,
        progress: run.progress,
        until_disconnect: run.until_disconnect,
        catch_up: true,
        period: run.timeline.is_some().then(|| seconds_arg(run.period.max(0.1))),
        timeline: run.timeline.clone(),
        backlog: None,
    }
}

pub(crate) fn seconds_arg(seconds: f64) -> Nanos {
    nanos(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX / 4))
}

/// The topic of the command line, created if need be.
fn target(control: &mut Control, run: &RunArgs) -> Result<Target> {
    let leaders = control.ensure_topic(&run.topic, run.partitions)?;
    Ok(Target { topic: run.topic.clone(), leaders, stream_base: 0 })
}

fn connect_producers(
    control: &mut Control,
    target: &Target,
    run: &RunArgs,
    load: &LoadArgs,
    run_id: u64,
) -> Result<Vec<Producer>> {
    ensure!(load.connections > 0, "at least one connection is required");
    let in_flight_max = load.in_flight.unwrap_or(if load.rate.is_some() { 100 } else { 5 }).max(1);
    let in_flight_max = if load.idempotent { in_flight_max.min(5) } else { in_flight_max };
    if let Some(linger_ms) = load.linger_ms {
        let gathering = gathering(run, load, linger_ms, run_id);
        return connect_gathering(control, target, load.connections, &gathering, 0);
    }
    connect_uniform(
        control,
        target,
        load.connections,
        load.shared_partitions,
        |control, number, partitions| {
            let identity = identity(control, load.idempotent)?;
            let shape = produce_shape(run, load, partitions.len());
            Ok(UniformSpec { number, run: run_id, partitions, shape, in_flight_max, identity })
        },
    )
}

/// Kafka's own limits, but that saturating producers hold less, or their latency would be that of their buffers.
fn gathering(run: &RunArgs, load: &LoadArgs, linger_ms: u64, run_id: u64) -> Gathering {
    let shape = produce_shape(run, load, 1);
    let records_for = |bytes| BatchTemplate::records_for(bytes, shape.batch.value_len, shape.batch.keys);
    let buffer_bytes = if load.rate.is_some() { 32 << 20 } else { 1 << 20 };
    Gathering {
        run: run_id,
        template: Rc::new(BatchTemplate::new(&shape.batch, &mut fastrand::Rng::with_seed(run_id))),
        limits: GatherLimits {
            linger: linger_ms * 1_000_000,
            batch_records: shape.batch.records,
            request_records_max: records_for(1 << 20),
            records_max: records_for(buffer_bytes),
        },
        ignore_keys: load.ignore_keys,
        in_flight_max: load.in_flight.unwrap_or(5).max(1),
        idempotent: load.idempotent,
        from_hand_over: false,
        shape,
    }
}

fn produce_shape(run: &RunArgs, load: &LoadArgs, partitions: usize) -> ProduceShape {
    let value_len = load.record_size.max(crate::record::TRAILER_LEN);
    let records = match (load.batch_records, load.batch_bytes) {
        (Some(records), _) => records.max(1),
        (None, Some(bytes)) => BatchTemplate::records_for(bytes, value_len, load.keys),
        (None, None) if load.linger_ms.is_some() => {
            BatchTemplate::records_for(KAFKA_BATCH_BYTES, value_len, load.keys)
        }
        (None, None) if load.rate.is_some() => 1,
        (None, None) => BatchTemplate::records_for(BATCH_BYTES, value_len, load.keys),
    };
    ProduceShape {
        topic: run.topic.clone(),
        acks: load.acks,
        batches: load.partitions_per_request.clamp(1, partitions),
        batch: BatchShape { records, value_len, keys: load.keys },
        compression: load.compression,
    }
}

fn fetch_limits(fetch: &FetchArgs) -> Result<FetchLimits> {
    Ok(FetchLimits {
        wait_ms_max: fetch.fetch_wait_ms,
        bytes_min: 1,
        bytes_max: i32::try_from(fetch.fetch_bytes).context("--fetch-bytes is too large")?,
        partition_bytes_max: i32::try_from(fetch.partition_bytes)
            .context("--partition-bytes is too large")?,
    })
}

const DURATION_S: f64 = 10.0;
const CONSUME_DURATION_S: f64 = 600.0;
const BATCH_BYTES: usize = 64 * 1024;
/// What Kafka's producer fills unless told otherwise.
const KAFKA_BATCH_BYTES: usize = 16 * 1024;
