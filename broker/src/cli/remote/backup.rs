//! `millrace backup`: takes, lists and verifies recovery points.

use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use bucket::{Credentials, Location};
use clap::{Args, Subcommand};
use model::ErrorCode;
use serde_json::{Value, json};
use tiering::backup::{Choice, Summary, list_points};

use super::table::{SIZE, Table, with_unit};
use super::{Remote, note};
use crate::backup::api::{Listing, Progress, Question, Request, Verified, time_of};
use crate::backup::verification::Verification;
use crate::cli::ServeArgs;
use crate::config::remote::{RESTORE_FROM, RESTORE_POINT, URL, parse_choice};

const POLL: Duration = Duration::from_millis(50);

/// The time between two lines of progress.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// `now` gives up after so many failed attempts.
const FAILURES_MAX: u32 = 6;

const COLUMNS: &[&str] = &["point", "time", "state", "partitions", "missing", SIZE];

/// `millrace backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Take a recovery point, and wait until it is in the bucket.
    Now {
        /// Upload all logs again, instead of building on earlier points.
        #[arg(long)]
        full: bool,
    },
    /// List the recovery points.
    List(BucketArgs),
    /// Read a whole recovery point, and check every checksum.
    Verify {
        #[command(flatten)]
        bucket: BucketArgs,
        /// The last complete point up to this time, or the point with this number.
        #[arg(long, value_name = "TIME|NUMBER", value_parser = parse_choice, default_value = "latest")]
        point: Choice,
    },
}

#[derive(Debug, Args)]
struct BucketArgs {
    /// Read this bucket directly, without a broker. Its options come from --config, --set and MILLRACE_* variables.
    url: Option<String>,
    /// A broker's settings file.
    #[arg(long, value_name = "FILE", requires = "url")]
    config: Option<PathBuf>,
    /// One setting, such as millrace.remote.option.region=eu-west-1; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", requires = "url")]
    set: Vec<String>,
}

impl BucketArgs {
    /// `None` if a broker is to be asked.
    fn open(&self) -> anyhow::Result<Option<bucket::Client>> {
        let Some(url) = &self.url else { return Ok(None) };
        if !["s3:", "gs:", "az:"].iter().any(|it| url.starts_with(it)) {
            let location = Location::new(url, Default::default(), Credentials::Static)?;
            return Ok(Some(bucket::Client::start(location.into(), 2, || {})?));
        }
        let mut args =
            ServeArgs { config: self.config.clone(), set: self.set.clone(), ..ServeArgs::default() };
        args.read_variables().map_err(anyhow::Error::msg)?;
        let mut settings = args.settings();
        for (key, value) in [(URL, &**url), (RESTORE_FROM, ""), (RESTORE_POINT, "")] {
            settings.add(key, value, "the command line");
        }
        Ok(Some(settings.build()?.remote().context("the URL is empty")?.start(1)?.clone()))
    }
}

impl BackupArgs {
    /// Run the command.
    ///
    /// # Errors
    /// The broker or the bucket cannot be reached, or a point is partial or damaged.
    pub fn run(&self) -> anyhow::Result<()> {
        match &self.verb {
            Verb::Now { full } => self.now(*full),
            Verb::List(bucket) => self.list(bucket),
            Verb::Verify { bucket, point } => self.verify(bucket, *point),
        }
    }

    fn now(&self, afresh: bool) -> anyhow::Result<()> {
        let mut client = self.remote.connect()?;
        let first: Progress = explain(client::backup::request(&mut client, &Request::Begin { afresh }))?;
        let (mut shown_at, mut next) = (Instant::now(), Request::Poll);
        loop {
            std::thread::sleep(POLL);
            let progress = self.remote.poll(&mut client, |client| client::backup::request(client, &next));
            let Progress { newest, is_busy, failures, cause, .. } =
                explain(progress).context("the outcome is unknown, so see `millrace backup list`")?;
            let cause = cause.unwrap_or_else(|| "uploading".to_owned());
            if let Some(point) = newest.filter(|it| it.number > first.number) {
                self.remote
                    .print(&Table { is_single: self.remote.json, ..Table::list(COLUMNS, [row(&point)]) })?;
                ensure!(point.missing == 0, "the point is partial: {cause}");
                return Ok(());
            }
            ensure!(
                failures < FAILURES_MAX,
                "cannot take a recovery point: {cause}; the cluster keeps trying"
            );
            if shown_at.elapsed() >= LINE_INTERVAL {
                shown_at = Instant::now();
                note(cause);
            }
            next = if is_busy { Request::Poll } else { Request::Begin { afresh: false } };
        }
    }

