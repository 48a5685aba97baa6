//! The file format of a backup: a sequence of frames, compressed with zstd and encrypted with age.
//! A frame consists of its section's name and a payload, each prefixed with its length. The last
//! frame is the manifest, which has the hash of each section. The format contains no file paths.
//! A destination gets the plain frames, because it compresses and encrypts its objects itself.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
};

use age::stream::StreamWriter;
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};

use crate::{
    error::{BackupError, Result, damaged},
    keys::{Recipients, RecoveryKey},
};
use swell_records::{
    backup::{BackupManifest, BackupTotals, RecoveryPoint},
    tables::Table,
};
use swell_storage::codec;
use swell_values::digest::Digest;

/// The first bytes, with the version of this format.
pub(crate) const MAGIC: [u8; 15] = *b"swell backup 1\n";

const FRAME_BYTES_MAX: usize = 32 << 20;
/// Bounds the memory of decompressing to 8 MiB.
const WINDOW_LOG_MAX: u32 = 23;
/// The fastest level, because a server has other work to do.
const COMPRESSION_LEVEL: i32 = 1;

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    /// The recovery point, in the first frame.
    Point,
    SealKey,
    Events,
    /// A gap in the events. The payload identifies the last event that is left out.
    Gap,
    State(Table),
    /// Digest and size of an object, whose content follows.
    Object,
    Content,
    Manifest,
}

impl Section {
    pub fn name(self) -> &'static str {
        match self {
            Self::Point => ".point",
            Self::SealKey => ".seal_key",
            Self::Events => ".events",
            Self::Gap => ".gap",
            Self::State(table) => table.name(),
            Self::Object => ".object",
            Self::Content => ".content",
            Self::Manifest => ".manifest",
        }
    }

    fn named(name: &[u8]) -> Result<Self> {
        let fixed = [
            Self::Point,
            Self::SealKey,
            Self::Events,
            Self::Gap,
            Self::Object,
            Self::Content,
            Self::Manifest,
        ];

        let found = fixed
            .into_iter()
            .chain(Table::ALL.map(Self::State))
            .find(|section| section.name().as_bytes() == name);
        found.ok_or_else(|| BackupError::UnknownSection(String::from_utf8_lossy(name).into_owned()))
    }
}

/// Running hashes of the sections.
#[derive(Default)]
pub(crate) struct Hashes(BTreeMap<Section, Sha256>);

impl Hashes {
    pub fn add(&mut self, section: Section, payload: &[u8]) {
        // Content needs no section hash, because it is verified against the digests of its objects.
        if !matches!(section, Section::Content | Section::Manifest) {
            self.0.entry(section).or_default().update(payload);
        }
    }

    pub fn finish(self) -> BTreeMap<String, Digest> {
        self.0
            .into_iter()
            .map(|(section, hash)| (section.name().to_owned(), Digest(hash.finalize().into())))
            .collect()
    }
}

/// Writes the frames of a backup.
pub(crate) struct Writer<W: Write> {
    out: Out<W>,
    hashes: Hashes,
    point: RecoveryPoint,
    pub totals: BackupTotals,
}

enum Out<W: Write> {
    Encrypted(Box<zstd::Encoder<'static, StreamWriter<W>>>),
    Plain(W),
}

impl<W: Write> Out<W> {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Encrypted(out) => out.write_all(bytes),
            Self::Plain(out) => out.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Self::Encrypted(out) => out.finish()?.finish()?.flush(),
            Self::Plain(_) => Ok(()),
        }
    }
}

impl<W: Write> Writer<W> {
    pub fn new(out: W, recipients: &Recipients, point: &RecoveryPoint) -> Result<Self> {
        let out =
            recipients.encrypt(out).and_then(|out| zstd::Encoder::new(out, COMPRESSION_LEVEL));
        Self::begin(Out::Encrypted(Box::new(out.map_err(BackupError::Write)?)), point)
    }

    /// Writes frames that `out` must encrypt.
    pub fn plain(out: W, point: &RecoveryPoint) -> Result<Self> {
        Self::begin(Out::Plain(out), point)
    }

