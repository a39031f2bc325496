//! Reads limits: `[ALGORITHM] COUNT "/" PERIOD {OPTION}`, or a single word, with blanks in between.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::str::FromStr;
use core::time::Duration;

use voussoir_core::{Nanos, duration};

use super::{Limit, LimitError};
use crate::algorithm::LimitAlgorithm;
use crate::fixed_window::FixedWindow;
use crate::leaky_bucket::LeakyBucket;
use crate::rate::NAMED_PERIODS;
use crate::sliding_window_counter::SlidingWindowCounter;
#[cfg(feature = "std")]
use crate::sliding_window_log::SlidingWindowLog;
use crate::token_bucket::TokenBucket;

const ALGORITHMS: &str = if cfg!(feature = "std") {
    "leaky, fixed, sliding, log, unlimited, blocked, or a count as in 100/min"
} else {
    "leaky, fixed, sliding, unlimited, blocked, or a count as in 100/min"
};

impl FromStr for Limit {
    type Err = LimitError;

    /// # Errors
    ///
    /// Returns the column of the error and what is expected there.
    fn from_str(text: &str) -> Result<Self, LimitError> {
        parse(text)
    }
}

impl FromStr for TokenBucket {
    type Err = LimitError;

    /// Reads the same text as [`Limit`].
    ///
    /// # Errors
    ///
    /// Returns an error if the text is not valid or describes another algorithm.
    fn from_str(text: &str) -> Result<Self, LimitError> {
        match parse(text)? {
            Limit::TokenBucket(bucket) => Ok(bucket),
            other => Err(LimitError {
                problem: format!("invalid limit `{other}`"),
                column: 1,
                expected: "a token bucket such as 20/s burst 50".to_owned(),
            }),
        }
    }
}

fn parse(text: &str) -> Result<Limit, LimitError> {
    let mut parser = Parser { text, at: 0, options: Vec::new() };
    parser.skip_blanks();
    let start = parser.at;
    let algorithm = parser.take_while(char::is_alphabetic);
    parser.skip_blanks();
    let limit = match algorithm {
        "unlimited" => parser.end(Limit::Unlimited)?,
        "blocked" => parser.end(Limit::Blocked)?,
        "" => parser.token_bucket()?,
        "leaky" => parser.leaky_bucket()?,
        "fixed" => parser.fixed_window()?,
        "sliding" => parser.sliding_window()?,
        #[cfg(feature = "std")]
        "log" => {
            let (limit, period) = parser.rate()?;
            parser.end(SlidingWindowLog::new(limit, period).into())?
        }
        _ => {
            return Err(parser.error(
                start,
                format!("invalid algorithm `{algorithm}`"),
                ALGORITHMS,
            ));
        }
    };
    limit.validate().map_err(|error| {
        // `tokens`, `requests`, and `limit` are the count, which is the first entry.
        let is_option = |(name, _): &&(&str, usize)| *name == error.option();
        let option = parser.options.iter().find(is_option).or(parser.options.first());
        let problem = format!("invalid {} {}", error.option(), error.given());
        parser.error(option.map_or(0, |(_, at)| *at), problem, error.expected())
    })?;
    Ok(limit)
}

struct Parser<'a> {
    text: &'a str,
    /// The byte index of the next character.
    at: usize,
    /// The options that were read, and the byte indexes of their values. The first is the count.
    options: Vec<(&'a str, usize)>,
}

impl<'a> Parser<'a> {
    fn token_bucket(&mut self) -> Result<Limit, LimitError> {
        let (tokens, period) = self.rate()?;
        let mut bucket = TokenBucket::new(tokens, period);
        while let Some(option) = self.option(&["burst", "debt"])? {
            let count = self.count()?;
            bucket = if option == "burst" { bucket.burst(count) } else { bucket.debt(count) };
        }
        Ok(bucket.into())
    }

    fn leaky_bucket(&mut self) -> Result<Limit, LimitError> {
        let (requests, period) = self.rate()?;
        let mut bucket = LeakyBucket::new(requests, period);
        while let Some(option) = self.option(&["burst", "queue"])? {
            self.reject_combination(&["burst", "queue"])?;
            let count = self.count()?;
            bucket = if option == "burst" { bucket.burst(count) } else { bucket.queue(count) };
        }
        Ok(bucket.into())
    }

