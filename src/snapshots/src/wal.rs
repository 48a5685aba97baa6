//! The list of the pieces of PostgreSQL's write-ahead log (WAL) that continue a base backup. Each
//! piece is an object that [`DataKey::seal`] made.
//!
//! The *head* lists the newest pieces, and the full *pages* of the earlier ones. Both are
//! MessagePack. Adding pieces makes a new head, and leaves the pages as they are.

use std::{
    fs::File,
    io, mem,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, fchown},
    path::Path,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swell_values::digest::Digest;
use swell_wire::data::WalPiece;

use crate::{
    key::{DataKey, Kind, PLAIN_BYTES_MAX},
    objects::{Objects, damaged},
    parallel::{self, TRANSFERS},
};

const PAGE_PIECES: usize = 256;

/// With one piece a second, this suffices for 48 days.
const PAGES_MAX: usize = 16_384;

#[derive(Default, Serialize, Deserialize)]
struct Head {
    pages: Vec<Digest>,
    /// Empty only if there are no pages.
    pieces: Vec<WalPiece>,
}

fn load<T: DeserializeOwned>(
    key: &DataKey,
    objects: &dyn Objects,
    kind: Kind,
    list: Digest,
) -> io::Result<T> {
    rmp_serde::from_slice(&key.load(objects, kind, list)?)
        .map_err(|_| damaged(list, "is not a valid list"))
}

fn load_head(key: &DataKey, objects: &dyn Objects, digest: Option<Digest>) -> io::Result<Head> {
    let Some(digest) = digest else { return Ok(Head::default()) };
    let head: Head = load(key, objects, Kind::WalHead, digest)?;
    if head.pages.len() > PAGES_MAX || head.pieces.len() > PAGE_PIECES {
        return Err(damaged(digest, "is too long a list"));
    }
    Ok(head)
}

fn load_page(key: &DataKey, objects: &dyn Objects, page: Digest) -> io::Result<Vec<WalPiece>> {
    let pieces: Vec<WalPiece> = load(key, objects, Kind::WalPage, page)?;
    if pieces.len() > PAGE_PIECES {
        return Err(damaged(page, "is too long a list"));
    }
    Ok(pieces)
}

fn save(
    key: &DataKey,
    objects: &dyn Objects,
    kind: Kind,
    list: &impl Serialize,
) -> io::Result<Digest> {
    key.save(objects, kind, &rmp_serde::to_vec(list).map_err(io::Error::other)?)
}

/// The position after `pieces`. None unless they follow the position `start` without a gap, and
/// each has a size that an object can hold.
pub fn end_of(start: u64, pieces: &[WalPiece]) -> Option<u64> {
    pieces.iter().try_fold(start, |end, piece| {
        let fits = piece.start == end && (1..=PLAIN_BYTES_MAX).contains(&(piece.bytes as usize));
        if fits { end.checked_add(piece.bytes.into()) } else { None }
    })
}

/// Stores a list of the pieces of `head` followed by `pieces`, and returns its head. Fails with
/// [`io::ErrorKind::InvalidInput`] if that would have a gap, or be too long.
pub fn append(
    key: &DataKey,
    objects: &dyn Objects,
    head: Option<Digest>,
    pieces: &[WalPiece],
) -> io::Result<Digest> {
    let refused = |why| io::Error::new(io::ErrorKind::InvalidInput, why);
    let mut head = load_head(key, objects, head)?;
    head.pieces.extend_from_slice(pieces);
    if head.pieces.first().is_some_and(|first| end_of(first.start, &head.pieces).is_none()) {
        return Err(refused("the pieces of the WAL do not follow each other"));
    }

    while head.pieces.len() > PAGE_PIECES {
        if head.pages.len() == PAGES_MAX {
            return Err(refused("the WAL has too many pieces; take a new snapshot"));
        }
        let later = head.pieces.split_off(PAGE_PIECES);
        let page = mem::replace(&mut head.pieces, later);
        head.pages.push(save(key, objects, Kind::WalPage, &page)?);
    }
    save(key, objects, Kind::WalHead, &head)
}

/// Calls `visit` with each piece, oldest first.
pub fn for_each_piece(
    key: &DataKey,
    objects: &dyn Objects,
    head: Option<Digest>,
    mut visit: impl FnMut(WalPiece) -> io::Result<()>,
) -> io::Result<()> {
    let head = load_head(key, objects, head)?;
    for page in head.pages {
        load_page(key, objects, page)?.into_iter().try_for_each(&mut visit)?;
    }
    head.pieces.into_iter().try_for_each(visit)
}

