//! Planted bugs that need a log with lost records. They are apart because [`crate::Mutant`] is released and cannot gain variants.

model::mutants! {
    /// A leader numbers transfers without asking their receiver for its last number.
    ReusesTransferNumbers,
    /// A leader appends new transfers to a topic with its predecessor's producer id.
    ReusesProducerId,
    /// Gateways resume their pipes after the log has lost records.
    KeepsLostPipes,
    /// Inbound packet ids stay recorded after the log has lost records.
    KeepsLostPacketIds,
    /// A leader continues with the session epochs of its log.
    ReusesSessionIds,
}
