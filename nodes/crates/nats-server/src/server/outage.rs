//! The broker during an outage of its store: JetStream is not available, core NATS continues, and the store is retried.
//!
//! An attempt blocks the broker. Therefore the pause after it is several times as long as the attempt itself.

use super::memory::MemoryStore;
use super::shell::{Shell, checks};
use cloudlysis_log_store::LogStore;
use cloudlysis_machine::store::Store;
use cloudlysis_machine::{Driver, Halt, InjectedFaults, StoreError};
use cloudlysis_nats_core::server::{Config, Input, StoreWork};
use std::time::Duration;
use tokio::time::Instant;

/// The minimum pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause is this many times as long as the last attempt.
const PAUSE_SHARE: u32 = 4;

/// A store that can be restored after a failure.
pub(super) trait Revive: Store {
    /// Makes the store usable again.
    ///
    /// # Errors
    /// If the disk still fails.
    fn revive(&mut self) -> Result<(), StoreError>;

    /// Ends work in the background, so that it does not delay an orderly stop.
    fn stop_threads(&mut self) {}

    /// Does a small step of the work that must go on while nothing is committed.
    fn maintain(&mut self) {}

    /// Does a small step of the compression of older data.
    fn compress(&mut self) {}
}

impl Revive for LogStore {
    fn revive(&mut self) -> Result<(), StoreError> {
        Self::revive(self)
    }

    fn stop_threads(&mut self) {
        self.stop_verification();
    }

    fn compress(&mut self) {
        Self::compress(self);
    }

    fn maintain(&mut self) {
        // If the error has made the store unusable, the next turn fails too, and begins the outage.
        if let Err(error) = Self::maintain(self).and_then(|_| self.remove_erased(Instant::now().into_std())) {
            tracing::debug!(%error, "cannot maintain the broker's log");
        }
    }
}