    fn list(&self, bucket: &BucketArgs) -> anyhow::Result<()> {
        let listing = match bucket.open()? {
            Some(bucket) => Listing { points: bucket.block_on(list_points(&bucket))?, ..Listing::default() },
            None => explain(client::backup::ask(&mut self.remote.connect()?, &Question::List))?,
        };
        self.remote.print(&Table::list(COLUMNS, listing.points.iter().map(row)))?;
        if listing.left_out > 0 {
            note(format_args!(
                "{} older points are left out; give the bucket's URL to see all",
                listing.left_out
            ));
        }
        match listing.source {
            Some((url, true)) => note(format_args!("the restore still needs {url}")),
            Some((url, false)) => {
                note(format_args!("this cluster was restored from {url}, which it no longer needs"))
            }
            None if listing.points.is_empty() => note("there is no recovery point under this prefix"),
            None => {}
        }
        Ok(())
    }

    fn verify(&self, bucket: &BucketArgs, choice: Choice) -> anyhow::Result<()> {
        let verified = match bucket.open()? {
            Some(bucket) => {
                let verification = Verification::start(&bucket, choice);
                until_verified(|| Ok(verification.poll()))?
            }
            None => {
                let token =
                    u64::from(UNIX_EPOCH.elapsed()?.subsec_nanos()) << 22 | u64::from(std::process::id());
                let mut client = self.remote.connect()?;
                until_verified(|| {
                    explain(client::backup::ask(&mut client, &Question::Verify { token, choice }))
                })?
            }
        };
        let point = match (verified.point, verified.error) {
            (Some(point), None) => point,
            (_, error) => bail!(error.unwrap_or_default()),
        };
        let mut cells = row(&point);
        cells.push(json!(verified.damaged));
        let table =
            Table::list(&["point", "time", "state", "partitions", "missing", SIZE, "damaged"], [cells]);
        self.remote.print(&Table { is_single: self.remote.json, ..table })?;
        verified.causes.iter().for_each(|(partition, cause)| note(format_args!("{partition}: {cause}")));
        if bucket.url.is_none() && choice == Choice::Newest && verified.has_damaged_pack {
            explain::<Progress>(client::backup::request(
                &mut self.remote.connect()?,
                &Request::Begin { afresh: true },
            ))?;
            bail!(
                "the point cannot be restored whole; the cluster is uploading all logs again for a new one"
            );
        }
        let advice = if verified.has_damaged_pack {
            "`millrace backup now --full` uploads all logs again"
        } else {
            "put the damaged objects back, or delete their records with `millrace topic purge --partition --before` and take a new point"
        };
        ensure!(verified.damaged == 0, "the point cannot be restored whole; {advice}");
        Ok(())
    }
}

fn until_verified(mut poll: impl FnMut() -> anyhow::Result<Verified>) -> anyhow::Result<Verified> {
    let mut shown_at = Instant::now();
    loop {
        let verified = poll()?;
        if verified.has_ended {
            return Ok(verified);
        }
        if let Some(point) = verified.point.filter(|_| shown_at.elapsed() >= LINE_INTERVAL) {
            shown_at = Instant::now();
            note(format_args!("verified {} of {}", with_unit(verified.bytes), with_unit(size(&point))));
        }
        std::thread::sleep(POLL);
    }
}

/// The broker's own message says all about a refusal.
fn explain<T>(outcome: client::Result<T>) -> anyhow::Result<T> {
    match outcome {
        Err(client::Error::Refused { code, message: Some(message) })
            if code == ErrorCode::PolicyViolation.code() =>
        {
            bail!(message)
        }
        outcome => Ok(outcome?),
    }
}

const fn size(point: &Summary) -> u64 {
    point.bytes.saturating_add(point.tiered_bytes)
}

fn row(point: &Summary) -> Vec<Value> {
    let state = if point.missing == 0 { "complete" } else { "partial" };
    vec![
        json!(point.number),
        json!(time_of(point)),
        json!(state),
        json!(point.logs),
        json!(point.missing),
        json!(size(point)),
    ]
}
