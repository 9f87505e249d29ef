//! Where idle workers wait, and how the gateway learns of new jobs.
//!
//! ```text
//! runner ─ Watch: "this queue has got jobs" ─► one waiting worker takes ─► it leaves, and wakes the next one
//! ```
//!
//! A job wakes one worker for its tenant, and one for all tenants. So the cost of a job does not grow with the idle workers.
//! The gateway has one `Watch` open at each partition, but only if the application has jobs. The partitions that respond
//! are the ones that a worker for all tenants asks.

use cloudlysis_backends::upstream::{Call, Retry, Upstream, stores_of};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_io_nats::task;
use cloudlysis_process::application::CurrentApp;
use cloudlysis_proto::job::{WatchRequest, WatchResponse};
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

/// After this time, the addresses of the runners and the application are read again.
const ROUND: Duration = Duration::from_secs(2);

/// A partition that has not responded this long after the end of its wait is left out.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The pause before a runner that has refused or failed is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// An effect, and a tenant or all of them.
type QueueKey = (Name, Option<TenantId>);

/// A partition whose runner responds.
#[derive(Debug)]
struct Owner {
    node: Upstream,
    /// The last entry of its log that woke workers.
    sequence: u64,
    heard_at: Instant,
}

#[derive(Debug, Default)]
pub(in crate::gateway) struct Queues {
    waiting: Mutex<HashMap<QueueKey, Weak<Notify>>>,
    /// By the id of their log.
    owners: Mutex<BTreeMap<u64, Owner>>,
    turn: AtomicUsize,
}

/// The place of a worker among those that wait for the same jobs.
pub(super) struct Place(Arc<Notify>);

impl Place {
    /// Returns when the queue may have a job. A wake-up before the call is not lost.
    pub(super) async fn woken(&self) {
        self.0.notified().await;
    }
}

/// The queue may have more jobs than this worker has taken.
impl Drop for Place {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queues {
    /// Starts a task that follows the runners until the queues are dropped.
    pub(in crate::gateway) fn follow(runners: Vec<Upstream>, app: CurrentApp) -> Arc<Self> {
        let queues = Arc::new(Self::default());
        let weak = Arc::downgrade(&queues);

        task::spawn(async move {
            while let Some(queues) = weak.upgrade() {
                if app().jobs().next().is_none() {
                    drop(queues);
                    sleep(ROUND / 2).await;
                    continue;
                }

                let began = Instant::now();
                let nodes = runners.iter().flat_map(Upstream::each_address);
                join_all(nodes.map(|node| queues.follow_runner(node, began + ROUND))).await;
                locked(&queues.owners).retain(|_, owner| owner.heard_at >= began);
                locked(&queues.waiting).retain(|_, workers| workers.strong_count() > 0);
                sleep_until(began + RETRY_AFTER).await;
            }
        });
        queues
    }

    pub(super) fn join(&self, key: QueueKey) -> Place {
        let mut waiting = locked(&self.waiting);
        let entry = waiting.entry(key).or_default();
        let workers = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&workers);
        Place(workers)
    }

    /// The partitions that respond. They take turns at being the first.
    pub(super) fn partitions(&self) -> Vec<Upstream> {
        let mut nodes = Vec::from_iter(locked(&self.owners).values().map(|owner| owner.node.clone()));
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(nodes.len());
        nodes.rotate_left(first.unwrap_or(0));
        nodes
    }

    /// A runner with several partitions names their stores, and each is followed.
    async fn follow_runner(&self, node: Upstream, until: Instant) {
        let Some(stores) = self.follow_partition(&node, until).await else { return };
        let partitions = Vec::from_iter(stores.iter().map(|store| node.clone().of_store(store)));
        join_all(partitions.iter().map(|partition| self.follow_partition(partition, until))).await;
    }

    /// Returns early with the names of the stores if the node has several.
    async fn follow_partition(&self, node: &Upstream, until: Instant) -> Option<Vec<String>> {
        let mut log = None;
        while Instant::now() < until {
            let status = match self.watch(node, until).await {
                Ok(news) => {
                    log = Some(news.log);
                    self.on_news(node, &news);
                    continue;
                }
                Err(status) => status,
            };

            if let Some(stores) = stores_of(&status) {
                return Some(stores);
            }
            if let Some(log) = log.take() {
                locked(&self.owners).remove(&log);
            }
            // A runner that only runs sagas has no jobs.
            let may_recover = status.code() != Code::Unimplemented;
            sleep_until(if may_recover { until.min(Instant::now() + RETRY_AFTER) } else { until }).await;
        }
        None
    }

    async fn watch(&self, node: &Upstream, until: Instant) -> Result<WatchResponse, Status> {
        let wait = until.saturating_duration_since(Instant::now());
        let request = WatchRequest {
            seen: locked(&self.owners).iter().map(|(log, owner)| (*log, owner.sequence)).collect(),
            // Rounded up, so that the response does not come before the end of the round.
            wait_ms: u64::try_from(wait.as_millis()).unwrap_or_default() + 1,
        };

        // The short deadline is ours, so a timeout must not open the circuit breaker for other requests.
        let call = Call { is_shortened: true, ..Call::within(wait + SILENCE_MAX) };
        node.call("/runner.gateway.v1.JobService/Watch", &request, Retry::IfNotSent, call).await
    }

    fn on_news(&self, node: &Upstream, news: &WatchResponse) {
        let owner = Owner { node: node.clone(), sequence: news.sequence, heard_at: Instant::now() };
        locked(&self.owners).insert(news.log, owner);

        let waiting = locked(&self.waiting);
        let wake = |workers: &Weak<Notify>| workers.upgrade().iter().for_each(|workers| workers.notify_one());
        if news.anywhere {
            return waiting.values().for_each(wake);
        }

        for queue in &news.queues {
            let (Ok(effect), Ok(tenant)) = (Name::parse(&queue.effect), TenantId::parse(&queue.tenant_id))
            else {
                continue;
            };
            let keys = [(effect.clone(), Some(tenant)), (effect, None)];
            keys.iter().filter_map(|key| waiting.get(key)).for_each(wake);
        }
    }
}
