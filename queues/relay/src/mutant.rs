//! Bugs that tests plant, to see that they are caught.

model::mutants! {
    /// The source is acknowledged as soon as a message is sent.
    AcknowledgesEarly,
    /// A message that the target has refused counts as stored.
    IgnoresRefusal,
    /// A shovel consumes while the source still holds messages for its previous connection.
    OvertakesPredecessor,
    /// A bridge forwards a message that has passed it before.
    IgnoresHops,
    /// A bridge discards its sessions whenever it connects.
    StartsClean,
    /// A bridge does not copy the retained messages again after a lost connection.
    CopiesOnce,
    /// A bridge copies a retained message that this cluster has already.
    CopiesEqualValues,
}
