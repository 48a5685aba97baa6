//! Plans `COPY` and `ADD`.

use swell_values::digest::Digest;

use crate::{
    chmod::Chmod,
    error::{Checked, quoted},
    expand::Expander,
    ignore::Ignore,
    instruction::Transfer,
    lines::Heredoc,
    paths,
    plan::{Action, Copy, Download, InlineFile, Source},
    scope::Scope,
    words::Flags,
};

/// The longest source or destination, in bytes. Linux opens no longer path.
const PATH_BYTES_MAX: usize = 4096;

/// The name of a downloaded file whose URL has no path, as in BuildKit.
const UNNAMED: &str = "__unnamed__";

/// Plans a `COPY` of files in `from`.
pub(crate) fn plan_copy(
    transfer: &Transfer,
    flags: &Flags,
    from: Source,
    scope: &Scope,
    expander: Expander,
) -> Checked<Action> {
    let mut copy = without_sources(transfer, flags, scope, expander)?;
    copy.from = from;
    copy.files = inline_files(&transfer.heredocs, expander)?;
    for word in &transfer.sources {
        let source = path(word, expander)?;
        if is_url(&source) {
            return Err("COPY cannot download a URL; use ADD".to_owned());
        }
        copy.sources.push(clean_source(&source, copy.parents));
    }
    Ok(Action::Copy(copy))
}

/// Plans an `ADD`: one action for each URL, and one for each run of other sources.
pub(crate) fn plan_add(
    transfer: &Transfer,
    flags: &Flags,
    scope: &Scope,
    expander: Expander,
) -> Checked<Vec<Action>> {
    let unpack = flags.switch("unpack")?;
    let checksum = checksum(flags, expander)?;
    let mut blank = without_sources(transfer, flags, scope, expander)?;
    blank.extract = unpack.unwrap_or(true);
    let blank_size = Action::Copy(blank.clone()).fingerprint().len();
    let mut actions = Vec::new();
    for word in &transfer.sources {
        expander.budget.spend(blank_size)?;
        let source = path(word, expander)?;
        if is_git_url(&source) {
            return Err("ADD cannot fetch a git repository; use `RUN git clone`".to_owned());
        }
        if checksum.is_some() && (!is_url(&source) || transfer.sources.len() > 1) {
            return Err("`--checksum` needs exactly one source, which is a URL".to_owned());
        }
        if is_url(&source) {
            actions.push(Action::Download(download(source, checksum, unpack, &blank)));
        } else if let Some(Action::Copy(copy)) = actions.last_mut() {
            copy.sources.push(paths::relative(&source));
        } else {
            let sources = vec![paths::relative(&source)];
            actions.push(Action::Copy(Copy { sources, ..blank.clone() }));
        }
    }
    if !transfer.heredocs.is_empty() {
        let files = inline_files(&transfer.heredocs, expander)?;
        actions.push(Action::Copy(Copy { files, extract: false, ..blank }));
    }
    Ok(actions)
}

/// What `COPY` and `ADD` have in common.
fn without_sources(
    transfer: &Transfer,
    flags: &Flags,
    scope: &Scope,
    expander: Expander,
) -> Checked<Copy> {
    let destination = path(&transfer.destination, expander)?;
    let names_directory = matches!(destination.rsplit('/').next(), Some("" | "." | ".."));
    let parents = flags.switch("parents")?.unwrap_or(false);
    let exclude = flags.values("exclude")?.into_iter().map(|word| expander.word(word));
    let exclude = exclude.collect::<Checked<Vec<_>>>()?;
    Ignore::new(&exclude).map_err(|error| error.message)?;
    Ok(Copy {
        from: Source::Context,
        sources: Vec::new(),
        files: Vec::new(),
        destination: scope.absolute(&destination),
        into_directory: names_directory || parents,
        chown: flag("chown", flags, expander)?,
        chmod: flag("chmod", flags, expander)?.as_deref().map(Chmod::parse).transpose()?,
        link: flags.switch("link")?.unwrap_or(false),
        parents,
        exclude,
        extract: false,
    })
}

/// The expanded value of a flag. An empty one counts as missing.
pub(crate) fn flag(name: &str, flags: &Flags, expander: Expander) -> Checked<Option<String>> {
    let value = expander.word(flags.value(name)?.unwrap_or_default())?;
    Ok(if value.is_empty() { None } else { Some(value) })
}

/// Expands a path, and checks its length.
pub(crate) fn path(word: &str, expander: Expander) -> Checked<String> {
    let path = expander.word(word)?;
    if path.len() > PATH_BYTES_MAX {
        return Err(format!("{} is longer than {PATH_BYTES_MAX} bytes; shorten it", quoted(word)));
    }
    Ok(path)
}

fn clean_source(source: &str, keeps_parents: bool) -> String {
    match source.split_once("/./") {
        Some((above, kept)) if keeps_parents && !paths::relative(above).is_empty() => {
            format!("{}/./{}", paths::relative(above), paths::relative(kept))
        }
        _ => paths::relative(source),
    }
}

fn inline_files(heredocs: &[Heredoc], expander: Expander) -> Checked<Vec<InlineFile>> {
    let mut files = Vec::new();
    for heredoc in heredocs {
        let name = paths::last_name(&heredoc.delimiter);
        if name.is_empty() {
            return Err(format!("{} cannot name a file; use `EOF`", quoted(&heredoc.delimiter)));
        }
        let content = heredoc.content();
        let content = if heredoc.expands { expander.heredoc(&content)? } else { content };
        files.push(InlineFile { name, content });
    }
    Ok(files)
}

fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

fn is_git_url(source: &str) -> bool {
    ["git@", "git://", "ssh://"].iter().any(|start| source.starts_with(start))
        || is_url(source) && url_path(source).ends_with(".git")
}

/// The path of `url`, without the slash before it.
fn url_path(url: &str) -> &str {
    let without_query = url.split(['?', '#']).next().unwrap_or_default();
    without_query.splitn(4, '/').nth(3).unwrap_or_default()
}

fn checksum(flags: &Flags, expander: Expander) -> Checked<Option<Digest>> {
    let Some(text) = flag("checksum", flags, expander)? else { return Ok(None) };
    let digest = text.parse().map_err(|_| {
        format!("the checksum {} is not supported; write `sha256:` and 64 digits", quoted(&text))
    })?;
    Ok(Some(digest))
}

fn download(url: String, checksum: Option<Digest>, unpack: Option<bool>, to: &Copy) -> Download {
    let name = paths::last_name(&percent_decoded(url_path(&url)));
    let is_usable = !name.is_empty() && !name.contains('\0');
    Download {
        url,
        checksum,
        name: if is_usable { name } else { UNNAMED.to_owned() },
        destination: to.destination.clone(),
        into_directory: to.into_directory,
        chown: to.chown.clone(),
        chmod: to.chmod.clone(),
        extract: unpack.unwrap_or(false),
    }
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}
