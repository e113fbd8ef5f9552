//! Build output for users, in Heroku's format, and the list of steps derived from it.

use std::io::Write;

use types::stack::BuildPhase;

use crate::core::line::{self, Line};
use crate::core::offline::Tail;
use api::phases::Phases;

/// Longest part of a line that is searched for an arrow or a network error.
const LINE_BYTES_MAX: usize = 1_000;

pub(crate) struct Output<'a> {
    out: Held<'a>,
    phases: Phases,
    partial: Vec<u8>,
    tail: Tail,
}

/// Keeps the first lines back: a build that starts again on other layers would print them twice.
struct Held<'a> {
    out: &'a mut dyn Write,
    held: Option<Vec<u8>>,
}

impl Write for Held<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match &mut self.held {
            Some(held) => held.write(bytes),
            None => self.out.write(bytes),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.out.flush()
    }
}

// A reader that went away must not fail a build halfway: the reply says how it ended.
impl<'a> Output<'a> {
    pub(crate) fn new(out: &'a mut dyn Write, first: &str) -> Output<'a> {
        Output {
            out: Held { out, held: Some(Vec::new()) },
            phases: Phases::begin(os::clock::now(), first),
            partial: Vec::new(),
            tail: Tail::default(),
        }
    }

    /// Whether nothing has been printed yet.
    pub(crate) fn is_held(&self) -> bool {
        self.out.held.is_some()
    }

    /// Print the buffered lines, and stop buffering.
    pub(crate) fn release(&mut self) {
        let held = self.out.held.take().unwrap_or_default();
        let _ = self.out.write_all(&held).and_then(|()| self.out.flush());
    }

    /// `-----> step`, which begins a step of this name.
    pub(crate) fn step(&mut self, name: &str, text: &str) {
        self.phases.enter(os::clock::now(), name);
        self.tail = Tail::default();
        let _ = writeln!(self.out, "-----> {text}");
        let _ = self.out.flush();
    }

    pub(crate) fn detail(&mut self, text: &str) {
        for line in text.lines() {
            let _ = writeln!(self.out, "       {line}");
        }
        let _ = self.out.flush();
    }

    pub(crate) fn warn(&mut self, text: &str) {
        for line in text.lines() {
            let _ = writeln!(self.out, " !     {line}");
        }
        let _ = self.out.flush();
    }

    /// Pass a buildpack's output through unchanged; its arrows begin steps.
    pub(crate) fn pass(&mut self, bytes: &[u8]) {
        let _ = self.out.write_all(bytes);
        let _ = self.out.flush();
        for &byte in bytes {
            if byte == b'\n' {
                let line = std::mem::take(&mut self.partial);
                match line::parse(&line) {
                    Line::Step(name) => {
                        self.phases.enter(os::clock::now(), &name);
                        self.tail = Tail::default();
                    }
                    Line::Cache(said) => self.phases.cache(&said),
                    Line::Other => self.tail.push(&line),
                }
            } else if self.partial.len() < LINE_BYTES_MAX {
                self.partial.push(byte);
            }
        }
    }

    /// Finish the last partial line of a buildpack that has exited.
    pub(crate) fn end_of_child(&mut self) {
        if !self.partial.is_empty() {
            self.pass(b"\n");
        }
    }

    /// The last lines of the current step, so far.
    pub(crate) fn tail(&self) -> &Tail {
        &self.tail
    }

    /// The last lines of the current step.
    pub(crate) fn into_tail(self) -> Tail {
        self.tail
    }

    pub(crate) fn current(&self) -> &str {
        self.phases.current()
    }

    pub(crate) fn phases(&self) -> (Vec<BuildPhase>, u64) {
        self.phases.clone().end(os::clock::now())
    }
}
