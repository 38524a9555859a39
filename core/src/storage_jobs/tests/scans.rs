//! Scans: their pages, and when their views are closed.

use drey_types::ViewId;
use drey_types::error::Error;
use drey_types::limits::{
    KEYS_COUNTED_MAX, SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, VIEW_IDLE_MS_MAX, VIEW_IDLE_MS_MIN, VIEWS_MAX,
};
use drey_types::name::KeyRange;
use drey_types::operation::{Entry, Page, ReadOp, Reply};
use drey_types::small_limits::VALUE_BYTES_MAX;

use super::*;

impl StorageWorker<MemoryStore> {
    fn reply_to(&mut self, op: ReadOp, now_ms: u64) -> Result<Reply, Error> {
        let job = StorageJob::Read { group: GROUP, reads: vec![(Ticket(3), op)], now_ms, clock_ms: 0 };
        match self.perform(job) {
            StorageDone::Read { mut results, .. } if results.len() == 1 && results[0].0 == Ticket(3) => {
                results.remove(0).1
            }
            other => panic!("{other:?}"),
        }
    }

    fn page(&mut self, op: ReadOp, now_ms: u64) -> Page {
        match self.reply_to(op, now_ms) {
            Ok(Reply::Page(page)) => page,
            other => panic!("{other:?}"),
        }
    }

    /// Returns all pages of a scan.
    fn scan_all(&mut self, op: ReadOp) -> Vec<Page> {
        let mut pages = vec![self.page(op, 0)];
        while let Some(view) = pages.last().unwrap().next {
            pages.push(self.page(ReadOp::ScanNext { view }, 0));
        }
        pages
    }
}

fn scan(range: KeyRange, limit: u64, reverse: bool) -> ReadOp {
    ReadOp::Scan { bucket: BucketName::DEFAULT, range, limit, reverse, keys_only: false }
}

fn everything() -> ReadOp {
    scan(KeyRange::default(), 0, false)
}

/// Returns a worker with the keys `00000`, `00001`, …, `count` in all.
fn filled(count: usize) -> StorageWorker<MemoryStore> {
    let mut worker = worker(MemoryStore::new());
    let puts: Vec<_> = (0..count).map(|at| put("default", &format!("{at:05}"), format!("v{at}"))).collect();
    worker.apply_next(&puts);
    worker
}

fn keys(pages: &[Page]) -> Vec<String> {
    let key = |entry: &Entry| String::from_utf8(entry.key.to_vec()).unwrap();
    pages.iter().flat_map(|page| page.entries.iter().map(key)).collect()
}

fn numbers(range: impl Iterator<Item = usize>) -> Vec<String> {
    range.map(|at| format!("{at:05}")).collect()
}

#[test]
fn a_short_scan_is_one_page_without_a_view() {
    let mut worker = filled(10);
    let range = KeyRange::new(Some("00002".into()), Some("00005".into())).unwrap();
    let page = worker.page(scan(range.clone(), 0, false), 0);
    assert_eq!(keys(std::slice::from_ref(&page)), ["00002", "00003", "00004"]);
    assert_eq!((page.next, page.more, page.version.0), (None, false, 10));
    assert_eq!(page.entries[0].value, "v2");
    assert_eq!(keys(&[worker.page(scan(range, 2, true), 0)]), ["00004", "00003"]);
    let prefix = worker.page(scan(KeyRange::prefix("0000".into()).unwrap(), 0, false), 0);
    assert_eq!(prefix.entries.len(), 10);
}

#[test]
fn pages_have_all_keys_once_and_in_order() {
    let count = 2 * SCAN_PAGE_ENTRIES_MAX + 100;
    let mut worker = filled(count);
    let pages = worker.scan_all(everything());
    assert_eq!(pages.iter().map(|page| page.entries.len()).collect::<Vec<_>>(), [1024, 1024, 100]);
    assert_eq!(keys(&pages), numbers(0..count));
    let reversed = worker.scan_all(scan(KeyRange::default(), 0, true));
    assert_eq!(keys(&reversed), numbers((0..count).rev()));
    // No further page follows a page that ends with the last key.
    let mut exact = filled(SCAN_PAGE_ENTRIES_MAX);
    assert_eq!(exact.scan_all(everything()).len(), 1);
}

