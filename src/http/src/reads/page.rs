//! Pagination. The cursor is the key of the last item, so adding or removing items between requests
//! does not shift the pages.

use std::collections::BTreeMap;

use crate::problem::Problem;
pub use swell_api::page::Page;
use swell_records::tables::{Key, KeyPart, ReadTables, Record, Scan, TablesError, key};
use swell_values::ids::PipelineName;

/// The default page size.
pub const LIMIT_DEFAULT: usize = 50;
/// The largest page size.
pub const LIMIT_MAX: usize = 500;
/// Maximum number of records that one request examines, so that a filter with few matches costs no
/// more than the largest page. Such a page may be short and still have a cursor.
pub const DECODED_MAX: usize = LIMIT_MAX;

/// The validated page size.
pub fn limit(asked: Option<usize>) -> Result<usize, Problem> {
    let limit = asked.unwrap_or(LIMIT_DEFAULT);
    if (1..=LIMIT_MAX).contains(&limit) {
        return Ok(limit);
    }
    Err(Problem::invalid(
        format!("`limit` is {limit}"),
        format!("use 1 to {LIMIT_MAX}, and `cursor` for further pages"),
    ))
}

/// Returns the states that the filter `wanted` selects. The filter is the name of a state in `all`,
/// or `open`, or `ended`. `kind` is the plural noun for error messages.
pub fn states<S: Copy>(
    wanted: &str,
    kind: &str,
    all: &[S],
    name: fn(S) -> &'static str,
    is_end: fn(S) -> bool,
) -> Result<Vec<S>, Problem> {
    let is_wanted = |state: &S| match wanted {
        "open" => !is_end(*state),
        "ended" => is_end(*state),
        wanted => name(*state) == wanted,
    };
    let states: Vec<S> = all.iter().copied().filter(is_wanted).collect();
    if states.is_empty() {
        let names: Vec<&str> = all.iter().map(|state| name(*state)).collect();
        let hint = format!("write open, ended, {}", names.join(", "));
        return Err(Problem::invalid(format!("`{wanted}` is not a state of {kind}"), hint));
    }
    Ok(states)
}

/// Parses a cursor.
pub fn cursor<T: std::str::FromStr>(text: &Option<String>) -> Result<Option<T>, Problem> {
    let parsed = text.as_deref().map(str::parse).transpose();
    parsed.map_err(|_| {
        Problem::unprocessable(
            "`cursor` is not a cursor of this list",
            "send `next` of the previous page unchanged",
        )
    })
}

/// Returns at most `limit` records of `scan` that `keep` accepts. If more may follow, also returns
/// the last decoded record.
pub fn collect<T: ReadTables, R: Record>(
    tables: &T,
    mut scan: Scan,
    limit: usize,
    mut keep: impl FnMut(&R) -> bool,
) -> Result<(Vec<R>, Option<R>), Problem> {
    let mut kept = Vec::new();
    let mut decoded = 0;
    // This is enough for an unfiltered page, and to tell whether more records follow.
    let mut chunk = limit + 1;
    loop {
        let records: Vec<R> = tables.scan(&scan, chunk)?;
        let is_last_chunk = records.len() < chunk;
        let count = records.len();
        for (place, record) in records.into_iter().enumerate() {
            decoded += 1;
            let more_follow = !is_last_chunk || place + 1 < count;
            scan.after = Some(record.key());
            let wanted = keep(&record);
            let full = kept.len() + usize::from(wanted) >= limit || decoded >= DECODED_MAX;
            let last = (full && more_follow).then(|| record.clone());
            if wanted {
                kept.push(record);
            }
            if full {
                return Ok((kept, last));
            }
        }

        if is_last_chunk {
            return Ok((kept, None));
        }
        chunk = DECODED_MAX - decoded + 1;
    }
}

/// Scans an index and returns at most `limit` records that `find` looks up for its entries. If more
/// may follow, also returns the last decoded index entry.
pub fn collect_indexed<T: ReadTables, I: Record, R>(
    tables: &T,
    scan: Scan,
    limit: usize,
    mut find: impl FnMut(&I) -> Result<Option<R>, TablesError>,
) -> Result<(Vec<R>, Option<I>), Problem> {
    let mut found = Vec::new();
    let mut failed = None;
    let (_, last) = collect(tables, scan, limit, |index: &I| match find(index) {
        Ok(record) => {
            let is_found = record.is_some();
            found.extend(record);
            is_found
        }
        Err(error) => {
            failed = Some(error);
            false
        }
    })?;

    match failed {
        Some(error) => Err(error.into()),
        None => Ok((found, last)),
    }
}

/// Like [`collect`], for a list whose cursor is a name. The cursor is always a record on the page,
/// because that of a hidden record would reveal its name. A request may therefore read the whole
/// range, so use this only for tables that grow with neither the fleet nor the history.
pub fn collect_visible<T: ReadTables, R: Record>(
    tables: &T,
    mut scan: Scan,
    limit: usize,
    mut is_visible: impl FnMut(&R) -> Result<bool, TablesError>,
) -> Result<(Vec<R>, Option<R>), Problem> {
    let mut kept: Vec<R> = Vec::new();
    let mut chunk = limit + 1;
    loop {
        let records: Vec<R> = tables.scan(&scan, chunk)?;
        scan.after = records.get(chunk - 1).map(Record::key);
        for record in records {
            if !is_visible(&record)? {
                continue;
            }
            if kept.len() == limit {
                let last = kept.last().cloned();
                return Ok((kept, last));
            }
            kept.push(record);
        }

        if scan.after.is_none() {
            return Ok((kept, None));
        }
        chunk = DECODED_MAX;
    }
}

