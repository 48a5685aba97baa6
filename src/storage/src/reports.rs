//! Decodes the reports in a sequence of observations. Most targets send the same report on a
//! pipeline as the previous target, and comparing bytes is cheaper than decoding them again.

use serde::Deserialize as _;

use super::codec::{self, CodecError, FORMAT};
use swell_records::fleet::observation::{Observation, Report};

/// The bytes that [`codec::encode`] writes before the target of an [`Observation`]. `BEFORE_REPORT`
/// has the bytes between the target and the report.
const BEFORE_TARGET: &[u8] = b"\x84\xa6target";
const BEFORE_REPORT: &[u8] = b"\xa6report";

/// A decoder that remembers the last report.
#[derive(Default)]
pub(super) struct ReportDecoder {
    last: Option<Report>,
    /// The encoding of `last`. It is computed only once two targets in a row have that report, so
    /// nothing is encoded if all reports differ.
    encoded: Option<Vec<u8>>,
}

impl ReportDecoder {
    /// Decodes the target and the report of an encoded [`Observation`]. A value with an unexpected
    /// layout is decoded in full.
    pub fn decode(&mut self, value: &[u8]) -> Result<(u32, &Report), CodecError> {
        let (target, report) = match (self.repeating_target(value), self.last.take()) {
            (Some(target), Some(last)) => (target, last),
            (_, last) => {
                self.encoded = None;
                let Observation { target, report, .. } = codec::decode(value)?;
                if last.as_ref() == Some(&report) {
                    self.encoded = rmp_serde::to_vec_named(&report).ok();
                }
                (target, report)
            }
        };
        Ok((target, self.last.insert(report)))
    }

    /// The target of an observation, if its report equals the last report. MessagePack is
    /// prefix-free, so the bytes after the report do not matter.
    fn repeating_target(&self, value: &[u8]) -> Option<u32> {
        let encoded = self.encoded.as_ref()?;
        let mut rest = value.strip_prefix(&[FORMAT])?.strip_prefix(BEFORE_TARGET)?;
        let target = u32::deserialize(&mut rmp_serde::Deserializer::new(&mut rest)).ok()?;
        rest.strip_prefix(BEFORE_REPORT)?.starts_with(encoded).then_some(target)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{StateStore, state::Applied};
    use swell_records::{
        fleet::observation::{AssignedBy, Progress, ReadReports, ReportOrigin, TargetFailure},
        tables::{MemoryTables, Tables as _},
    };
    use swell_values::{ids::AgentId, units::Timestamp};

    /// An observation whose report depends on the bits of `variant`. They change the first field, a
    /// field in the middle, an optional field and the last field.
    fn observation(target: u32, variant: u8) -> Observation {
        let has = |bit: u8| variant >> bit & 1 == 1;
        let (reason, hint, output) = Default::default();
        let failure = TargetFailure {
            service: None,
            missing_data: None,
            reason,
            hint,
            exit: None,
            probe: None,
            output,
            output_blob: None,
        };

        let report = Report {
            pipeline: if has(0) { "shop" } else { "shop-2" }.parse().unwrap(),
            environment: "production".parse().unwrap(),
            release: None,
            assigned_by: has(1).then_some(AssignedBy::Restart(1)),
            progress: Progress::Healthy,
            serving: has(2),
            instances: Vec::new(),
            failure: has(3).then_some(failure),
            switch: None,
        };

        let origin = ReportOrigin {
            agent: AgentId(format!("agent-{target}")),
            incarnation: 1,
            sequence: target.into(),
        };
        Observation { target, report, origin, at: Timestamp(target.into()) }
    }

    fn reports(tables: &impl ReadReports) -> Vec<(u32, Report)> {
        let mut all = Vec::new();
        tables.for_each_report(|target, report| all.push((target, report.clone()))).unwrap();
        all
    }

    #[test]
    fn report_of_the_target_before_is_recognized() {
        let mut decoder = ReportDecoder::default();
        for target in [1, 2] {
            decoder.decode(&codec::encode(&observation(target, 0)).unwrap()).unwrap();
        }
        for target in [0, 127, 128, 256, 70_000, u32::MAX] {
            assert_eq!(
                decoder.repeating_target(&codec::encode(&observation(target, 0)).unwrap()),
                Some(target)
            );
        }
        assert!(decoder.decode(&codec::encode(&observation(2, 0)).unwrap()[..30]).is_err());
    }

    #[test]
    fn view_reads_the_reports_that_tables_in_memory_do() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateStore::open(dir.path()).unwrap();
        let mut memory = MemoryTables::new();
        let db = state.current();
        let mut tx = db.transaction();
        for observation in (0..300).map(|target| observation(target, (target / 7) as u8)) {
            tx.put(&observation).unwrap();
            memory.put(&observation).unwrap();
        }
        tx.commit(&Applied::default()).unwrap();
        assert_eq!(reports(&memory).len(), 300);
        assert_eq!(reports(&state.view()), reports(&memory));
    }

    proptest! {
        #[test]
        fn each_report_is_decoded_as_it_was_written(runs in vec((0..16_u8, vec(any::<u32>(), 1..5)), 0..40)) {
            let mut decoder = ReportDecoder::default();
            for written in runs.iter().flat_map(|(variant, targets)| targets.iter().map(|target| observation(*target, *variant))) {
                let read = decoder.decode(&codec::encode(&written).unwrap()).unwrap();
                prop_assert_eq!(read, (written.target, &written.report));
            }
        }
    }
}
