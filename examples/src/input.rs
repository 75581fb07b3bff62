//! Lines from standard input, for asynchronous code.

use std::{io, thread};

use tokio::sync::mpsc;

/// Returns a channel of the lines of standard input. It closes at end of input.
///
/// A dedicated thread reads them: a terminal read cannot be cancelled, so on a runtime task it
/// would block shutdown.
pub fn lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}
