//! Applies commands on hosted repositories. Refs move by compare-and-swap.

use swell_records::{
    event::{DataKey, EventKind},
    pipeline::Pipeline,
    rejection::{Rejection, RuleError},
    repository::{
        Bundle, BundleRange, CommitId, REF_NAME_BYTES_MAX, Ref, RefUpdate, Repository,
        RepositoryAction,
    },
    tables::{Record as _, Scan, Tables, key},
    team::Owned,
};
use swell_values::{digest::Digest, ids::RepositoryName, subject::Subject, units::ByteSize};

use super::{
    merge::MERGED_MAX,
    protection,
    removal::{check_free, remove, rename},
};
use crate::authorization::ownership;
use crate::context::{Context, invalid};

/// Maximum number of refs that one push can update.
pub const REF_UPDATES_MAX: usize = 1000;

/// Maximum number of refs in a repository.
pub(crate) const REFS_MAX: u32 = 20_000;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &RepositoryAction,
) -> Result<Subject, RuleError> {
    match action {
        RepositoryAction::Create { name, default_branch, team } => {
            ownership::claim(context.tables, Owned::Repository(name.clone()), team.as_ref())?;
            create(context, name, default_branch)
        }
        RepositoryAction::SetDefaultBranch { name, branch } => {
            set_default_branch(context, name, branch)
        }
        RepositoryAction::Rename { name, to } => rename(context, name, to),
        RepositoryAction::Remove { name } => remove(context, name),
        RepositoryAction::Push { repository, updates, bundle } => {
            let subject = Subject::Repository(repository.clone());
            let kept: Option<Repository> = context.tables.get(&key(repository.as_str()))?;
            let mut kept = kept.ok_or_else(|| Rejection::NotFound(subject.clone()))?;
            if updates.is_empty() || updates.len() > REF_UPDATES_MAX {
                return Err(invalid(
                    "push",
                    format!("it must move between 1 and {REF_UPDATES_MAX} refs"),
                ));
            }

            kept.ref_count = count_refs(&kept, updates)?;
            if let Some((digest, size)) = bundle {
                let bundle = Bundle {
                    repository: repository.clone(),
                    number: kept.next_bundle,
                    digest: *digest,
                    size: *size,
                };
                context.tables.put(&bundle)?;
                kept.next_bundle += 1;
            }

            kept.revision = context.index;
            context.tables.put(&kept)?;
            // Deletions come first, because a new ref may use a deleted ref's name as a directory.
            for update in updates.iter().filter(|update| update.new.is_none()) {
                move_ref(context, repository, update)?;
            }
            for update in updates.iter().filter(|update| update.new.is_some()) {
                move_ref(context, repository, update)?;
            }

            // Protection is checked after the refs were compared, so that a pusher who is merely
            // out of date gets that error instead.
            updates.iter().try_for_each(|update| protection::check(&kept, update))?;
            Ok(subject)
        }
        RepositoryAction::Protect { repository, branch } => {
            check_pattern(crate::source::tags::tag_name(branch).unwrap_or(branch))?;
            protection::protect(context, repository, branch)
        }
        RepositoryAction::Unprotect { repository, branch } => {
            protection::unprotect(context, repository, branch)
        }
        RepositoryAction::MergeBundles { repository, replaced, bundle } => {
            let (digest, size) = *bundle;
            merge_bundles(context, repository, *replaced, digest, size)
        }
    }
}

fn merge_bundles<T: Tables>(
    context: &mut Context<'_, T>,
    repository: &RepositoryName,
    replaced: BundleRange,
    digest: Digest,
    size: ByteSize,
) -> Result<Subject, RuleError> {
    let of_repository = key(repository.as_str());
    let mut scan = Scan::prefix(of_repository.clone());
    if let Some(before) = replaced.first.checked_sub(1) {
        scan = scan.after(of_repository.then(before));
    }

    let mut merged: Vec<Bundle> = context.tables.scan(&scan, MERGED_MAX)?;
    merged.retain(|bundle| bundle.number <= replaced.last);
    // The new bundle holds the objects of exactly the merged bundles. Replacing any other bundle
    // would lose its objects.
    if merged.len() < 2 || BundleRange::of(&merged) != Some(replaced) {
        let BundleRange { first, last, .. } = replaced;
        return Err(invalid(
            "replaced",
            format!("the bundles {first} to {last} of {repository} are not those that were merged"),
        ));
    }

    for bundle in &merged {
        context.tables.delete::<Bundle>(&bundle.key())?;
    }
    context.tables.put(&Bundle {
        repository: repository.clone(),
        number: replaced.last,
        digest,
        size,
    })?;

    let subject = Subject::Repository(repository.clone());
    context.event(subject.clone(), EventKind::RepositoryBundlesMerged).moved(merged.len(), 1);
    Ok(subject)
}

fn create<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
    default_branch: &str,
) -> Result<Subject, RuleError> {
    let subject = Subject::Repository(name.clone());
    check_free(context.tables, name)?;
    check_ref_name(&format!("refs/heads/{default_branch}"))?;
    context.tables.put(&Repository {
        name: name.clone(),
        default_branch: default_branch.to_owned(),
        protected: [default_branch.to_owned()].into(),
        next_bundle: 0,
        ref_count: 0,
        created_at: context.at,
        revision: context.index,
    })?;

    context.event(subject.clone(), EventKind::RepositoryCreated);
    context.created.push(subject.clone());
    Ok(subject)
}

