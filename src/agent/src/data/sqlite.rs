//! Reads the tables of a SQLite database that may be in use, as far as a fingerprint needs them.
//! The format is described at <https://www.sqlite.org/fileformat.html>.
//!
//! The service controls the files, so the agent does not hand them to SQLite's library. It takes no
//! lock, checks every offset, and reads a bounded number of bytes. A writer may change a page in
//! between. That leads to an error or to another digest, and either is the safe way to be wrong.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
};

use super::migration_tools::LISTS_OF_STEPS;
use swell_records::data::Fingerprint;
use swell_values::digest::Digest;

const MAGIC: &[u8; 16] = b"SQLite format 3\0";
/// The most bytes of pages and rows that are read from all databases of a volume.
pub(super) const READ_BYTES_MAX: usize = 32 << 20;
/// What a row costs at least, of those bytes.
const ROW_BYTES_MIN: usize = 128;
/// The rows of a larger file are not read.
const SMALL_FILE_BYTES: u64 = 4 << 20;
/// The most frames in a write-ahead log (WAL). SQLite usually empties it at a thousand.
const FRAMES_MAX: u64 = 200_000;

const HEADER_BYTES: usize = 100;
const WAL_HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: usize = 24;

// The kinds of pages in a b-tree. A table without row ids is stored as an index.
const INDEX_INTERIOR: u8 = 2;
const TABLE_INTERIOR: u8 = 5;
const INDEX_LEAF: u8 = 10;
const TABLE_LEAF: u8 = 13;

/// Whether `file` begins as a SQLite database does.
pub(super) fn is_database(file: &File) -> bool {
    let mut start = [0; MAGIC.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == *MAGIC
}

/// An open database.
pub(super) struct Database<'a> {
    file: File,
    wal: Option<Wal>,
    page_bytes: usize,
    /// The bytes of a page without the reserve at its end.
    usable_bytes: usize,
    /// The bytes that may still be read.
    allowance: &'a Cell<usize>,
}

/// A row of the table that lists all tables, indexes, views and triggers.
struct SchemaRow {
    kind: Vec<u8>,
    name: String,
    /// The first page of its b-tree. Zero if it has none.
    root: usize,
    sql: Vec<u8>,
}

impl<'a> Database<'a> {
    /// Opens the database in `file`, whose newest pages may be in `wal`. Reading it uses up
    /// the `allowance`.
    pub fn open(file: File, wal: Option<File>, allowance: &'a Cell<usize>) -> io::Result<Self> {
        let mut header = [0; HEADER_BYTES];
        file.read_exact_at(&mut header, 0)?;
        let page_bytes = match number(&header, 16, 2)? {
            1 => 1 << 16,
            bytes if bytes >= 512 && bytes.is_power_of_two() => bytes,
            _ => return Err(malformed()),
        };
        let usable_bytes = page_bytes - number(&header, 20, 1)?;
        let mut database = Self { file, wal: None, page_bytes, usable_bytes, allowance };
        if let Some(wal) = wal {
            let frames = wal.metadata()?.len() as usize / page_bytes;
            database.spend(frames.saturating_mul(ROW_BYTES_MIN))?;
            database.wal = Some(Wal::open(wal, page_bytes)?);
        }
        Ok(database)
    }

    /// Has `contents` only if all rows fit into the allowance.
    pub fn fingerprint(&self) -> io::Result<Fingerprint> {
        let mut rows = Vec::new();
        self.for_each_row(1, |_, record| SchemaRow::parse(record).map(|row| rows.push(row)))?;
        // SQLite creates its tables of statistics whenever it likes.
        rows.retain(|row| !row.name.starts_with("sqlite_stat"));
        rows.sort_by(|one, other| one.name.cmp(&other.name));
        let schema = rows.iter().fold(Digest::default(), |digest, row| extend(digest, &row.sql));

        let tables = || rows.iter().filter(|row| row.kind == b"table" && row.root != 0);
        let is_list = |row: &&SchemaRow| LISTS_OF_STEPS.contains(&row.name.to_lowercase().as_str());
        let lists = Vec::from_iter(tables().filter(is_list));
        // Programs without a migration tool often count their steps in `user_version`.
        let user_version = number(&self.page(1)?, 60, 4)?;
        let has_list = user_version != 0 || !lists.is_empty();
        let applied = extend(self.digest_of(lists)?, &user_version.to_be_bytes());

        let is_small = self.file.metadata()?.len() <= SMALL_FILE_BYTES;
        let contents = if is_small { self.digest_of(tables()).ok() } else { None };
        Ok(Fingerprint { schema: Some(schema), applied: has_list.then_some(applied), contents })
    }

