//! Programs in processes of their own.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use mosaik::discovery::NodeTicket;

use crate::{scaled, secs, unix};

/// A running program that is spoken with by lines; killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: mpsc::Receiver<String>,
}

impl Process {
    /// Starts it, with its input and output connected.
    ///
    /// # Errors
    /// When there is no such program.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().map(BufReader::new);
        let stdin = child.stdin.take();
        let (sender, lines) = mpsc::channel();
        // A blocking read needs a thread; it ends with the process.
        thread::spawn(move || {
            for line in stdout.into_iter().flat_map(BufRead::lines).map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child, stdin, lines })
    }

    /// The next line that it prints, if it prints one within this time.
    #[must_use]
    pub fn line_within(&self, limit: Duration) -> Option<String> {
        self.lines.recv_timeout(scaled(limit)).ok()
    }

    /// Tells it something.
    ///
    /// # Errors
    /// When it has ended.
    pub fn send_line(&mut self, line: &str) -> io::Result<()> {
        let stdin = self.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        writeln!(stdin, "{line}")?;
        stdin.flush()
    }

    /// Ends its input.
    pub fn end_input(&mut self) {
        self.stdin = None;
    }

    /// Returns the exit status if the process ends within `limit`.
    ///
    /// # Errors
    /// When the system does not say.
    pub fn end_within(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + scaled(limit);
        loop {
            let status = self.child.try_wait()?;
            if status.is_some() || Instant::now() >= deadline {
                return Ok(status);
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// The number by which the system knows it.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends it SIGINT, as Ctrl-C does.
    ///
    /// # Errors
    /// When it has ended.
    pub fn interrupt(&self) -> io::Result<()> {
        unix::interrupt(self.id())
    }

    /// Sends it SIGTERM, as service managers do.
    ///
    /// # Errors
    /// When it has ended.
    pub fn terminate(&self) -> io::Result<()> {
        unix::terminate(self.id())
    }

    /// Stops it in the middle of whatever it does, until [`Process::resume`].
    ///
    /// # Errors
    /// When it has ended.
    pub fn pause(&self) -> io::Result<()> {
        unix::pause(self.id())
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// When it has ended.
    pub fn resume(&self) -> io::Result<()> {
        unix::resume(self.id())
    }

    /// Kills it with SIGKILL.
    pub fn kill(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Requests a path of a node's HTTP port, as a probe does, and returns the status and the body.
///
/// # Errors
/// If nothing listens there, or it does not respond within 10 s.
pub fn http_get(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    http_request(address, &format!("GET {path}"), "", "")
}

/// Like [`http_get`], for a `target` such as `POST /orders`. Each of the `headers` ends with its line break.
///
/// # Errors
/// Those of [`http_get`].
pub fn http_request(
    address: SocketAddr,
    target: &str,
    headers: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(scaled(secs(10))))?;
    let request =
        format!("{target} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
}

/// A running `test-node`, killed when dropped.
#[derive(Debug)]
pub struct NodeProcess {
    process: Process,
    ticket: NodeTicket,
}

impl NodeProcess {
    /// Starts the program at `path` with `arguments`, and waits until it prints its ticket.
    ///
    /// # Panics
    /// When it does not start within 10 s.
    #[must_use]
    pub fn start(path: &str, arguments: &[&str]) -> Self {
        let process = Process::start(Command::new(path).args(arguments));
        let process = process.expect("the test node can be started");
        let first = process.line_within(secs(10)).expect("the test node says its ticket");
        let ticket = first.parse().expect("the first line is a ticket");
        Self { process, ticket }
    }

    /// Returns the node's address ticket.
    #[must_use]
    pub fn ticket(&self) -> &NodeTicket {
        &self.ticket
    }

    /// Waits for the next line that the node prints.
    ///
    /// # Panics
    /// When none comes within 30 s.
    pub fn line(&self) -> String {
        self.line_within(secs(30)).expect("the test node prints a line")
    }

    /// The next line if the node prints one within this time.
    #[must_use]
    pub fn line_within(&self, limit: Duration) -> Option<String> {
        self.process.line_within(limit)
    }

    /// Tells the node something.
    ///
    /// # Panics
    /// When it has ended.
    pub fn send_line(&mut self, line: &str) {
        self.process.send_line(line).expect("the test node reads its input");
    }

    /// Stops the process in the middle of whatever it does, until [`NodeProcess::resume`].
    ///
    /// # Panics
    /// When it has ended.
    pub fn pause(&self) {
        self.process.pause().expect("the process runs");
    }

    /// Lets the process go on.
    ///
    /// # Panics
    /// When it has ended.
    pub fn resume(&self) {
        self.process.resume().expect("the process runs");
    }

    /// Kills the process with SIGKILL, without a graceful shutdown.
    pub fn kill(&mut self) {
        self.process.kill();
    }
}
