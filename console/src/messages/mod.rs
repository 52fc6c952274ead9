//! The Messages screen: browsing, live tail, search, produce and resend, and the records that wait in a schedule topic.

mod browse;
mod filter;
mod produce;
mod reader;
mod registry;
mod scan;
#[cfg(test)]
mod scan_test;
mod scheduled;
mod view;

use crate::Route;
pub(crate) use registry::stop_idle_decoder;
use registry::with_decoder;

pub(crate) const ROUTES: &[Route] = &[
    Route::query("topics/TOPIC/browse", |call| with_decoder(call, browse::browse)),
    Route::get("topics/TOPIC/messages/PARTITION/OFFSET", |call| with_decoder(call, browse::show)),
    Route::post("topics/TOPIC/messages", produce::produce),
    Route::post("topics/TOPIC/messages/PARTITION/OFFSET/resend", produce::resend),
    Route::get("topics/TOPIC/scheduled", |call| with_decoder(call, scheduled::list)),
    Route::post("topics/TOPIC/scheduled/cancel", scheduled::cancel),
];