    /// The name of each table, with the statement that would create it.
    pub fn tables(&self) -> io::Result<Vec<(String, String)>> {
        let mut rows = Vec::new();
        self.for_each_row(1, |_, record| SchemaRow::parse(record).map(|row| rows.push(row)))?;
        rows.retain(|row| {
            row.kind == b"table" && row.root != 0 && !row.name.starts_with("sqlite_")
        });
        let with_sql = |row: SchemaRow| (row.name, String::from_utf8_lossy(&row.sql).into_owned());
        Ok(rows.into_iter().map(with_sql).collect())
    }

    /// The digest of all rows of `tables`.
    fn digest_of<'r>(&self, tables: impl IntoIterator<Item = &'r SchemaRow>) -> io::Result<Digest> {
        let mut digest = Digest::default();
        for table in tables {
            digest = extend(digest, table.name.as_bytes());
            self.for_each_row(table.root, |id, record| {
                digest = extend(digest, &[&id.to_be_bytes(), record].concat());
                Ok(())
            })?;
        }
        Ok(digest)
    }

    /// Visits the id and the record of each row in the b-tree that begins at the page `root`.
    fn for_each_row(
        &self,
        root: usize,
        mut visit: impl FnMut(usize, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut ahead = vec![root];
        while let Some(page_number) = ahead.pop() {
            let page = self.page(page_number)?;
            let header = if page_number == 1 { HEADER_BYTES } else { 0 };
            let kind = page[header];
            let is_interior = match kind {
                INDEX_INTERIOR | TABLE_INTERIOR => true,
                INDEX_LEAF | TABLE_LEAF => false,
                _ => return Err(malformed()),
            };
            let pointers = header + if is_interior { 12 } else { 8 };

            for place in 0..number(&page, header + 3, 2)? {
                let mut at = number(&page, pointers + 2 * place, 2)?;
                if is_interior {
                    self.spend(size_of::<usize>())?;
                    ahead.push(number(&page, at, 4)?);
                    at += 4;
                }
                if kind != TABLE_INTERIOR {
                    let (id, record) = self.row_at(&page, at, kind)?;
                    visit(id, &record)?;
                }
            }
            if is_interior {
                ahead.push(number(&page, header + 8, 4)?);
            }
        }
        Ok(())
    }

    /// Reads the id and the record of the cell at `at`. A long record continues in overflow pages.
    fn row_at(&self, page: &[u8], mut at: usize, kind: u8) -> io::Result<(usize, Vec<u8>)> {
        let length = varint(page, &mut at)?;
        let id = if kind == TABLE_LEAF { varint(page, &mut at)? } else { 0 };
        let local = self.local_bytes(length, kind);
        // The cells of a forged page could all be the same bytes, and even an empty one is hashed.
        self.spend(local.max(ROW_BYTES_MIN))?;
        let mut record = slice(page, at, local)?.to_vec();

        let mut next = if local < length { number(page, at + local, 4)? } else { 0 };
        while record.len() < length {
            let overflow = self.page(next)?;
            next = number(&overflow, 0, 4)?;
            let wanted = (length - record.len()).min(self.usable_bytes - 4);
            record.extend(slice(&overflow, 4, wanted)?);
        }
        Ok((id, record))
    }

    /// How many bytes of a record are in its cell. The formulas are those of the file format.
    fn local_bytes(&self, length: usize, kind: u8) -> usize {
        let usable = self.usable_bytes;
        let most = if kind == TABLE_LEAF { usable - 35 } else { (usable - 12) * 64 / 255 - 23 };
        if length <= most {
            return length;
        }
        let least = (usable - 12) * 32 / 255 - 23;
        let fitting = least + (length - least) % (usable - 4);
        if fitting <= most { fitting } else { least }
    }

    fn page(&self, page_number: usize) -> io::Result<Vec<u8>> {
        self.spend(self.page_bytes)?;
        if let Some(wal) = &self.wal
            && let Some(page) = wal.page(page_number, self.page_bytes)?
        {
            return Ok(page);
        }
        let place = page_number.checked_sub(1).and_then(|it| it.checked_mul(self.page_bytes));
        let mut page = vec![0; self.page_bytes];
        self.file.read_exact_at(&mut page, place.ok_or_else(malformed)? as u64)?;
        Ok(page)
    }

    fn spend(&self, bytes: usize) -> io::Result<()> {
        let left = self.allowance.get().checked_sub(bytes);
        self.allowance.set(left.ok_or_else(|| io::Error::other("a SQLite file is too large"))?);
        Ok(())
    }
}