/// Like [`collect_indexed`], for several ranges of an index, such as those of a team's pipelines.
/// They are merged by `position`, which is unique and ascends within each range.
pub fn collect_merged<T: ReadTables, I: Record, R, P: Ord>(
    tables: &T,
    scans: Vec<Scan>,
    limit: usize,
    position: impl Fn(&I) -> P,
    mut find: impl FnMut(&I) -> Result<Option<R>, TablesError>,
) -> Result<(Vec<R>, Option<I>), Problem> {
    if let [only] = scans.as_slice() {
        return collect_indexed(tables, only.clone(), limit, find);
    }

    let first_of = |scan: Scan| {
        let first: Option<I> = tables.scan(&scan, 1)?.pop();
        Ok::<_, TablesError>(first.map(|entry| (position(&entry), (entry, scan))))
    };
    let mut heads: BTreeMap<P, (I, Scan)> = BTreeMap::new();
    for scan in scans {
        heads.extend(first_of(scan)?);
    }

    let mut found = Vec::new();
    let mut decoded = 0;
    while let Some((_, (entry, scan))) = heads.pop_first() {
        heads.extend(first_of(scan.after(entry.key()))?);
        found.extend(find(&entry)?);
        decoded += 1;
        if (found.len() >= limit || decoded >= DECODED_MAX) && !heads.is_empty() {
            return Ok((found, Some(entry)));
        }
    }
    Ok((found, None))
}

/// For each pipeline, the range of an index by pipeline that follows the key `after` within it.
pub fn scans_of(pipelines: &[PipelineName], after: Option<KeyPart>) -> Vec<Scan> {
    let scan_of = |pipeline: &PipelineName| {
        let prefix = key(pipeline.as_str());
        scan(prefix.clone(), after.clone().map(|part| prefix.then(part)))
    };
    pipelines.iter().map(scan_of).collect()
}

/// Like [`scans_of`], for the numbers below `before`, highest first.
pub fn newest_of(pipelines: &[PipelineName], before: Option<u64>) -> Vec<Scan> {
    scans_of(pipelines, before.map(KeyPart::Number)).into_iter().map(Scan::backwards).collect()
}

/// A scan of the keys with a prefix, after the key `after`.
pub fn scan(prefix: Key, after: Option<Key>) -> Scan {
    Scan { prefix, after, backwards: false }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use swell_records::{
        build::OpenBuild,
        tables::{MemoryTables, Tables},
    };
    use swell_values::ids::BuildId;

    fn tables(count: u64) -> MemoryTables {
        let mut tables = MemoryTables::new();
        for number in 0..count {
            tables
                .put(&OpenBuild { build: BuildId(number), pipeline: "shop".parse().unwrap() })
                .unwrap();
        }
        tables
    }

    #[test]
    fn consecutive_pages_have_no_gap_or_repeat() {
        for count in [0, 1, 7, 8, 1201] {
            let tables = tables(count);
            let mut seen = Vec::new();
            let mut after = None;
            loop {
                let (page, last) =
                    collect::<_, OpenBuild>(&tables, scan(Key::all(), after), 8, |b| {
                        b.build.0 % 2 == 1
                    })
                    .unwrap();
                assert!(page.len() <= 8);
                seen.extend(page.into_iter().map(|open| open.build.0));
                match last {
                    Some(last) => after = Some(last.key()),
                    None => break,
                }
            }
            assert_eq!(seen, (0..count).filter(|n| n % 2 == 1).collect::<Vec<_>>());
        }
    }

    #[test]
    fn cursor_is_never_a_hidden_record() {
        let tables = tables(2000);
        let is_visible = |open: &OpenBuild| Ok([3, 900, 1400].contains(&open.build.0));

        let (page, last) = collect_visible(&tables, Scan::all(), 2, is_visible).unwrap();
        assert_eq!((page.len(), last.unwrap().build.0), (2, 900));
        let (page, last) = collect_visible(&tables, Scan::all(), 3, is_visible).unwrap();
        assert_eq!((page.len(), last), (3, None));
    }

    /// Tables that count their reads.
    struct Counting(MemoryTables, Cell<usize>);

    impl ReadTables for Counting {
        fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
            self.0.get(key)
        }

        fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
            let records = self.0.read_first(scan, limit)?;
            self.1.update(|count| count + records.len());
            Ok(records)
        }
    }

    #[test]
    fn page_without_a_filter_reads_one_record_more_than_it_has() {
        let tables = Counting(tables(1000), Cell::new(0));
        let (page, last) =
            collect::<_, OpenBuild>(&tables, scan(Key::all(), None), 50, |_| true).unwrap();
        assert_eq!((page.len(), last.map(|last| last.build.0), tables.1.get()), (50, Some(49), 51));
    }

    #[test]
    fn filter_that_nothing_matches_reads_as_much_as_the_largest_page() {
        let tables = Counting(tables(2000), Cell::new(0));
        let (page, last) =
            collect::<_, OpenBuild>(&tables, scan(Key::all(), None), 50, |_| false).unwrap();
        assert_eq!(
            (page.len(), last.map(|last| last.build.0), tables.1.get()),
            (0, Some(499), 501)
        );
    }

    #[test]
    fn limit_outside_bounds_is_refused() {
        assert_eq!(limit(None).unwrap(), LIMIT_DEFAULT);
        assert!(limit(Some(0)).is_err() && limit(Some(501)).is_err() && limit(Some(500)).is_ok());
    }
}