fn set_default_branch<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RepositoryName,
    branch: &str,
) -> Result<Subject, RuleError> {
    let mut repository = context.repository(name)?;
    let subject = Subject::Repository(name.clone());
    check_ref_name(&format!("refs/heads/{branch}"))?;
    let settings = |branch: &str| [("default_branch", branch.to_owned())];
    if context.edited(
        &subject,
        EventKind::RepositoryEdited,
        settings(&repository.default_branch),
        settings(branch),
    ) {
        repository.default_branch = branch.to_owned();
        repository.revision = context.index;
        context.tables.put(&repository)?;
        protection::protect(context, name, branch)?;
        for pipeline in Pipeline::of_repository(context.tables, name)? {
            context.tables.put(&Pipeline { default_release: None, ..pipeline })?;
        }
    }
    Ok(subject)
}

fn move_ref<T: Tables>(
    context: &mut Context<'_, T>,
    repository: &RepositoryName,
    update: &RefUpdate,
) -> Result<(), RuleError> {
    check_ref_name(&update.name)?;
    let subject = Subject::Repository(repository.clone());
    let ref_key = key(repository.as_str()).then(update.name.as_str());
    let now = context.tables.get::<Ref>(&ref_key)?.map(|kept| kept.commit);
    if now != update.old {
        let now = now.map_or("nothing".to_owned(), |commit| commit.to_string());
        return Err(Rejection::RefMoved { subject, git_ref: update.name.clone(), now }.into());
    }

    match &update.new {
        Some(commit) => {
            check_no_folder(context, repository, &update.name)?;
            let name = update.name.clone();
            let commit = commit.clone();
            let moved_at = context.at;
            let moved_by = context.principal.clone();
            context.tables.put(&Ref {
                repository: repository.clone(),
                name,
                commit,
                moved_at,
                moved_by,
            })?;
        }
        None => context.tables.delete::<Ref>(&ref_key)?,
    }

    let text =
        |commit: &Option<CommitId>| commit.as_ref().map_or(String::new(), ToString::to_string);
    context
        .event(subject, EventKind::RepositoryRefMoved)
        .moved(text(&update.old), text(&update.new))
        .data(DataKey::Ref, &update.name);
    Ok(())
}

/// Returns the number of refs after `updates`. Refuses a push that creates refs beyond
/// [`REFS_MAX`]. The limit exists because a server reads all refs to update its cache, and a rename
/// moves all refs in one command.
fn count_refs(repository: &Repository, updates: &[RefUpdate]) -> Result<u32, RuleError> {
    // Each update's `old` is later checked against the stored ref, so these counts are the refs
    // that are really created and deleted.
    let count =
        |is: fn(&RefUpdate) -> bool| updates.iter().filter(|update| is(update)).count() as u32;
    let new = count(|update| update.old.is_none() && update.new.is_some());
    let gone = count(|update| update.old.is_some() && update.new.is_none());
    let there = repository.ref_count;
    if new > 0 && there + new > REFS_MAX {
        let name = &repository.name;
        let why = format!(
            "{name} has {there} refs and may have {REFS_MAX}: delete branches that were merged, then push again"
        );
        return Err(invalid("ref", why));
    }
    Ok((there + new).saturating_sub(gone))
}

/// Refuses a ref whose name is a directory of other refs, or that lies in a directory named like an
/// existing ref. Git stores refs as files, so the two cannot coexist.
fn check_no_folder<T: Tables>(
    context: &Context<'_, T>,
    repository: &RepositoryName,
    name: &str,
) -> Result<(), RuleError> {
    let of_repository = key(repository.as_str());
    for (slash, _) in name.match_indices('/') {
        if context.tables.get::<Ref>(&of_repository.clone().then(&name[..slash]))?.is_some() {
            return Err(invalid(
                "ref",
                format!("`{name}` conflicts with the existing ref `{}`", &name[..slash]),
            ));
        }
    }

    let folder = format!("{name}/");
    let within = Scan::prefix(of_repository.clone()).after(of_repository.then(folder.as_str()));
    match context.tables.scan::<Ref>(&within, 1)?.first() {
        Some(other) if other.name.starts_with(&folder) => Err(invalid(
            "ref",
            format!("`{name}` conflicts with the existing ref `{}`", other.name),
        )),
        _ => Ok(()),
    }
}

/// Whether a ref's name, full or short, has 1 to [`REF_NAME_BYTES_MAX`] bytes and no character that
/// git forbids.
pub(crate) fn is_harmless_ref(name: &str) -> bool {
    let harmless =
        |c: char| !c.is_control() && !matches!(c, ' ' | '~' | '^' | ':' | '?' | '*' | '[' | '\\');
    (1..=REF_NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(harmless)
}

/// Refuses a pattern that could not match any branch, such as a ref's full name.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), RuleError> {
    let example =
        pattern.strip_suffix('*').map_or_else(|| pattern.to_owned(), |start| format!("{start}x"));
    if pattern.starts_with("refs/") || check_ref_name(&format!("refs/heads/{example}")).is_err() {
        return Err(invalid(
            "branch",
            "write a name such as `main`, or a prefix followed by `*`, such as `release/*`",
        ));
    }
    Ok(())
}

/// Validates a ref name against those rules of `git check-ref-format` that matter for keys and
/// command lines.
fn check_ref_name(name: &str) -> Result<(), RuleError> {
    let parts_are_good = name
        .split('/')
        .all(|part| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock"));
    let good = name.starts_with("refs/")
        && name.matches('/').count() >= 2
        && is_harmless_ref(name)
        && parts_are_good
        && !name.contains("..")
        && !name.contains("@{")
        && !name.ends_with('.');

    if good {
        Ok(())
    } else {
        Err(invalid("ref", format!("`{name}` is not a ref's full name, such as `refs/heads/main`")))
    }
}
