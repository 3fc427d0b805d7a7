//! An HTTP/1.1 application that responds with its name and records its requests.

use std::{
    collections::VecDeque,
    io, iter, mem,
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    thread,
};

use super::http1::{Connection, Message, TIMEOUT};

/// A request header that makes the application hand the connection over to the test. See
/// [`Application::intercepted_request`].
pub(crate) const INTERCEPT: &str = "x-intercept: 1";

pub(crate) struct Application {
    pub(crate) port: u16,
    state: Arc<State>,
    intercepted: Receiver<(Message, Connection)>,
}

/// Returns the status, the header lines and the body of a response.
type Responder = dyn Fn(&Message) -> (u16, Vec<String>, String) + Send + Sync;

struct State {
    respond: Box<Responder>,
    next_statuses: Mutex<VecDeque<u16>>,
    requests: Mutex<Vec<Message>>,
    intercepted: Sender<(Message, Connection)>,
    is_stopped: AtomicBool,
}

impl Application {
    pub(crate) fn start(name: &str) -> Self {
        let name = name.to_owned();
        Self::start_with(Box::new(move |_| (200, Vec::new(), name.clone())))
    }

    pub(crate) fn start_with(respond: Box<Responder>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, intercepted) = mpsc::channel();
        let state = Arc::new(State {
            respond,
            next_statuses: Mutex::default(),
            requests: Mutex::default(),
            intercepted: sender,
            is_stopped: AtomicBool::new(false),
        });
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if shared.is_stopped.load(Ordering::Relaxed) {
                    break;
                }
                let state = Arc::clone(&shared);
                thread::spawn(move || state.serve_connection(Connection::new(stream)));
            }
        });
        Self { port, state, intercepted }
    }

    /// Responds to the next `count` requests with `status`, and then with 200. Also clears the
    /// recorded requests.
    pub(crate) fn fail_next_requests(&self, count: usize, status: u16) {
        self.set_next_statuses(iter::repeat_n(status, count));
    }

    /// Like [`Self::fail_next_requests`], with one status for each request.
    pub(crate) fn set_next_statuses(&self, statuses: impl IntoIterator<Item = u16>) {
        *self.state.next_statuses.lock().unwrap() = statuses.into_iter().collect();
        self.take_requests();
    }

    /// Removes and returns the recorded requests. Intercepted requests are not recorded.
    pub(crate) fn take_requests(&self) -> Vec<Message> {
        mem::take(&mut *self.state.requests.lock().unwrap())
    }

    /// Returns the most recent request, and clears the recorded requests.
    #[track_caller]
    pub(crate) fn take_last_request(&self) -> Message {
        self.take_requests().pop().expect("the application has received a request")
    }

    /// Waits for a request with the header [`INTERCEPT`], and returns its head and connection.
    #[track_caller]
    pub(crate) fn intercepted_request(&self) -> (Message, Connection) {
        self.intercepted.recv_timeout(TIMEOUT).expect("the request reaches the application")
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::Relaxed);
        // The connection wakes the thread that is blocked in `accept`.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

impl State {
    fn serve_connection(&self, mut connection: Connection) -> io::Result<()> {
        loop {
            let mut request = connection.read_head()?;
            if !request.header_values("x-intercept").is_empty() {
                let sent = self.intercepted.send((request, connection.with_timeout()));
                return sent.map_err(|_| io::ErrorKind::BrokenPipe.into());
            }
            connection.read_body(&mut request)?;
            let (status, headers, body) = (self.respond)(&request);
            let (length, headers) =
                (body.len(), String::from_iter(headers.into_iter().map(|it| it + "\r\n")));
            let body = if request.start_line.starts_with("HEAD ") { "" } else { &body };
            self.requests.lock().unwrap().push(request);
            let status = self.next_statuses.lock().unwrap().pop_front().unwrap_or(status);
            connection.try_send(format!(
                "HTTP/1.1 {status} Status\r\n{headers}content-length: {length}\r\n\r\n{body}"
            ))?;
        }
    }
}
