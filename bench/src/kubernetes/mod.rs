//! Sends what kube-apiserver sends, through etcd's API. Like its calls, these go to all nodes in turn.

mod steady;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use clap::{Args, ValueEnum};
use drey_etcd_api::{
    Compare, CompareTarget, HeaderResponse, KeyValue, LeaseGrantRequest, LeaseRequest, LeaseResponse, PutRequest,
    RangeRequest, RangeResponse, RequestOp, RevisionRequest, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use drey_load::generator::runtime;
use drey_load::grpc::{Link, Messages, write_message};
use drey_load::{Access, Error};
use prost::Message;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinSet;

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// The size of a page of kube-apiserver's lists.
const PAGE_KEYS: i64 = 500;
/// The number of puts in a transaction that fills the store.
const FILL_KEYS: usize = 64;
/// The sizes of objects, in eighths of their mean. With 8 KiB, they range from a Lease over Pods to a large ConfigMap.
const SIZE_EIGHTHS: [usize; 8] = [1, 1, 2, 4, 6, 8, 10, 32];
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const LEASE_S: i64 = 10;
/// The number of keep-alives that are sent together.
const KEEP_ALIVES: usize = 100;

/// The kind of load.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shape {
    /// Put each key once
    Fill,
    /// Update keys if their revision is unchanged, until a watcher has all events with their previous values
    Updates,
    /// Get single keys
    Gets,
    /// List all keys once, in pages with counts
    List,
    /// Keep one lease of ten seconds alive for each key, three times in that time
    Leases,
    /// Update random keys, beside a watcher, paged lists with counts, and regular compactions
    Steady,
}

/// The cluster and the load.
#[derive(Args, Clone, Debug)]
pub struct KubernetesArgs {
    shape: Shape,
    /// Addresses of the nodes of drey or etcd
    #[arg(long = "server", value_name = "ADDR[,ADDR]", value_delimiter = ',', default_value = "127.0.0.1:9000")]
    endpoints: Vec<String>,
    /// Number of clients; each waits for a reply before its next request
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    /// Number of different keys
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    key_count: u32,
    /// Size of a value
    #[arg(long, value_name = "BYTES", default_value_t = 1_024)]
    value_size: u16,
    /// Vary the sizes of values as those of objects do, with --value-size as their mean
    #[arg(long)]
    varied: bool,
    /// The resource whose objects the keys are
    #[arg(long, default_value = "leases")]
    resource: String,
    /// Updates a second of the shape `steady`; without it, as many as the store takes
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Duration of the measurement
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    duration: Duration,
}

#[derive(Clone)]
struct Client {
    args: KubernetesArgs,
    links: Vec<Link>,
    number: usize,
    /// All clients share this count, as in gRPC's balancer. Otherwise they would all call the same
    /// node at the same time.
    calls: Arc<AtomicUsize>,
    rng: SmallRng,
}

/// The result of a load.
#[derive(Clone, Copy, Debug, serde::Serialize)]
#[non_exhaustive]
pub struct KubernetesSummary {
    /// The keys or leases that it has handled in a second.
    pub ops_per_second: f64,
    /// The p99 of the updates of the shape `steady`.
    pub p99_ms: Option<f64>,
}

/// Runs the load on the calling thread. Returns the keys or leases that it has handled in a second.
/// Fails at the first wrong response.
pub fn kubernetes(args: KubernetesArgs) -> Result<f64, Error> {
    Ok(kubernetes_summary(args)?.ops_per_second)
}

/// Like [`kubernetes`], with all figures.
pub fn kubernetes_summary(args: KubernetesArgs) -> Result<KubernetesSummary, Error> {
    let mut p99_ms = None;
    let measured = runtime()?.block_on(async {
        let mut links = Vec::new();
        for endpoint in &args.endpoints {
            links.push(Link::connect(endpoint, &Access::default()).await?);
        }
        let (shape, began) = (args.shape, Instant::now());
        let mut client = Client { args, links, number: 0, calls: Arc::default(), rng: SmallRng::seed_from_u64(0) };
        match shape {
            Shape::Fill => Ok((client.together(Client::fill).await?, began)),
            Shape::Updates => client.watched_updates().await,
            Shape::Gets => Ok((client.together(Client::gets).await?, began)),
            Shape::List => Ok((client.list(client.prefix_end(), drop).await?, began)),
            Shape::Leases => Ok((client.together(Client::leases).await?, began)),
            Shape::Steady => {
                let (latencies, began) = client.steady().await?;
                p99_ms = latencies.get(latencies.len() * 99 / 100).map(|p99| 1e3 * p99.as_secs_f64());
                Ok((latencies.len(), began))
            }
        }
    });
    let (count, began) = measured.map_err(|error| Error::io("a call of etcd's API", error))?;
    Ok(KubernetesSummary { ops_per_second: count as f64 / began.elapsed().as_secs_f64(), p99_ms })
}

