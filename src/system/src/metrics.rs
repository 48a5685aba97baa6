//! Declares metrics, and turns their current values into the text format of Prometheus (0.0.4).

use std::fmt::Display;

use prometheus::{TextEncoder, proto};

/// The kind of a metric whose value only grows.
pub const COUNTER: &str = "counter";

/// The kind of a metric whose value goes up and down.
pub const GAUGE: &str = "gauge";

/// The kind of a metric that counts observations in buckets.
pub const HISTOGRAM: &str = "histogram";

/// The declaration of one metric. The manual's reference is generated from these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// The name as it is scraped. The series of a histogram add `_bucket`, `_sum` and `_count`.
    pub name: &'static str,
    /// [`COUNTER`], [`GAUGE`] or [`HISTOGRAM`].
    pub kind: &'static str,
    /// The names of the labels, without the `le` of a histogram.
    pub labels: &'static [&'static str],
    /// The meaning of the value, in whole sentences.
    pub help: &'static str,
}

/// Declares a constant for each metric, and the table `METRICS` that lists them all.
///
/// An entry has the form `CONSTANT: KIND "name" ["label"] "Help.";`.
#[macro_export]
macro_rules! declare_metrics {
    ($($constant:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal;)*) => {
        $(
            pub const $constant: $crate::metrics::Metric =
                $crate::metrics::Metric { name: $name, kind: $crate::metrics::$kind, labels: &[$($label),*], help: $help };
        )*

        /// Every metric that this crate serves, in the order of a scrape.
        pub const METRICS: &[$crate::metrics::Metric] = &[$($constant),*];
    };
}

/// The values of one scrape. It accepts only the metrics of its table, so the table is always
/// complete.
///
/// A sample that does not match its declaration is a bug: a debug build panics, and a release
/// leaves the sample out.
#[derive(Debug)]
pub struct Scrape {
    families: Vec<proto::MetricFamily>,
}

impl Scrape {
    /// Begins a scrape of the metrics in `table`.
    pub fn new(table: &[Metric]) -> Self {
        Self { families: table.iter().map(empty_family).collect() }
    }

    /// Adds a sample of a counter or gauge. `labels` are the values of its labels, in the declared
    /// order.
    pub fn add(&mut self, metric: &Metric, labels: &[&dyn Display], value: f64) {
        let mut sample = proto::Metric::default();
        if metric.kind == COUNTER {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            sample.set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            sample.set_gauge(gauge);
        }
        self.push(metric, metric.kind != HISTOGRAM, labels, sample);
    }

    /// Adds a histogram. `counts` are not cumulative: there is one for each upper bound in
    /// `bounds`, and a last one for larger values.
    pub fn add_histogram(
        &mut self,
        metric: &Metric,
        labels: &[&dyn Display],
        bounds: &[f64],
        counts: &[u64],
        sum: f64,
    ) {
        let mut buckets = Vec::with_capacity(bounds.len());
        let mut cumulative = 0;
        for (bound, count) in bounds.iter().zip(counts) {
            cumulative += *count;
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(cumulative);
            buckets.push(bucket);
        }

        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(counts.iter().sum());
        histogram.set_sample_sum(sum);

        let mut sample = proto::Metric::default();
        sample.set_histogram(histogram);
        self.push(metric, metric.kind == HISTOGRAM, labels, sample);
    }

    fn push(
        &mut self,
        metric: &Metric,
        has_right_kind: bool,
        labels: &[&dyn Display],
        mut sample: proto::Metric,
    ) {
        let is_valid = has_right_kind && labels.len() == metric.labels.len();
        let family =
            self.families.iter_mut().find(|family| is_valid && family.name() == metric.name);
        debug_assert!(
            family.is_some(),
            "a sample of {} does not match its declaration",
            metric.name
        );

        let Some(family) = family else { return };
        let pairs = metric.labels.iter().zip(labels).map(|(name, value)| {
            let mut pair = proto::LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value(value.to_string());
            pair
        });
        sample.set_label(pairs.collect());
        family.mut_metric().push(sample);
    }

    /// Returns the text that Prometheus reads. A metric without samples is left out.
    pub fn into_text(mut self) -> String {
        self.families.retain(|family| !family.get_metric().is_empty());
        // The encoder refuses only a metric without a name or without samples.
        TextEncoder::new().encode_to_string(&self.families).unwrap_or_default()
    }
}

fn empty_family(metric: &Metric) -> proto::MetricFamily {
    let mut family = proto::MetricFamily::default();
    family.set_name(metric.name.to_owned());
    family.set_help(metric.help.to_owned());
    family.set_field_type(match metric.kind {
        COUNTER => proto::MetricType::COUNTER,
        HISTOGRAM => proto::MetricType::HISTOGRAM,
        _ => proto::MetricType::GAUGE,
    });
    family
}

#[cfg(test)]
mod tests {
    use super::Scrape;

    declare_metrics! {
        READS: COUNTER "reads_total" ["path"] "Number of reads.";
        OPEN: GAUGE "open" [] "Number of open files.";
        WAIT: HISTOGRAM "wait_seconds" [] "Time spent waiting.";
    }

    #[test]
    fn scrape_escapes_labels_sums_buckets_and_omits_metrics_without_samples() {
        let mut scrape = Scrape::new(METRICS);
        scrape.add_histogram(&WAIT, &[], &[0.5, 1.0], &[1, 2, 4], 30.5);
        scrape.add(&READS, &[&"a\"b\n"], 3.0);
        let expected = [
            "# HELP reads_total Number of reads.",
            "# TYPE reads_total counter",
            r#"reads_total{path="a\"b\n"} 3"#,
            "# HELP wait_seconds Time spent waiting.",
            "# TYPE wait_seconds histogram",
            r#"wait_seconds_bucket{le="0.5"} 1"#,
            r#"wait_seconds_bucket{le="1"} 3"#,
            r#"wait_seconds_bucket{le="+Inf"} 7"#,
            "wait_seconds_sum 30.5",
            "wait_seconds_count 7",
        ];
        assert_eq!(scrape.into_text(), expected.join("\n") + "\n");
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "does not match its declaration")]
    fn metric_that_is_missing_from_the_table_is_refused() {
        Scrape::new(&[READS]).add(&OPEN, &[], 1.0);
    }
}
