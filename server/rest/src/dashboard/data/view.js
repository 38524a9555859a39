// The view "Data": the list of buckets, or a single bucket.

import { showBucket } from "./bucket.js";
import { showBuckets } from "./buckets.js";

export function open(main, signal, first) {
  let bucket;
  let shown = new AbortController();
  let navigate;
  signal.addEventListener("abort", () => shown.abort());
  const move = ({ path, query }) => {
    const [next = ""] = path;
    if (next === bucket) return navigate?.({ query });
    shown.abort();
    shown = new AbortController();
    bucket = next;
    navigate = bucket ? showBucket(main, shown.signal, bucket, query) : showBuckets(main, shown.signal);
  };
  move(first);
  return move;
}
