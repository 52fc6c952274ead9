//! Decides which attempt at a recovery point counts.

use model::ErrorCode;
use tiering::Claim;
use tiering::backup::Summary;

use super::update_features::require_level;
use super::{Changes, Facts};
use crate::metadata::backup::BackupState;
use crate::metadata::{AccessChange, ControllerError, Entry, MetadataImage, RECOVERY_LEVEL};

fn change(
    image: &MetadataImage,
    facts: &Facts,
    update: impl FnOnce(&mut BackupState),
) -> Changes<BackupState> {
    if let Some(restore) = image.restore().filter(|it| !it.serves_clients || it.lacks_tiers) {
        let message = format!("the cluster is still being restored from {}", restore.url);
        return Err(ControllerError::new(ErrorCode::PolicyViolation, message));
    }
    let mut state = image.backup().unwrap_or_default();
    update(&mut state);
    Ok((require_level(image, facts, RECOVERY_LEVEL)?, vec![state.to_change()], state))
}

/// Begin an attempt or a collection. No earlier attempt can be committed afterwards.
pub(crate) fn begin(image: &MetadataImage, facts: &Facts) -> Changes<BackupState> {
    change(image, facts, |state| state.number += 1)
}

/// Note that an operator wants a point from now on, perhaps one that is uploaded `afresh`.
pub(crate) fn request(image: &MetadataImage, facts: &Facts, afresh: bool) -> Changes<BackupState> {
    change(image, facts, |state| {
        state.wanted_after = Some(state.number);
        state.afresh_after = state.afresh_after.max(afresh.then_some(state.number));
    })
}

/// Make a point the newest, and confirm the claim under which it was stored.
pub(crate) fn commit(image: &MetadataImage, facts: &Facts, point: Summary, claim: Claim) -> Changes<()> {
    if image.backup().is_none_or(|it| it.number != point.number) {
        return Err(ControllerError::new(ErrorCode::NotController, "a later attempt has begun"));
    }
    let (records, mut entries, _) = change(image, facts, |state| {
        state.newest = Some(point);
        state.complete_ms = (point.missing == 0).then_some(point.unix_ms).or(state.complete_ms);
        state.wanted_after = state.wanted_after.filter(|it| *it >= point.number);
        state.afresh_after = state.afresh_after.filter(|it| *it >= point.number);
    })?;
    entries.extend(image.claim().map(|it| AccessChange::Entry(Entry::of_claim(it.confirmed(claim.number)))));
    Ok((records, entries, ()))
}
