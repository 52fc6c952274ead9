//! Recovery points: the metadata and all logs of a cluster as of one instant. docs/internals/backup.md has the design and the formats.
//!
//! A [`Catalog`] says in which packs each log is. It makes an [`Order`] for each log's leader, whose shard copies what is missing and
//! returns a [`Report`]. A [`Point`] stores the catalog with the metadata. `catalog`, `plan`, `summary` and `window` decide, and are pure.

mod catalog;
mod copier;
mod frames;
mod garbage;
mod loader;
mod plan;
mod points;
mod summary;
mod tiers;
mod verify;
mod window;

use std::pin::pin;
use std::time::Duration;

use runtime::{Clock, Effects};

pub use self::catalog::{Catalog, Copied, LogId, Report};
pub use self::copier::Source;
pub use self::garbage::{Collection, Swept};
pub use self::plan::{Order, Wanted};
pub use self::points::{Point, list_points, read_point};
pub use self::summary::{Choice, Summary};
pub use self::verify::{Part, verify};
pub use self::window::{Sample, Window};
use crate::{Error, Remote, Result};

/// The directory of packs and points.
const BACKUP: &str = "backup";

/// A request to a shared directory has no timeout of its own.
const STALL_MAX: Duration = Duration::from_mins(3);

impl<E: Effects> Remote<E> {
    /// Give up a step that takes far longer than any request should.
    ///
    /// # Errors
    /// The step's own, or [`Error::Stalled`].
    pub async fn unless_stalled<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let clock = self.effects.clock();
        clock.finish_by(clock.now() + STALL_MAX, pin!(step)).await.ok_or(Error::Stalled)?
    }
}