/// The committed pages of a write-ahead log.
struct Wal {
    file: File,
    /// Frames with another salt are left from before the log began anew.
    salt: Vec<u8>,
    /// The offset of the newest frame of each page.
    frames: BTreeMap<usize, u64>,
}

impl Wal {
    fn open(file: File, page_bytes: usize) -> io::Result<Self> {
        let mut header = [0; WAL_HEADER_BYTES as usize];
        let is_empty = !read_unless_short(&file, &mut header, 0)?;
        let mut wal = Self { file, salt: header[16..24].to_vec(), frames: BTreeMap::new() };
        if is_empty {
            return Ok(wal);
        }

        let mut uncommitted = BTreeMap::new();
        let mut frame = [0; FRAME_HEADER_BYTES];
        for place in 0..FRAMES_MAX {
            let at = WAL_HEADER_BYTES + place * (FRAME_HEADER_BYTES + page_bytes) as u64;
            if !read_unless_short(&wal.file, &mut frame, at)? || frame[8..16] != wal.salt {
                return Ok(wal);
            }
            uncommitted.insert(number(&frame, 0, 4)?, at);
            let is_commit = number(&frame, 4, 4)? != 0;
            if is_commit {
                wal.frames.extend(std::mem::take(&mut uncommitted));
            }
        }
        Err(io::Error::other("the write-ahead log of a SQLite file is too long"))
    }

    /// None if the log does not have the page. Fails if its frame was overwritten meanwhile.
    fn page(&self, page_number: usize, page_bytes: usize) -> io::Result<Option<Vec<u8>>> {
        let Some(at) = self.frames.get(&page_number) else { return Ok(None) };
        let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes];
        self.file.read_exact_at(&mut frame, *at)?;
        if number(&frame, 0, 4)? != page_number || frame[8..16] != self.salt {
            return Err(malformed());
        }
        Ok(Some(frame.split_off(FRAME_HEADER_BYTES)))
    }
}

impl SchemaRow {
    /// A record begins with the types of its values, which tell their lengths.
    fn parse(record: &[u8]) -> io::Result<Self> {
        let mut types_at = 0;
        let mut values_at = varint(record, &mut types_at)?;
        let mut next = || {
            let length = match varint(record, &mut types_at)? {
                bytes @ 0..=4 => bytes,
                5 => 6,
                6 | 7 => 8,
                8..=11 => 0,
                text_or_blob => (text_or_blob - 12) / 2,
            };
            let value = slice(record, values_at, length)?;
            values_at += length;
            io::Result::Ok(value)
        };
        let [kind, name, _, root, sql] = [next()?, next()?, next()?, next()?, next()?];
        // Text in UTF-16 would hide all tables, and so all changes of their rows.
        if kind.contains(&0) {
            return Err(malformed());
        }
        Ok(Self {
            kind: kind.to_vec(),
            name: String::from_utf8_lossy(name).into_owned(),
            root: number(root, 0, root.len())?,
            sql: sql.to_vec(),
        })
    }
}

fn extend(digest: Digest, bytes: &[u8]) -> Digest {
    Digest::of(&[&digest.0, bytes].concat())
}

/// Fills `buffer`, and returns false if the file ends first.
fn read_unless_short(file: &File, buffer: &mut [u8], at: u64) -> io::Result<bool> {
    match file.read_exact_at(buffer, at) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

fn slice(bytes: &[u8], at: usize, length: usize) -> io::Result<&[u8]> {
    bytes.get(at..).and_then(|rest| rest.get(..length)).ok_or_else(malformed)
}

/// Reads a big-endian number of `length` bytes.
fn number(bytes: &[u8], at: usize, length: usize) -> io::Result<usize> {
    Ok(slice(bytes, at, length)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// Reads a number of one to nine bytes, and moves `at` behind it.
fn varint(bytes: &[u8], at: &mut usize) -> io::Result<usize> {
    let mut sum = 0;
    for _ in 0..8 {
        let byte = number(bytes, *at, 1)?;
        *at += 1;
        sum = sum << 7 | byte & 0x7f;
        if byte < 0x80 {
            return Ok(sum);
        }
    }
    let last = number(bytes, *at, 1)?;
    *at += 1;
    Ok(sum << 8 | last)
}

fn malformed() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "a SQLite file is malformed, or changed while it was read",
    )
}
