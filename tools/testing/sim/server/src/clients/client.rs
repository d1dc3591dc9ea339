//! A gRPC client that logs in when necessary, and switches to another member after a failure.

use super::connection::{Call, Connection, Failure, ReadPacing};
use crate::checks::User;
use crate::platform::{CLIENT_PORT, CLIENTS, Machine};
use crate::report::{self, fail};
use crate::scheduler::{MILLISECOND, SECOND, sleep, timeout};
use crate::world::World;
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_http2::grpc::Code;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The password of every user.
pub(super) const PASSWORD: &str = "secret";
/// The delay after a failed attempt to connect.
const RECONNECT_DELAY: u64 = 20 * MILLISECOND;

/// What an error implies about the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorOutcome {
    /// The request had no effect.
    Rejected,
    /// The request may have taken effect, or may do so later.
    InDoubt,
}

pub(crate) struct Client {
    pub(super) world: Rc<World>,
    pub(super) user: User,
    /// The only machine that the client uses, if there is one.
    pinned_machine: Option<Rc<Machine>>,
    read_pacing: ReadPacing,
    timeout: u64,
    connection: RefCell<Option<(Rc<Machine>, Rc<Connection>)>>,
    pub(crate) token: RefCell<Option<String>>,
    pub(crate) requires_leader: Cell<bool>,
}

impl Client {
    /// A client that reads its responses at once and uses any member.
    pub(crate) fn new(world: &Rc<World>, user: User) -> Self {
        Client {
            world: Rc::clone(world),
            user,
            pinned_machine: None,
            read_pacing: ReadPacing {
                window: 4 << 20,
                delay: 0,
            },
            // Without faults every request must succeed, however busy the cluster is.
            timeout: SECOND * if world.options.is_fault_free() { 7 } else { 1 },
            connection: RefCell::default(),
            token: RefCell::default(),
            requires_leader: Cell::new(false),
        }
    }

    /// Restricts the client to one machine.
    pub(crate) fn on(self, machine: &Rc<Machine>) -> Self {
        let pinned_machine = Some(Rc::clone(machine));
        Client {
            pinned_machine,
            ..self
        }
    }

    /// Makes the client read `window` bytes of a stream per `delay`.
    pub(super) fn slow(self, window: u32, delay: u64) -> Self {
        Client {
            read_pacing: ReadPacing { window, delay },
            ..self.with_timeout(20 * SECOND)
        }
    }

    pub(crate) fn with_timeout(self, timeout: u64) -> Self {
        Client { timeout, ..self }
    }

    /// The machine that the client is connected to.
    pub(super) fn machine(&self) -> Option<Rc<Machine>> {
        let connection = self.connection.borrow();
        connection.as_ref().map(|(machine, _)| Rc::clone(machine))
    }

    /// Makes the next call use a new connection, probably to another member.
    pub(crate) fn disconnect(&self) {
        self.connection.take();
    }

    async fn connect(&self) -> Result<Rc<Connection>, Failure> {
        if let Some((_, connection)) = &*self.connection.borrow()
            && connection.is_usable()
        {
            return Ok(Rc::clone(connection));
        }
        let machine = self.pinned_machine.clone();
        let machine = machine.unwrap_or_else(|| self.world.random_machine());
        // A real process that asks its peers may have bound its ports already.
        while machine.is_asking_peers() {
            sleep(RECONNECT_DELAY).await;
        }
        let network = &self.world.network;
        let Some(Ok(socket)) = network.try_connect(CLIENTS, machine.number, CLIENT_PORT) else {
            sleep(RECONNECT_DELAY).await;
            return Err(Failure::new(Code::Unavailable, "cannot connect"));
        };
        let connection = Connection::new(network, socket, self.read_pacing);
        self.connection
            .replace(Some((machine, Rc::clone(&connection))));
        Ok(connection)
    }

