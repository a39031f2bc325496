//! A connection that stays open, so that a test can interleave the statements of several clients.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use super::Postgres;
use crate::process::wait_until;

/// A marker that psql prints after the output of each request, so that we know where the output
/// ends.
const END: &str = "end-of-reply";

pub(super) struct Session {
    psql: Child,
    /// The id of the server process that handles this connection.
    backend: String,
    lines: Receiver<String>,
    unanswered: Cell<u32>,
    output: RefCell<Vec<String>>,
}

impl Session {
    pub(super) fn open(db: &Postgres) -> Self {
        let (reader, writer) = io::pipe().unwrap();
        let mut psql = db.client("psql");
        psql.args(["-XqAt", "-v", "VERBOSITY=terse"]).stdin(Stdio::piped());
        psql.stdout(writer.try_clone().unwrap()).stderr(writer);

        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            BufReader::new(reader).lines().try_for_each(|line| sender.send(line.unwrap()))
        });

        let mut session = Self {
            psql: psql.spawn().unwrap(),
            backend: String::new(),
            lines,
            unanswered: Cell::new(0),
            output: RefCell::default(),
        };
        session.backend = session.query("SELECT pg_backend_pid()").remove(0);
        session
    }

    /// Returns the rows of statements that must succeed, with `|` between the columns.
    #[track_caller]
    pub(super) fn query(&self, sql: &str) -> Vec<String> {
        self.try_query(sql).unwrap()
    }

    /// Like `query`, but returns the statements and their output as an error if any of them fails.
    pub(super) fn try_query(&self, sql: &str) -> Result<Vec<String>, String> {
        self.send(sql);
        let output = self.output();
        if has_error(&output) { Err(format!("{sql}: {output:?}")) } else { Ok(output) }
    }

    /// Sends statements without waiting for their results.
    pub(super) fn send(&self, sql: &str) {
        writeln!(self.psql.stdin.as_ref().unwrap(), "{sql};\n\\echo {END}").unwrap();
        self.unanswered.set(self.unanswered.get() + 1);
    }

    /// Waits until all statements have run, or until `observer` sees one of them wait for a lock.
    pub(super) fn wait_until_idle_or_blocked(&self, observer: &Self) {
        let blockers = format!("SELECT unnest(pg_blocking_pids({}))", self.backend);
        wait_until(|| {
            self.receive(Duration::from_millis(2)) || !observer.query(&blockers).is_empty()
        });
    }

    /// Waits until all statements have run, and returns their rows and errors.
    pub(super) fn output(&self) -> Vec<String> {
        assert!(self.receive(Duration::from_secs(30)), "no reply after {:?}", self.output);
        self.output.take()
    }

    /// Collects replies until all have arrived, or the server has been silent for `patience`.
    /// Returns whether all have arrived.
    fn receive(&self, patience: Duration) -> bool {
        while self.unanswered.get() > 0 {
            match self.lines.recv_timeout(patience) {
                Ok(line) if line == END => self.unanswered.set(self.unanswered.get() - 1),
                Ok(line) => self.output.borrow_mut().push(line),
                Err(_) => return false,
            }
        }
        true
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        _ = self.psql.kill();
        _ = self.psql.wait();
    }
}

pub(super) fn has_error(output: &[String]) -> bool {
    output.iter().any(|line| line.starts_with("ERROR"))
}

/// Returns SQL that runs `statement` with these values for its parameters. Like many drivers, it
/// prepares the statement, and lets the server infer the types.
pub(super) fn bind(statement: &str, parameters: &[(&str, &dyn Display)]) -> String {
    static PREPARED: AtomicU32 = AtomicU32::new(0);

    let mut sql = statement.to_owned();
    let mut values = Vec::new();
    for (name, value) in parameters.iter().filter(|(name, _)| statement.contains(name)) {
        values.push(format!("'{value}'"));
        sql = sql.replace(name, &format!("${}", values.len()));
    }
    if values.is_empty() {
        return sql;
    }

    let name = format!("statement_{}", PREPARED.fetch_add(1, Relaxed));
    format!("PREPARE {name} AS {sql}; EXECUTE {name}({})", values.join(", "))
}
