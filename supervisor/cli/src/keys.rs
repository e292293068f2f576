//! Single keys from the terminal, for a screen that is drawn again and again.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use std::io::stdin;
use std::time::Duration;

const CTRL_C: u8 = 3;

/// The terminal's settings as they were found.
pub struct Keys(Termios);

impl Keys {
    /// `None` without a terminal, and in the background, where reading would stop the program.
    pub fn open() -> Option<Self> {
        let is_in_front = tcgetpgrp(stdin()).is_ok_and(|group| group == rustix::process::getpgrp());
        tcgetattr(stdin()).ok().filter(|_| is_in_front).map(Self)
    }

    /// Waits for `q`. Ctrl-C ends the program as usual, but only once the settings are back.
    pub fn is_quit_within(&self, time: Duration) -> bool {
        let key = self.next(time);
        if key == Ok(Some(CTRL_C)) {
            std::process::exit(130);
        }
        // An error means that the terminal is gone.
        matches!(key, Ok(Some(b'q' | b'Q')) | Err(_))
    }

    fn next(&self, time: Duration) -> rustix::io::Result<Option<u8>> {
        let mut single = self.0.clone();
        single.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        tcsetattr(stdin(), OptionalActions::Now, &single)?;
        let (input, mut key) = (stdin(), [0]);
        let limit = Timespec { tv_sec: time.as_secs() as _, tv_nsec: 0 };
        let read = match poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&limit)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => Ok(None),
            Ok(_) => {
                rustix::io::read(&input, &mut key).map(|count| Some(if count == 0 { b'q' } else { key[0] }))
            }
            Err(why) => Err(why),
        };
        tcsetattr(stdin(), OptionalActions::Now, &self.0).and(read)
    }
}