    /// Gets a token, unless the client has one or auth is disabled.
    pub(crate) async fn log_in(&self) -> Result<(), Failure> {
        if !self.world.needs_login.get() || self.token.borrow().is_some() {
            return Ok(());
        }
        let request = pb::AuthenticateRequest {
            name: self.user.name(),
            password: PASSWORD.to_owned(),
        };
        let call = self.connect().await?.open(auth_methods::AUTHENTICATE, &[]);
        match self
            .exchange::<pb::AuthenticateResponse>(&call, &request)
            .await
        {
            Ok(response) => drop(self.token.replace(Some(response.token))),
            Err(failure) if failure.message.contains("not enabled") => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Starts a streaming call.
    pub(crate) async fn open(&self, path: &str) -> Result<Call, Failure> {
        self.open_with(path, None).await
    }

    async fn open_with(&self, path: &str, deadline: Option<&str>) -> Result<Call, Failure> {
        self.log_in().await?;
        let connection = self.connect().await?;
        let token = self.token.borrow();
        let token = token.as_deref().map(|token| ("token", token));
        let deadline = deadline.map(|deadline| ("grpc-timeout", deadline));
        let leader = self.requires_leader.get().then_some(("hasleader", "true"));
        let headers = [token, deadline, leader].into_iter().flatten();
        Ok(connection.open(path, &Vec::from_iter(headers)))
    }

    /// Makes a unary call.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Failure> {
        let deadline = format!("{}m", self.timeout / MILLISECOND);
        let call = self.open_with(path, Some(&deadline)).await?;
        self.exchange(&call, request).await
    }

    async fn exchange<R: Message + Default>(
        &self,
        call: &Call,
        request: &impl Message,
    ) -> Result<R, Failure> {
        call.send(request, true);
        let response = async {
            let response = call.next().await?;
            call.next::<R>().await?;
            response.ok_or_else(|| Failure::new(Code::Internal, "no response message"))
        };
        let outcome = self.within_timeout(response).await;
        outcome.inspect_err(|failure| self.recover(failure))
    }

    /// Applies the client's timeout. It is slightly longer than the gRPC deadline, so that the server times out first.
    pub(crate) async fn within_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let outcome = timeout(self.timeout + 150 * MILLISECOND, work).await;
        outcome.unwrap_or_else(|| Err(Failure::new(Code::DeadlineExceeded, "client timeout")))
    }

    /// Drops the token or the connection if `failure` shows that it is no longer usable.
    pub(super) fn recover(&self, failure: &Failure) {
        if failure.message.contains("invalid auth token") {
            self.token.take();
        } else if failure.message.contains("the latest auth changes")
            || failure.message.contains("has lost its authorization")
        {
            // etcd's client logs in before it reopens a stream.
            self.token.take();
            self.disconnect();
        } else if is_unavailable(failure) || failure.message.contains("learner") {
            self.disconnect();
        }
    }

    /// Fails the run on an unexpected error. `expected` lists substrings of the errors that are normal for this request.
    pub(super) fn check_expected_error(
        &self,
        what: &str,
        failure: &Failure,
        expected: &[&str],
    ) -> ErrorOutcome {
        let (world, message) = (&self.world, &failure.message);
        let is_any = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
        let auth = [
            "permission denied",
            "invalid auth token",
            "user name is empty",
            "revision of auth store is old",
        ];
        if world.needs_login.get() && is_any(&auth) {
            report::count("auth errors");
            return ErrorOutcome::Rejected;
        }
        if is_any(expected)
            || is_any(&["not supported for learner"])
            || (world.had_full_disk.get() && is_any(&["database space exceeded"]))
        {
            return ErrorOutcome::Rejected;
        }
        // The Lock service reports every error with the code `Unknown`.
        let is_corruption = failure.is(Code::DataLoss)
            || failure.is(Code::Internal)
            || is_any(&["corrupt cluster"]);
        if is_unavailable(failure) || (world.had_corruption() && is_corruption) {
            if world.options.is_fault_free() {
                fail!(Availability, "{what} failed without any fault: {failure:?}");
            }
        } else {
            fail!(Error, "{what} failed with {failure:?}");
        }
        ErrorOutcome::InDoubt
    }
}

/// Whether the member could not serve the request in time. The Lock service reports such errors with the code `Unknown`.
fn is_unavailable(failure: &Failure) -> bool {
    let texts = ["timed out", "server stopped", "no leader"];
    failure.is(Code::Unavailable)
        || failure.is(Code::DeadlineExceeded)
        || texts.iter().any(|text| failure.message.contains(text))
}
