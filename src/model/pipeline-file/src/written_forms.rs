//! Names for the forms in which quantities are written, for use in the schema.

/// A length of time as text.
pub(super) struct DurationText;
/// A size as text.
pub(super) struct SizeText;
/// A share as text.
pub(super) struct ShareText;
/// A count, or a share as text.
pub(super) struct AmountText;
/// A number with up to three decimals.
pub(super) struct Number;
/// A list of directories, or a table of directories and their paths.
pub(super) struct DataDirectories;
/// A table `T`, or only a directory as text.
pub(super) struct DirectoryOr<T>(std::marker::PhantomData<T>);
