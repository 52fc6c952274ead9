//! Bugs that the simulation plants.

model::mutants! {
    /// Delete local segments that are not in the bucket.
    DeletesBeforeUpload,
    /// Leave out the aborted transactions whose markers come after an object.
    OmitsLaterAborts,
    /// Serve a block without verifying its checksum.
    TrustsBucket,
    /// Let a sweep overlook the objects in full pages.
    SweepsPagedObjects,
    /// Never look for objects that no manifest names.
    NeverSweeps,
    /// Count the bytes that are in both tiers twice for `retention.bytes`.
    CountsBothTiers,
    /// Use a prefix whoever owns it.
    IgnoresOwner,
    /// Lead with a log that ends before the bucket's copy.
    RollsBack,
    /// Delete the objects of a tiered partition that a recovery point names.
    DeletesTiersOfPoints,
    /// Delete the packs that only older points name.
    DeletesPacksOfPoints,
    /// Extend the backup of a compacted log although tombstones may be gone.
    MissesTombstones,
    /// Restore a frame without verifying its checksum.
    TrustsPacks,
}