impl Revive for MemoryStore {
    fn revive(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A running outage, with the time of the next attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Outage {
    error: StoreError,
    began: Instant,
    due: Instant,
}

impl Outage {
    /// Waits for the next attempt. Without an outage, it waits forever.
    pub(super) async fn due(outage: Option<&Self>) {
        match outage {
            Some(outage) => tokio::time::sleep_until(outage.due).await,
            None => std::future::pending().await,
        }
    }

    pub(super) const fn error(&self) -> StoreError {
        self.error
    }
}

impl<S: Revive> Shell<S> {
    /// Continues without the store, and refuses the inputs for JetStream of the failed turn.
    pub(super) fn suspend(&mut self, error: StoreError, work: Vec<StoreWork>) -> Result<(), Halt> {
        tracing::error!(fault = %error, "JetStream is unavailable: its store failed; core NATS continues");

        // A broker without JetStream replaces the failed one, and takes over its clients.
        let before = Box::new(self.driver.machine().hand_over());
        let config = Config { jetstream: None, ..self.config.clone() };
        self.driver = Driver::recover(config, &mut MemoryStore::default(), checks(), InjectedFaults::NONE)?;
        let began = Instant::now();
        self.outage = Some(Outage { error, began, due: began + PAUSE_MIN });

        let inputs = [Input::StoreFailed { before, error }].into_iter();
        let inputs = inputs.chain(work.into_iter().map(Input::WithStore));
        let released = self.driver.turn_without_store(self.clock.now(), inputs)?;
        // JetStream is disabled, so there is no work for it.
        drop(self.perform(released));
        Ok(())
    }

    /// Recovers JetStream from the store if the store works again.
    pub(super) fn resume(&mut self) -> Result<(), Halt> {
        let Some(outage) = self.outage else { return Ok(()) };
        let attempt_start = Instant::now();
        match self.recover_store() {
            Ok(work) => {
                self.outage = None;
                let ms = outage.began.elapsed().as_millis();
                tracing::warn!(after_ms = ms, "JetStream is available again: its store accepts writes");
                self.run_jetstream(work)
            }
            Err(Halt::Store(error)) => {
                let pause = PAUSE_MIN.max(attempt_start.elapsed() * PAUSE_SHARE);
                self.outage = Some(Outage { error, due: Instant::now() + pause, ..outage });
                Ok(())
            }
            Err(halt) => Err(halt),
        }
    }

    /// Replaces the broker by one that is recovered from the store. After an error, the current one continues.
    fn recover_store(&mut self) -> Result<Vec<StoreWork>, Halt> {
        self.store.revive()?;
        let mut driver =
            Driver::recover(self.config.clone(), &mut self.store, checks(), InjectedFaults::NONE)?;
        let before = Box::new(self.driver.machine().hand_over());
        let released = driver.turn(&mut self.store, self.clock.now(), [Input::StoreRecovered { before }])?;
        self.driver = driver;
        Ok(self.perform(released))
    }
}

#[cfg(test)]
mod tests {
    use super::super::listener::Addresses;
    use super::super::options::{JetStream, Listen, Options, Store as JetStreamStatistics};
    use super::super::{Command, StartError, serve};
    use super::*;
    use cloudlysis_machine::store::{ReadTxn, Table, Txn, Visit, WriteBatch};
    use cloudlysis_nats_core::nats::auth::GLOBAL_ACCOUNT;
    use std::cell::Cell;
    use std::net::SocketAddr;
    use std::rc::Rc;
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpStream;
    use tokio::sync::{mpsc, oneshot};
    use tokio::task::LocalSet;

    type Fault = Rc<Cell<Option<StoreError>>>;

    /// A store that fails while a fault is set.
    struct Flaky(MemoryStore, Fault);

    struct FlakyTxn<T>(T, Fault);

    fn check_fault(fault: &Fault) -> Result<(), StoreError> {
        fault.get().map_or(Ok(()), Err)
    }

    impl Store for Flaky {
        type Txn<'s> = FlakyTxn<<MemoryStore as Store>::Txn<'s>>;

        fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
            Ok(FlakyTxn(self.0.begin()?, Rc::clone(&self.1)))
        }
    }

    impl Revive for Flaky {
        fn revive(&mut self) -> Result<(), StoreError> {
            check_fault(&self.1)
        }
    }

    impl<T: Txn> ReadTxn for FlakyTxn<T> {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
            self.0.get(table, key)
        }

        fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
            self.0.scan(table, from, visit)
        }
    }

    impl<T: Txn> Txn for FlakyTxn<T> {
        fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
            self.0.apply(batch)
        }

        fn commit(self) -> Result<(), StoreError> {
            check_fault(&self.1)?;
            self.0.commit()
        }
    }

    struct Client(BufReader<TcpStream>);

    impl Client {
        /// Connects a client with a subscription to one subject.
        async fn connect(address: SocketAddr, subject: &str) -> Self {
            let mut client = Self(BufReader::new(TcpStream::connect(address).await.expect("connected")));
            client.send(&format!("CONNECT {{\"verbose\":false}}\r\nSUB {subject} 1\r\nPING\r\n")).await;
            while client.line().await != "PONG" {}
            client
        }

        async fn send(&mut self, text: &str) {
            self.0.get_mut().write_all(text.as_bytes()).await.expect("sent");
        }

        async fn line(&mut self) -> String {
            let mut line = String::new();
            assert_ne!(self.0.read_line(&mut line).await.expect("a line"), 0, "the connection was closed");
            line.trim_end().to_owned()
        }

        /// The payload of the next message.
        async fn message(&mut self) -> String {
            let line = self.line().await;
            let bytes = line.rsplit(' ').next().and_then(|bytes| bytes.parse().ok());
            let mut payload = vec![0; bytes.unwrap_or_else(|| panic!("{line}"))];
            self.0.read_exact(&mut payload).await.expect("a payload");
            assert_eq!(self.line().await, "");
            String::from_utf8(payload).expect("text")
        }

        async fn request(&mut self, subject: &str, payload: &str) -> String {
            self.send(&format!("PUB {subject} inbox {}\r\n{payload}\r\n", payload.len())).await;
            self.message().await
        }
    }

    fn options() -> Options {
        let jetstream = JetStream {
            store: JetStreamStatistics::Memory,
            account: GLOBAL_ACCOUNT.to_owned(),
            domain: None,
            encryption: None,
            memory_bytes_max: None,
            storage_bytes_max: None,
            request_batch_max: None,
        };
        Options { jetstream: Some(jetstream), ..Options::on(Listen::loopback()) }
    }

    /// A store that stops its broker when it is maintained.
    struct Stopping(MemoryStore, mpsc::Sender<Command>);

    impl Store for Stopping {
        type Txn<'s> = <MemoryStore as Store>::Txn<'s>;

        fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
            self.0.begin()
        }
    }

    impl Revive for Stopping {
        fn revive(&mut self) -> Result<(), StoreError> {
            Ok(())
        }

        fn maintain(&mut self) {
            assert!(self.1.try_send(Command::Stop).is_ok());
        }
    }

    #[tokio::test]
    async fn a_broker_without_clients_maintains_its_store() {
        let options = options();
        let (started_sender, _started_receiver) = oneshot::channel();
        let (commands, command_receiver) = mpsc::channel(1);
        let store = Stopping(MemoryStore::default(), commands);

        let broker = serve(&options, Ok(store), started_sender, command_receiver);
        let ended = tokio::time::timeout(Duration::from_secs(120), LocalSet::new().run_until(broker)).await;
        assert!(matches!(ended, Ok(Ok(()))), "{ended:?}");
    }

    #[tokio::test]
    async fn only_writers_are_affected_by_a_failing_store() {
        let options = options();
        let fault = Fault::default();
        let (started_sender, started_receiver) = oneshot::channel::<Result<Addresses, StartError>>();
        let (commands, command_receiver) = mpsc::channel(1);
        let store = Flaky(MemoryStore::default(), Rc::clone(&fault));
        let test = async {
            let address = started_receiver.await.expect("a result").expect("started").clients;
            let mut writer = Client::connect(address, "inbox").await;
            let mut bystander = Client::connect(address, "core").await;
            writer.request("$JS.API.STREAM.CREATE.S", r#"{"name":"S","subjects":["s"]}"#).await;
            assert_eq!(writer.request("s", "x").await, r#"{"stream":"S","seq":1}"#);
            for (stored, store_fault) in (1..).zip([StoreError::Full, StoreError::Io]) {
                fault.set(Some(store_fault));
                let refused = writer.request("s", "x").await;
                assert!(refused.contains(r#""err_code":10077"#), "{refused}");
                writer.send("PUB core 2\r\nhi\r\n").await;
                assert_eq!(bystander.message().await, "hi");
                fault.set(None);
                let mut response = refused;
                while response.contains("err_code") {
                    response = writer.request("s", "x").await;
                }
                assert_eq!(response, format!(r#"{{"stream":"S","seq":{}}}"#, stored + 1));
            }
            commands.send(Command::Stop).await.expect("the broker runs");
        };
        let all =
            async { tokio::join!(serve(&options, Ok(store), started_sender, command_receiver), test).0 };
        assert_eq!(LocalSet::new().run_until(all).await, Ok(()));
    }
}