    fn fixed_window(&mut self) -> Result<Limit, LimitError> {
        let (limit, period) = self.rate()?;
        let mut window = FixedWindow::new(limit, period);
        while let Some(option) = self.option(&["anchored", "burst", "start"])? {
            self.reject_combination(&["anchored", "burst"])?;
            self.reject_combination(&["anchored", "start"])?;
            window = match option {
                "anchored" => window.anchored(),
                "burst" => window.burst(self.count()?),
                _ => window.starting_at(Nanos::from_duration(self.duration()?)),
            };
        }
        Ok(window.into())
    }

    fn sliding_window(&mut self) -> Result<Limit, LimitError> {
        let (limit, period) = self.rate()?;
        let counter = SlidingWindowCounter::new(limit, period);
        self.end(counter.into())
    }

    /// Reads `100/min`.
    fn rate(&mut self) -> Result<(u32, Duration), LimitError> {
        self.options.push(("count", self.at));
        let count = self.count()?;
        self.skip_blanks();
        let slash = self.at;
        if self.take_while(|c| c == '/') != "/" {
            return Err(self.error(slash, "missing `/`".to_owned(), "a rate such as 100/min"));
        }
        self.skip_blanks();
        self.options.push(("period", self.at));
        let start = self.at;
        let word = self.take_while(|c| !c.is_whitespace());
        let named = NAMED_PERIODS.iter().find(|(name, _)| *name == word).map(|(_, period)| *period);
        let period = named.or_else(|| one_unit(word)).or_else(|| duration::parse(word).ok());
        let period = period.ok_or_else(|| {
            let expected = "s, min, h, day, or a duration such as 30s";
            self.error(start, format!("invalid period `{word}`"), expected)
        })?;
        Ok((count, period))
    }

    fn count(&mut self) -> Result<u32, LimitError> {
        let start = self.at;
        let digits = self.take_while(|c| c.is_ascii_digit());
        digits.parse().map_err(|_| {
            let problem = if digits.is_empty() { "missing number" } else { "number too large" };
            self.error(start, problem.to_owned(), "0 to 4294967295")
        })
    }

    fn duration(&mut self) -> Result<Duration, LimitError> {
        let start = self.at;
        let word = self.take_while(|c| !c.is_whitespace());
        let error =
            |_| self.error(start, format!("invalid duration `{word}`"), "a duration such as 30s");
        duration::parse(word).map_err(error)
    }

    /// Reads the name of the next option and moves to its value.
    fn option(&mut self, names: &[&str]) -> Result<Option<&'a str>, LimitError> {
        self.skip_blanks();
        let start = self.at;
        let word = self.take_while(|c| !c.is_whitespace());
        if word.is_empty() {
            return Ok(None);
        }
        if !names.contains(&word) {
            let expected =
                if names.is_empty() { "no more options".to_owned() } else { names.join(", ") };
            return Err(self.error(start, format!("invalid option `{word}`"), &expected));
        }
        if self.options.iter().any(|(name, _)| *name == word) {
            return Err(self.error(start, format!("repeated option `{word}`"), "each option once"));
        }
        self.skip_blanks();
        self.options.push((word, self.at));
        Ok(Some(word))
    }

    /// Returns an error if two options that exclude each other were both read.
    fn reject_combination(&self, names: &[&str; 2]) -> Result<(), LimitError> {
        let has = |name: &&str| self.options.iter().any(|(option, _)| option == name);
        if !names.iter().all(has) {
            return Ok(());
        }
        let (option, _) = self.options[self.options.len() - 1];
        let start = self.text[..self.at].trim_end().len() - option.len();
        let [one, other] = names;
        let problem = format!("conflicting option `{option}`");
        Err(self.error(start, problem, &format!("either {one} or {other}")))
    }

    /// Returns `limit` if nothing follows.
    fn end(&mut self, limit: Limit) -> Result<Limit, LimitError> {
        self.option(&[]).map(|_| limit)
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.find(|c| !accepts(c)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn skip_blanks(&mut self) {
        self.take_while(char::is_whitespace);
    }

    fn error(&self, at: usize, problem: String, expected: &str) -> LimitError {
        let column = self.text[..at].chars().count() + 1;
        LimitError { problem, column, expected: expected.to_owned() }
    }
}

/// Reads a period without a number, as in `10/second`.
fn one_unit(word: &str) -> Option<Duration> {
    let is_unit = word.chars().all(char::is_alphabetic);
    is_unit.then(|| duration::parse(&format!("1{word}")).ok()).flatten()
}