#[test]
fn the_last_page_tells_whether_the_limit_ended_the_scan() {
    let mut worker = filled(2000);
    for (limit, more) in
        [(1, true), (1023, true), (1024, true), (1500, true), (1999, true), (2000, false), (9999, false)]
    {
        for reverse in [false, true] {
            let pages = worker.scan_all(scan(KeyRange::default(), limit, reverse));
            assert_eq!(keys(&pages).len() as u64, limit.min(2000));
            assert_eq!(pages.last().map(|page| page.more), Some(more), "limit {limit}");
        }
    }
}

#[test]
fn a_page_has_a_limited_size_or_only_one_entry() {
    let mut worker = worker(MemoryStore::new());
    let value = Bytes::from(vec![7; SCAN_PAGE_BYTES_MAX / 2 - 100]);
    for at in ["a", "b", "c"] {
        worker.apply_next(&[put("default", at, value.clone())]);
    }
    worker.apply_next(&[put("default", "d", vec![7; VALUE_BYTES_MAX])]);
    let pages = worker.scan_all(everything());
    assert_eq!(pages.iter().map(|page| page.entries.len()).collect::<Vec<_>>(), [2, 1, 1]);
    let keys_only = ReadOp::Scan {
        bucket: BucketName::DEFAULT,
        range: KeyRange::default(),
        limit: 0,
        reverse: false,
        keys_only: true,
    };
    let page = worker.page(keys_only, 0);
    assert_eq!(keys(std::slice::from_ref(&page)), ["a", "b", "c", "d"]);
    assert!(page.entries.iter().all(|entry| entry.value.is_empty()));
}

#[test]
fn all_pages_show_the_same_state() {
    let mut worker = filled(1500);
    let first = worker.page(everything(), 0);
    worker.apply_next(&[put("default", "01499", "changed"), put("default", "99999", "new")]);
    let second = worker.page(ReadOp::ScanNext { view: first.next.unwrap() }, 0);
    assert_eq!(second.entries.len(), 1500 - 1024);
    assert_eq!(second.entries.last().unwrap().value, "v1499");
    assert_eq!(second.version, first.version);
}

#[test]
fn an_idle_view_is_closed_and_its_error_names_the_last_key() {
    let mut worker = filled(3000);
    let view = worker.page(everything(), 1000).next.unwrap();
    assert!(worker.reply_to(ReadOp::ScanNext { view }, 1000 + VIEW_IDLE_MS_MAX).is_ok(), "a read keeps the view open");
    let later = 1001 + 2 * VIEW_IDLE_MS_MAX;
    match worker.reply_to(ReadOp::ScanNext { view }, later) {
        Err(Error::Compacted(text)) => assert!(text.contains("start a new scan after key b\"02047\""), "{text}"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(worker.reply_to(ReadOp::ScanNext { view: ViewId::here(999) }, later), Err(Error::Compacted(_))));
}

#[test]
fn the_number_of_views_is_limited() {
    let mut worker = filled(1500);
    let views: Vec<_> = (0..VIEWS_MAX).map(|_| worker.page(everything(), 0).next.unwrap()).collect();
    assert!(matches!(worker.reply_to(everything(), 0), Err(Error::Overloaded(_))));
    assert!(worker.reply_to(scan(KeyRange::default(), 5, false), 0).is_ok(), "a short scan needs no view");
    assert_eq!(worker.reply_to(ReadOp::ScanEnd { view: views[0] }, 0), Ok(Reply::Done));
    assert_eq!(worker.reply_to(ReadOp::ScanEnd { view: views[0] }, 0), Ok(Reply::Done), "a second end is no error");
    assert!(worker.reply_to(everything(), 0).is_ok());
}

#[test]
fn a_new_scan_closes_the_most_idle_view() {
    let mut worker = filled(1500);
    let mut views: Vec<_> = (0..VIEWS_MAX).map(|_| worker.page(everything(), 0).next.unwrap()).collect();
    let stalled = views.remove(7);
    for view in views {
        // The view is replaced with a new one, because its next page would be the last.
        worker.reply_to(ReadOp::ScanEnd { view }, 10).unwrap();
        worker.page(everything(), 10);
    }
    assert!(matches!(worker.reply_to(everything(), VIEW_IDLE_MS_MIN - 1), Err(Error::Overloaded(_))));
    assert!(worker.page(everything(), VIEW_IDLE_MS_MIN).next.is_some());
    match worker.reply_to(ReadOp::ScanNext { view: stalled }, VIEW_IDLE_MS_MIN) {
        Err(Error::Compacted(text)) => assert!(text.contains("start a new scan after key b\"01023\""), "{text}"),
        other => panic!("{other:?}"),
    }
    assert!(
        matches!(worker.reply_to(everything(), VIEW_IDLE_MS_MIN + 9), Err(Error::Overloaded(_))),
        "the other views were read recently"
    );
}

#[test]
fn a_get_with_a_limit_returns_no_larger_reply() {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[put("default", "k", "value")]);
    let get = |bytes_max| ReadOp::Get { bucket: BucketName::DEFAULT, key: key("k"), bytes_max };
    assert!(matches!(worker.reply_to(get(6), 0), Ok(Reply::Entry(Some(entry))) if entry.value == "value"));
    assert_eq!(worker.reply_to(get(5), 0), Ok(Reply::TooLarge { bytes: 6, read: get(5).into() }));
    let absent = ReadOp::Get { bucket: BucketName::DEFAULT, key: key("x"), bytes_max: 0 };
    assert_eq!(worker.reply_to(absent, 0), Ok(Reply::Entry(None)));
    let many = |bytes_max| ReadOp::GetMany { bucket: BucketName::DEFAULT, keys: vec![key("k"); 3], bytes_max };
    assert!(matches!(worker.reply_to(many(18), 0), Ok(Reply::Entries(entries)) if entries.len() == 3));
    assert_eq!(worker.reply_to(many(17), 0), Ok(Reply::TooLarge { bytes: 18, read: many(17).into() }));
}