/// Calls `visit` with the object of each piece and of each list. It reads only the lists, and
/// visits each before it reads it.
pub fn for_each_object(
    key: &DataKey,
    objects: &dyn Objects,
    head: Option<Digest>,
    mut visit: impl FnMut(Digest) -> io::Result<()>,
) -> io::Result<()> {
    head.into_iter().try_for_each(&mut visit)?;
    let head = load_head(key, objects, head)?;
    for page in head.pages {
        visit(page)?;
        load_page(key, objects, page)?.iter().try_for_each(|piece| visit(piece.object))?;
    }
    head.pieces.iter().try_for_each(|piece| visit(piece.object))
}

/// The objects of `head` that the earlier head `since` lacks, beginning with `head` itself. It
/// reads no page that both have.
pub fn objects_beyond(
    key: &DataKey,
    objects: &dyn Objects,
    since: Option<Digest>,
    head: Digest,
) -> io::Result<Vec<Digest>> {
    let earlier = load_head(key, objects, since)?;
    let Head { pages, mut pieces } = load_head(key, objects, Some(head))?;
    let shared = pages.iter().zip(&earlier.pages).take_while(|(one, other)| one == other).count();

    let mut found = vec![head];
    for page in &pages[shared..] {
        found.push(*page);
        pieces.extend(load_page(key, objects, *page)?);
    }
    found.extend(pieces.iter().filter(|it| !earlier.pieces.contains(it)).map(|it| it.object));
    Ok(found)
}

/// Writes the WAL as PostgreSQL's segment files into `folder`, which must have none of them yet.
/// Each is padded with zeros to `segment_bytes`, belongs to the owner of `folder`, and is synced.
pub fn write_files(
    key: &DataKey,
    objects: &dyn Objects,
    head: Option<Digest>,
    folder: &Path,
    segment_bytes: u64,
) -> io::Result<()> {
    if !segment_bytes.is_power_of_two() || !(1 << 20..=1 << 30).contains(&segment_bytes) {
        let why = format!("PostgreSQL has no WAL segments of {segment_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    let mut segments = Segments { folder, segment_bytes, current: None };
    let mut write_batch = |batch: Vec<WalPiece>| {
        let fetched = parallel::map(batch, TRANSFERS, |piece| {
            Ok((key.load_chunk(objects, piece.object, piece.bytes.into())?, piece))
        })?;
        fetched.iter().try_for_each(|(bytes, piece)| segments.write(piece, bytes))
    };

    let mut batch = Vec::new();
    let mut end = None;
    for_each_piece(key, objects, head, |piece| {
        end = end_of(end.unwrap_or(piece.start), std::slice::from_ref(&piece));
        if end.is_none() {
            return Err(damaged(piece.object, "does not continue the WAL"));
        }
        batch.push(piece);
        if batch.len() == 2 * TRANSFERS {
            write_batch(mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    write_batch(batch)?;
    segments.close()?;
    File::open(folder)?.sync_all()
}

/// Writes segment files, one after the other.
struct Segments<'a> {
    folder: &'a Path,
    segment_bytes: u64,
    /// The file that is being written, and its name.
    current: Option<(String, File)>,
}

impl Segments<'_> {
    fn write(&mut self, piece: &WalPiece, mut bytes: &[u8]) -> io::Result<()> {
        let mut position = piece.start;
        while !bytes.is_empty() {
            let offset = position % self.segment_bytes;
            let (now, later) =
                bytes.split_at(bytes.len().min((self.segment_bytes - offset) as usize));
            self.file_at(piece.timeline, position)?.write_all_at(now, offset)?;
            position += now.len() as u64;
            bytes = later;
        }
        Ok(())
    }

    fn file_at(&mut self, timeline: u32, position: u64) -> io::Result<&File> {
        let high = position >> 32;
        let low = position & 0xffff_ffff;
        let name = format!("{timeline:08X}{high:08X}{:08X}", low / self.segment_bytes);
        if self.current.as_ref().is_some_and(|(current, _)| *current != name) {
            self.close()?;
        }
        let file = match self.current.take() {
            Some((_, file)) => file,
            None => self.create(&name)?,
        };
        Ok(&self.current.insert((name, file)).1)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        let path = self.folder.join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.set_len(self.segment_bytes)?;
        let folder = self.folder.metadata()?;
        if folder.uid() != file.metadata()?.uid() && nix::unistd::geteuid().is_root() {
            fchown(&file, Some(folder.uid()), Some(folder.gid()))?;
        }
        Ok(file)
    }

    fn close(&mut self) -> io::Result<()> {
        self.current.take().map_or(Ok(()), |(_, file)| file.sync_all())
    }
}