fn ensure(holds: bool, what: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(what)) }
}

async fn next<A: Message + Default>(messages: &mut Messages) -> io::Result<A> {
    Ok(A::decode(messages.next().await.map_err(io::Error::other)?)?)
}

impl Client {
    fn prefix(&self) -> Bytes {
        format!("/registry/{}/", self.args.resource).into()
    }

    fn prefix_end(&self) -> Bytes {
        format!("/registry/{}0", self.args.resource).into()
    }

    fn key(&self, number: u32) -> Bytes {
        format!("/registry/{}/node-{number:010}", self.args.resource).into()
    }

    fn random_key(&mut self) -> Bytes {
        let number = self.rng.random_range(0..self.args.key_count);
        self.key(number)
    }

    fn link(&self) -> &Link {
        &self.links[self.calls.fetch_add(1, Ordering::Relaxed) % self.links.len()]
    }

    async fn call<A: Message + Default>(&mut self, method: &'static str, request: &impl Message) -> io::Result<A> {
        self.link().ask(method, request).await.map_err(io::Error::other)
    }

    async fn stream(&mut self, method: &'static str, requests: &[impl Message]) -> io::Result<Messages> {
        let body: Vec<Bytes> = requests.iter().map(|request| write_message(request, &mut BytesMut::new())).collect();
        let link = self.link();
        link.connection().await.stream(link.request(method), body.concat().into()).await.map_err(io::Error::other)
    }

    /// Runs all clients, and adds their counts.
    async fn together<F>(&self, run: impl Fn(Client) -> F) -> io::Result<usize>
    where
        F: Future<Output = io::Result<usize>> + Send + 'static,
    {
        let client = |number| Client { number, rng: SmallRng::seed_from_u64(number as u64), ..self.clone() };
        (0..self.args.clients.into()).map(client).map(run).collect::<JoinSet<_>>().join_all().await.into_iter().sum()
    }