#[test]
fn a_scan_of_a_missing_bucket_is_refused() {
    let mut worker = filled(1);
    let op = ReadOp::Scan { bucket: name("b"), range: KeyRange::default(), limit: 0, reverse: false, keys_only: false };
    assert_eq!(worker.reply_to(op, 0), Err(Error::BucketNotFound("b".to_owned())));
}

#[test]
fn entries_are_in_the_order_of_the_requested_keys() {
    let mut worker = filled(3);
    let get = |at| ReadOp::get(BucketName::DEFAULT, key(at));
    let value = |reply| match reply {
        Ok(Reply::Entry(entry)) => entry.map(|entry: Entry| entry.value),
        other => panic!("{other:?}"),
    };
    assert_eq!(value(worker.reply_to(get("00001"), 0)), Some("v1".into()));
    assert_eq!(value(worker.reply_to(get("x"), 0)), None);
    let many = ReadOp::get_many(BucketName::DEFAULT, vec![key("00002"), key("x"), key("00000"), key("00002")]);
    let Ok(Reply::Entries(entries)) = worker.reply_to(many, 0) else { panic!("no entries") };
    let values: Vec<_> = entries.iter().map(|entry| entry.as_ref().map(|entry| entry.value.clone())).collect();
    assert_eq!(values, [Some("v2".into()), None, Some("v0".into()), Some("v2".into())]);
}

#[test]
fn the_keys_of_a_bucket_are_counted_up_to_a_limit() {
    let mut worker = filled(KEYS_COUNTED_MAX);
    worker.apply_next(&[create("b1"), create("b2"), put("b1", "key", "value")]);
    let describe = |bucket: &str| ReadOp::DescribeBucket { bucket: name(bucket) };
    let mut info = |op| match worker.reply_to(op, 0) {
        Ok(Reply::Buckets(buckets)) => buckets,
        other => panic!("{other:?}"),
    };
    assert_eq!(info(describe("default"))[0].keys_estimate, KEYS_COUNTED_MAX as u64);
    let b1 = &info(describe("b1"))[0];
    assert_eq!((b1.keys_estimate, b1.bytes_estimate, b1.max_bytes, b1.created_ms), (1, 8, None, 5));
    assert_eq!(b1.created_version.0, KEYS_COUNTED_MAX as u64 + 1);
    let listed = info(ReadOp::ListBuckets { prefix: "b".to_owned() });
    assert_eq!(listed.iter().map(|info| info.name.as_str()).collect::<Vec<_>>(), ["b1", "b2"]);
    let all = info(ReadOp::ListBuckets { prefix: String::new() });
    assert!(all.iter().all(|info| info.name != BucketName::DEFAULT || info.keys_estimate < KEYS_COUNTED_MAX as u64));
    worker.apply_next(&[put("default", "one more", "")]);
    let Ok(Reply::Buckets(more)) = worker.reply_to(describe("default"), 0) else { panic!("no bucket") };
    assert_eq!(more[0].keys_estimate, KEYS_COUNTED_MAX as u64, "a lower bound");
    assert!(matches!(worker.reply_to(describe("none"), 0), Err(Error::BucketNotFound(_))));
}
