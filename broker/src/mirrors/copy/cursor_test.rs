//! What a cursor makes of the responses that sources send.

use model::RecordBatchBuilder;

use super::*;

fn batch(offsets: Range<i64>, value: &str) -> Vec<u8> {
    let builder = RecordBatchBuilder::new(Offset(offsets.start));
    offsets.fold(builder, |it, _| it.record(1_000, None, Some(value.as_bytes()))).build().to_vec()
}

/// A mirror that ends with the offsets 3 and 4.
fn cursor() -> Cursor {
    let mut cursor = Cursor::default();
    cursor.restart(Offset(5), Some(Fingerprint::of(&RecordBatch::parse(&batch(3..5, "a")).unwrap())));
    cursor
}

fn accept<'a>(cursor: &mut Cursor, source: Range<i64>, records: &'a [u8]) -> Result<Plan<'a>, Fault> {
    cursor.accept(Offset(source.start)..Offset(source.end), records, Rules::default(), 0)
}

#[test]
fn only_whole_new_batches_are_appended() {
    let (mut cursor, new) = (cursor(), batch(5..7, "b"));
    assert_eq!(cursor.position(), Offset(4));
    let records = [&batch(3..5, "a"), &new, &batch(7..8, "c")[..30]].concat();
    assert_eq!(accept(&mut cursor, 0..8, &records), Ok(Plan { batches: &new, ..Plan::default() }));
    assert_eq!(cursor.position(), Offset(7));
}

#[test]
fn other_records_stop_the_mirror_and_damage_does_not() {
    for other in [batch(3..5, "x"), batch(4..6, "a")] {
        assert!(matches!(accept(&mut cursor(), 0..8, &other), Err(Fault::Stop(_))));
    }
    let mut flipped = batch(3..5, "a");
    flipped[18] ^= 1;
    for bad in [flipped, batch(1 << 60..(1 << 60) + 1, "a"), [batch(5..7, "a"), batch(6..8, "a")].concat()] {
        assert!(matches!(accept(&mut cursor(), 0..8, &bad), Err(Fault::Retry(_))));
    }
}

#[test]
fn a_lower_watermark_after_a_restart_is_no_divergence() {
    let mut cursor = cursor();
    for now_ms in [0, 100 * SHORTER_MS_MAX] {
        assert!(matches!(
            cursor.accept(Offset(0)..Offset(2), &[], Rules::default(), now_ms),
            Err(Fault::Retry(_))
        ));
    }
    assert!(accept(&mut cursor, 0..5, &batch(3..5, "a")).is_ok() && cursor.is_compared);
}

#[test]
fn a_source_that_stays_shorter_stops_the_mirror() {
    let mut cursor = cursor();
    assert!(matches!(cursor.out_of_range(Offset(0), 0), Err(Fault::Retry(_))));
    assert!(matches!(cursor.out_of_range(Offset(0), SHORTER_MS_MAX), Err(Fault::Stop(_))));
}

#[test]
fn deleted_records_are_skipped_up_to_a_batch_boundary() {
    for (records, end, skip_to) in [
        (batch(8..12, "b"), 12, Some(8)),
        (batch(5..12, "b"), 12, None),
        (vec![], 10, Some(10)),
        (vec![], 12, None),
    ] {
        let mut cursor = cursor();
        cursor.out_of_range(Offset(10), 0).unwrap();
        let expected = Plan { skip_to: skip_to.map(Offset), batches: &records, is_compacted: false };
        assert_eq!(accept(&mut cursor, 10..end, &records), Ok(expected));
    }
}

#[test]
fn an_adoption_needs_the_last_batch_and_appends_nothing() {
    let adopt = |records| {
        cursor().accept(Offset(0)..Offset(9), records, Rules { is_adopting: true, ..Rules::default() }, 0)
    };
    let (same, later) = ([batch(3..5, "a"), batch(5..9, "b")].concat(), batch(5..9, "b"));
    assert_eq!(adopt(&same), Ok(Plan::default()));
    assert!(matches!(adopt(&later), Err(Fault::Stop(_))));
}

#[test]
fn a_gap_after_a_long_lag_stops_a_compacted_mirror() {
    let rules = Rules { tombstone_ms: Some(500), ..Rules::default() };
    for (offsets, now_ms, stops) in [(7..9, 1_400, false), (7..9, 1_600, true), (5..9, 1_600, false)] {
        let records = batch(offsets, "b");
        assert_eq!(
            matches!(cursor().accept(Offset(0)..Offset(9), &records, rules, now_ms), Err(Fault::Stop(_))),
            stops
        );
    }
}
