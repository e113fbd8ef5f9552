//! The leader among the controllers.

/// The name of their election among those of the cell.
pub(crate) const LEADER: &str = "deployer";
