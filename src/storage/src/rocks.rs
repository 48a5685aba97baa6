//! The RocksDB options that all databases share, and the verification that reads a database once.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    DBRawIterator, LogLevel, Options, ReadOptions,
};

/// Maximum number of files that one database keeps open. A process may have 20,000 descriptors, and
/// connections need most of them.
const OPEN_FILES_MAX: i32 = 512;

/// Maximum total size of one database's memory tables, in bytes.
const WRITE_BUFFERS_BYTES: usize = 64 << 20;

/// Size of the block cache. Other blocks stay in the kernel's page cache, which gives memory back
/// when other processes need it.
const BLOCK_CACHE_BYTES: usize = 32 << 20;

/// Maximum total size of the write-ahead logs, in bytes. A start replays that much in about a third
/// of a second.
const WAL_BYTES_MAX: u64 = 32 << 20;

pub(super) fn options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_db_write_buffer_size(WRITE_BUFFERS_BYTES);
    options.set_write_buffer_size(WRITE_BUFFERS_BYTES / 4);

    // Each column family takes at least one arena block, and most families hold only a few records.
    options.set_arena_block_size(64 << 10);
    // Without this limit, a column family that is seldom written would keep old write-ahead logs
    // alive.
    options.set_max_total_wal_size(WAL_BYTES_MAX);

    // There is only one writer. Without concurrent writes, RocksDB inserts a key that follows the
    // previous key without a search.
    options.set_allow_concurrent_memtable_write(false);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_max_background_jobs(2);

    // A lost write-ahead log is noticed when the database is opened. A damaged table file is
    // noticed at the latest when it is read.
    options.set_paranoid_checks(true);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);

    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    // Outside the cache, index and filter blocks would take memory for every record on disk.
    table.set_cache_index_and_filter_blocks(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_bloom_filter(10.0, false);
    table.set_format_version(5);
    options.set_block_based_table_factory(&table);
    options
}

/// Describes column families that use the database's options and share one cache. Families that are
/// opened by name alone would get RocksDB's defaults.
pub(super) fn families<'n>(
    options: &Options,
    names: impl IntoIterator<Item = &'n str>,
) -> Vec<ColumnFamilyDescriptor> {
    names.into_iter().map(|name| ColumnFamilyDescriptor::new(name, options.clone())).collect()
}

/// Number of records that are read between two calls of `go_on`.
const RECORDS_AT_ONCE: u64 = 1000;

/// Reads the whole column family, as long as `go_on` returns true. Fails at the first damaged
/// block.
pub(super) fn verify(
    mut iterator: DBRawIterator<'_>,
    go_on: impl Fn() -> bool,
) -> Result<(), rocksdb::Error> {
    let mut records: u64 = 0;
    iterator.seek_to_first();
    while iterator.valid() && (!records.is_multiple_of(RECORDS_AT_ONCE) || go_on()) {
        records += 1;
        iterator.next();
    }
    iterator.status()
}

/// Options for reading everything once: checksums are verified, and the block cache is not filled.
pub(super) fn once() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options.fill_cache(false);
    options
}
