//! The part of a process in the list of members: it registers itself, and detects the failures of others.
//!
//! Only a process that can have peers registers. Each process with an aggregate node is a failure detector, but only one with peers
//! judges other processes. [`cloudlysis_core::members`] has the rules.

use crate::peers::Peers;
use cloudlysis_core::members::{Detected, Detector, Kind, Member, State};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::members::{Applicant, Members};
use cloudlysis_io_nats::task;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::telemetry;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// A stop does not wait longer for a broker that is away.
const RECORD_STOP_WITHIN: Duration = Duration::from_secs(1);
/// A warning names at most this number of members.
const NAMED_MAX: usize = 5;

pub(crate) struct Membership {
    broker: JetStreamClient,
    members: Members,
    /// This process, if it has registered.
    own: Option<Applicant>,
    absent: watch::Sender<Vec<String>>,
    detection: Option<JoinHandle<()>>,
}

impl Membership {
    pub(crate) fn new(broker: &JetStreamClient) -> Self {
        Self {
            broker: broker.clone(),
            members: Members::new(broker.clone()),
            own: None,
            absent: watch::Sender::default(),
            detection: None,
        }
    }

    /// Registers this process. From then on, a deployment waits for it.
    pub(crate) async fn register(&mut self, url: &str, store: &str) {
        let own = Applicant { kind: Kind::Process, name: url.to_owned(), store: store.to_owned() };
        let own = self.own.insert(own);

        // A full broker stores no deployment either. Each look repeats the registration.
        while let Err(ErasureError::NoResponse) = self.members.register(own, State::Active).await {
            sleep(RETRY_AFTER).await;
        }
    }

    /// Begins to look for absent members.
    pub(crate) fn detect_failures(&mut self, peers: Option<&Arc<Peers>>) {
        // The NATS user of a separate runner may not create the bucket.
        let erasures = AggregateErasures::new(self.broker.clone());
        task::spawn(async move { drop(erasures.create_bucket().await) });

        let observer = Observer {
            members: self.members.clone(),
            own: self.own.clone(),
            peers: peers.map(Arc::downgrade).unwrap_or_default(),
            detector: Detector::default(),
            clock: Clock::default(),
            has_retired_replaced: false,
        };
        self.detection = Some(task::spawn(observer.run(self.absent.clone())));
    }

    /// The warning of `/ready` about absent members.
    pub(crate) fn findings(&self) -> impl Fn() -> Findings + Send + Sync + use<> {
        let absent = self.absent.subscribe();
        move || Findings { not_ready: Vec::new(), warnings: Vec::from_iter(warning(&absent.borrow())) }
    }

    /// Records that this process has stopped, so that no deployment waits for it. Its roles must have ended.
    pub(crate) async fn stop(self) {
        if let Some(detection) = self.detection {
            detection.abort();
            drop(detection.await);
        }
        if let Some(own) = &self.own {
            drop(timeout(RECORD_STOP_WITHIN, self.members.register(own, State::Stopped)).await);
        }
    }
}

fn warning(absent: &[String]) -> Option<String> {
    let named = absent[..absent.len().min(NAMED_MAX)].join(", ");
    let more = if absent.len() > NAMED_MAX { " and more" } else { "" };

    (!absent.is_empty())
        .then(|| format!("members are absent: {named}{more}; start them, or use `cloudlysis member retire`"))
}

struct Observer {
    members: Members,
    own: Option<Applicant>,
    peers: Weak<Peers>,
    detector: Detector,
    clock: Clock,
    has_retired_replaced: bool,
}

impl Observer {
    async fn run(mut self, absent: watch::Sender<Vec<String>>) {
        loop {
            telemetry::absent_members(absent.borrow().len());
            sleep(LOOK_EVERY).await;

            match self.look().await {
                Ok(names) => drop(absent.send_replace(names)),
                Err(error) => tracing::debug!(%error, "the members are unknown"),
            }
        }
    }

    /// Records the timeouts, and returns the names of the absent members.
    async fn look(&mut self) -> Result<Vec<String>, ErasureError> {
        let mut missing = self.members.without_consumer().await?;
        self.register_again(&missing).await?;
        self.retire_replaced(&missing).await?;

        missing.retain(|member| member.registration.kind != Kind::Process || self.is_unheard(member));
        let Detected { timeouts, absent } = self.detector.look(self.clock.now(), &missing);
        for timeout in timeouts {
            if self.members.replace(&timeout).await? {
                let member = timeout.registration;
                tracing::warn!(member = member.name, state = %member.state, "a member has timed out");
            }
        }
        Ok(absent)
    }

    /// Others may have taken this process for absent, or retired it.
    async fn register_again(&self, members: &[Member]) -> Result<(), ErasureError> {
        let Some(own) = &self.own else { return Ok(()) };
        let is_own = |member: &&Member| {
            member.registration.kind == Kind::Process && member.registration.store == own.store
        };

        if members.iter().find(is_own).is_none_or(|member| member.registration.state != State::Active) {
            self.members.register(own, State::Active).await?;
        }
        Ok(())
    }

    /// Retires the earlier processes at this address. Only once: two live processes with one address would retire each
    /// other for ever.
    async fn retire_replaced(&mut self, members: &[Member]) -> Result<(), ErasureError> {
        let Some(own) = self.own.as_ref().filter(|_| !self.has_retired_replaced) else { return Ok(()) };

        for member in
            members.iter().filter(|member| member.registration.is_replaced_by(&own.name, &own.store))
        {
            self.members.retire(member, "another process has its address").await?;
        }
        self.has_retired_replaced = true;
        Ok(())
    }

    fn is_unheard(&self, process: &Member) -> bool {
        let url = &process.registration.name;
        let peers = self.peers.upgrade().filter(|_| self.own.is_some());
        peers.is_some_and(|peers| peers.own_url() != url && !peers.urls().borrow().contains(url))
    }
}
