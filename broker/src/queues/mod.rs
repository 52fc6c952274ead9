//! Delivery of single records with acknowledgements, which share groups use. No wire type is known here.

pub(crate) mod acquire;
pub(crate) mod sharer;
