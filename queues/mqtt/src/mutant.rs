//! Bugs that tests plant, to see that they are caught.

model::mutants! {
    /// PUBACK is sent before the stores have confirmed the message.
    PubackBeforeCommit,
    /// PUBREC is sent before the home store has recorded the packet id and the message.
    PubrecBeforeCommit,
    /// PUBREL is sent before the home store has recorded the client's PUBREC.
    PubrelBeforeCommit,
    /// A repeated QoS 2 PUBLISH is routed again.
    RoutesRepeatedPublish,
    /// A QoS 0 message passes an earlier one that is being retained.
    OvertakesRetain,
    /// New messages are delivered before the retained messages of a subscription.
    LiveBeforeRetained,
}