    fn begin(mut out: Out<W>, point: &RecoveryPoint) -> Result<Self> {
        out.write_all(&MAGIC).map_err(BackupError::Write)?;
        let mut writer = Self {
            out,
            hashes: Hashes::default(),
            point: point.clone(),
            totals: BackupTotals::default(),
        };
        writer.value(Section::Point, point)?;
        Ok(writer)
    }

    pub fn frame(&mut self, section: Section, payload: &[u8]) -> Result<()> {
        let name = section.name();
        if payload.len() > FRAME_BYTES_MAX {
            return Err(BackupError::Write(io::Error::other(format!(
                "a record of {name} is too large to be read back"
            ))));
        }

        self.hashes.add(section, payload);
        let head =
            [&[name.len() as u8][..], name.as_bytes(), &(payload.len() as u32).to_be_bytes()]
                .concat();
        self.out
            .write_all(&head)
            .and_then(|()| self.out.write_all(payload))
            .map_err(BackupError::Write)
    }

    pub fn value(&mut self, section: Section, value: &impl Serialize) -> Result<()> {
        self.frame(
            section,
            &codec::encode(value).map_err(|error| BackupError::Write(io::Error::other(error)))?,
        )
    }

    /// Writes the manifest, without which the file is refused.
    pub fn finish(mut self) -> Result<BackupManifest> {
        let sections = std::mem::take(&mut self.hashes).finish();
        let manifest = BackupManifest { point: self.point.clone(), sections, totals: self.totals };
        self.value(Section::Manifest, &manifest)?;
        self.out.finish().map_err(BackupError::Write)?;
        Ok(manifest)
    }
}

/// Reads the frames of a file that may be hostile.
pub(crate) struct Reader<'a> {
    input: Box<dyn Read + 'a>,
    hashes: Hashes,
}

impl<'a> Reader<'a> {
    pub fn new(input: impl Read + 'a, key: &RecoveryKey) -> Result<Self> {
        let mut input = zstd::Decoder::new(key.decrypt(input)?).map_err(damaged)?;
        input.window_log_max(WINDOW_LOG_MAX).map_err(damaged)?;
        Self::plain(input)
    }

    /// Reads what [`Writer::plain`] wrote.
    pub fn plain(input: impl Read + 'a) -> Result<Self> {
        let mut reader = Self { input: Box::new(input), hashes: Hashes::default() };
        if reader.bytes(MAGIC.len())? != MAGIC {
            return Err(damaged("its format is unknown to this version"));
        }
        Ok(reader)
    }

    fn bytes(&mut self, count: usize) -> Result<Vec<u8>> {
        if count > FRAME_BYTES_MAX {
            return Err(damaged(format!("a frame has an invalid size of {count} bytes")));
        }
        let mut bytes = vec![0; count];
        self.input.read_exact(&mut bytes).map_err(damaged)?;
        Ok(bytes)
    }

    /// Reads a length-prefixed field. The prefix takes `width` bytes.
    fn field(&mut self, width: usize) -> Result<Vec<u8>> {
        let length = self
            .bytes(width)?
            .into_iter()
            .fold(0, |length, byte| (length << 8) | usize::from(byte));
        self.bytes(length)
    }

    pub fn frame(&mut self) -> Result<(Section, Vec<u8>)> {
        let section = Section::named(&self.field(1)?)?;
        let payload = self.field(4)?;
        self.hashes.add(section, &payload);
        Ok((section, payload))
    }

    /// The payload of the next frame, which must be of `section`.
    pub fn frame_of(&mut self, section: Section) -> Result<Vec<u8>> {
        let (found, payload) = self.frame()?;
        if found == section {
            Ok(payload)
        } else {
            Err(damaged(format!(
                "found section {} where {} was expected",
                found.name(),
                section.name()
            )))
        }
    }

    /// Checks that the file ends here, and that all its sections match `manifest`.
    pub fn finish(mut self, manifest: &BackupManifest) -> Result<()> {
        if self.input.read(&mut [0]).map_err(damaged)? != 0 {
            return Err(damaged("there is unexpected data after the manifest"));
        }
        if self.hashes.finish() != manifest.sections {
            return Err(damaged("its sections do not match its manifest"));
        }
        Ok(())
    }
}

pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T> {
    codec::decode(payload).map_err(damaged)
}
