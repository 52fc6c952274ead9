//! Gauges and sums out of OpenTelemetry's `MetricsData` (metrics.proto, v1). Each level is read by itself, so that little is in memory.

use bytes::Bytes;
use prost::Message;

use super::clients::CLIENT_BYTES_MAX;
use crate::metrics::Sample;

/// `MetricsData`, `Gauge` and `Sum` have their parts in field 1, `ResourceMetrics` and `ScopeMetrics` in field 2.
#[derive(Message)]
struct First {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    parts: Vec<Bytes>,
}

#[derive(Message)]
struct Second {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    parts: Vec<Bytes>,
}

#[derive(Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, tag = "5")]
    gauge: Option<First>,
    #[prost(message, tag = "7")]
    sum: Option<First>,
}

#[derive(Message)]
struct NumberDataPoint {
    #[prost(double, optional, tag = "4")]
    as_double: Option<f64>,
    #[prost(sfixed64, tag = "6")]
    as_int: i64,
    #[prost(message, repeated, tag = "7")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: AnyValue,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}

/// The first samples of the metrics that are wanted, labelled with their `client`; `None` if the bytes are something else.
pub fn samples(
    pushed: &[u8],
    client: &[(&str, String)],
    is_wanted: impl Fn(&str) -> bool,
) -> Option<Vec<Sample>> {
    let mut metrics = First::decode(pushed).ok()?.parts;
    for _level in ["resources", "scopes"] {
        metrics = metrics.into_iter().try_fold(Vec::new(), |mut all, part| {
            all.extend(Second::decode(part).ok()?.parts);
            Some(all)
        })?;
    }
    let (mut samples, mut bytes) = (Vec::new(), 0);
    for metric in metrics {
        let Metric { name, gauge, sum } = Metric::decode(metric).ok()?;
        for point in gauge.or(sum).filter(|_| is_wanted(&name)).unwrap_or_default().parts {
            let point = NumberDataPoint::decode(point).ok()?;
            let own = client
                .iter()
                .cloned()
                .chain([("metric", name.clone())])
                .map(|(key, value)| (key.to_owned(), value));
            let labels = point.attributes.into_iter().filter_map(label).chain(own).collect();
            let sample = Sample { labels, value: point.as_double.unwrap_or(point.as_int as f64) };
            bytes += sample.bytes();
            if bytes > CLIENT_BYTES_MAX {
                return Some(samples);
            }
            samples.extend(sample.value.is_finite().then_some(sample));
        }
    }
    Some(samples)
}

/// An attribute as Prometheus allows it.
fn label(KeyValue { key, value }: KeyValue) -> Option<(String, String)> {
    let name = key.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    name.starts_with(char::is_alphabetic)
        .then(|| (name, value.number.map_or(value.text, |number| number.to_string())))
}