    fn own<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        all.skip(self.number).step_by(self.args.clients.into()).collect()
    }

    fn put(&mut self, key: Bytes, lease: i64) -> RequestOp {
        let eighths = if self.args.varied { SIZE_EIGHTHS[self.rng.random_range(0..SIZE_EIGHTHS.len())] } else { 8 };
        let mut value = vec![0u8; usize::from(self.args.value_size) * eighths / 8];
        self.rng.fill(&mut value[..]);
        RequestOp {
            request_put: Some(PutRequest { key, value: value.into(), lease, ..Default::default() }),
            ..Default::default()
        }
    }

    async fn fill(mut self) -> io::Result<usize> {
        let (all, mut count) = (self.args.key_count, 0);
        for first in self.own((0..all).step_by(FILL_KEYS)) {
            let success: Vec<_> = (first..all).take(FILL_KEYS).map(|number| self.put(self.key(number), 0)).collect();
            count +=
                self.call::<TxnResponse>(TXN, &TxnRequest { success, ..TxnRequest::default() }).await?.responses.len();
        }
        Ok(count)
    }

    async fn gets(mut self) -> io::Result<usize> {
        let (end, mut count) = (Instant::now() + self.args.duration, 0);
        while Instant::now() < end {
            let get = RangeRequest { key: self.random_key(), ..Default::default() };
            ensure(self.call::<RangeResponse>(RANGE, &get).await?.count == 1, "a key is missing: run `fill` first")?;
            count += 1;
        }
        Ok(count)
    }

    async fn list(&mut self, range_end: Bytes, mut take: impl FnMut(KeyValue)) -> io::Result<usize> {
        let mut request = RangeRequest { key: self.prefix(), range_end, limit: PAGE_KEYS, ..RangeRequest::default() };
        let mut count = 0;
        loop {
            let page: RangeResponse = self.call(RANGE, &request).await?;
            ensure(
                count as i64 + page.count == i64::from(self.args.key_count),
                "a count is not what --key-count says",
            )?;
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            request.key = page.kvs.last().map(|last| [&last.key[..], &[0]].concat().into()).unwrap_or_default();
            count += page.kvs.len();
            page.kvs.into_iter().for_each(&mut take);
            if !page.more {
                return Ok(count);
            }
        }
    }

    /// Watches all keys with their previous values. Returns the number of events so far, which ends with the watch.
    async fn watch_all(&mut self) -> io::Result<watch::Receiver<usize>> {
        let create = WatchCreateRequest {
            key: self.prefix(),
            range_end: self.prefix_end(),
            prev_kv: true,
            progress_notify: true,
            ..Default::default()
        };
        let create = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
        let mut responses = self.stream("/etcdserverpb.Watch/Watch", &[create]).await?;
        next::<WatchResponse>(&mut responses).await?;
        let (events, seen) = watch::channel(0);
        tokio::spawn(async move {
            while let Ok(WatchResponse { events: new, canceled: false, .. }) = next(&mut responses).await {
                events.send_modify(|count| *count += new.len());
            }
        });
        Ok(seen)
    }

    /// Gives a key a new value if it still has this revision.
    async fn update(&mut self, key: Bytes, mod_revision: i64) -> io::Result<TxnResponse> {
        let compare =
            Compare { target: CompareTarget::Mod.into(), key: key.clone(), mod_revision, ..Default::default() };
        let get = RequestOp {
            request_range: Some(RangeRequest { key: key.clone(), ..Default::default() }),
            ..Default::default()
        };
        let update = TxnRequest { compare: vec![compare], success: vec![self.put(key, 0)], failure: vec![get] };
        self.call(TXN, &update).await
    }

    async fn watched_updates(&mut self) -> io::Result<(usize, Instant)> {
        let mut known = Vec::new();
        self.list(self.key(self.args.key_count), |found| {
            known.push((Bytes::copy_from_slice(&found.key), found.mod_revision))
        })
        .await?;
        let latest = known.iter().map(|(_, revision)| *revision).max().unwrap_or_default();
        // Each measurement pays for the compaction of the one before. It may be compacted already.
        drop(self.call::<HeaderResponse>(COMPACT, &RevisionRequest { revision: latest }).await);
        let mut seen = self.watch_all().await?;
        let began = Instant::now();
        let updates = |client: Client| {
            let own = client.own(known.iter()).into_iter().cloned().collect();
            client.updates(own)
        };
        let count = self.together(updates).await?;
        ensure(seen.wait_for(|seen| *seen >= count).await.is_ok(), "the watch has ended").map(|()| (count, began))
    }

    async fn updates(mut self, mut own: Vec<(Bytes, i64)>) -> io::Result<usize> {
        let (end, mut count) = (Instant::now() + self.args.duration, 0);
        while Instant::now() < end && !own.is_empty() {
            let place = self.rng.random_range(0..own.len());
            let (key, mod_revision) = own[place].clone();
            let response = self.update(key, mod_revision).await?;
            ensure(response.succeeded, "somebody else has changed a key")?;
            (own[place].1, count) = (response.header.unwrap_or_default().revision, count + 1);
        }
        Ok(count)
    }

    async fn leases(mut self) -> io::Result<usize> {
        let (end, mut leases, mut count) = (Instant::now() + self.args.duration, Vec::new(), 0);
        for number in self.own(0..self.args.key_count) {
            let grant = LeaseGrantRequest { ttl: LEASE_S, id: 0 };
            let LeaseResponse { id, .. } = self.call("/etcdserverpb.Lease/LeaseGrant", &grant).await?;
            let success = vec![self.put(format!("/sessions/{number}").into(), id)];
            self.call::<TxnResponse>(TXN, &TxnRequest { success, ..TxnRequest::default() }).await?;
            leases.push(LeaseRequest { id, keys: false });
        }
        let mut turns = tokio::time::interval(Duration::from_secs(LEASE_S as u64) / 3);
        while turns.tick().await.into_std() < end {
            for some in leases.chunks(KEEP_ALIVES) {
                let mut responses = self.stream("/etcdserverpb.Lease/LeaseKeepAlive", some).await?;
                for _ in some {
                    ensure(next::<LeaseResponse>(&mut responses).await?.ttl == LEASE_S, "a lease has expired")?;
                }
                count += some.len();
            }
        }
        Ok(count)
    }
}
