//! Suspends access after a restore, which undoes the revocations of the lost history. The keys of
//! machines stay valid, so that the fleet reconnects.

use swell_records::{
    event::EventKind,
    restore::Restore,
    tables::{Tables, TablesError},
    token::{Credential, Token},
};
use swell_values::subject::Subject;

use crate::{authorization::ownership::edit_all, context::Context};

/// Suspends the tokens of people and service accounts, and join tokens.
pub(super) fn suspend<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    edit_all(tables, |token: &mut Token| {
        let is_for_joining = matches!(token.credential, Credential::Join { .. });
        token.is_suspended = token.grant.role.is_person() || is_for_joining;
        token.is_suspended
    })
}

/// Ends the suspension. Reads every token, once for each restore.
pub(super) fn resume<T: Tables>(context: &mut Context<'_, T>) -> Result<(), TablesError> {
    let restore = Restore::load(context.tables)?;
    let Some(restore) = restore.filter(|restore| restore.is_access_suspended) else {
        return Ok(());
    };

    edit_all(context.tables, |token: &mut Token| std::mem::take(&mut token.is_suspended))?;
    context.event(Subject::Cluster, EventKind::ClusterAccessResumed);
    context.tables.put(&Restore { is_access_suspended: false, revision: context.index, ..restore })
}
