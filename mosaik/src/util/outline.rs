//! Text whose lines are nested by their indentation.

use std::fmt;

/// The deepest nesting that is read. A deeper line is refused.
const MAX_DEPTH: usize = 16;

/// A line, with the lines that are indented below it.
#[derive(Debug)]
pub(crate) struct Outline {
    pub(crate) text: String,
    pub(crate) children: Vec<Self>,
    /// From 1 up; 0 if the line was not read from a text.
    number: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("line {0} cannot be read")]
pub(crate) struct InvalidLine(usize);

impl Outline {
    pub(crate) fn new(text: impl Into<String>, children: Vec<Self>) -> Self {
        Self { text: text.into(), children, number: 0 }
    }

    /// Reads lines with two spaces for each level. It skips a byte order mark, empty lines and those
    /// that begin with `#`.
    pub(crate) fn parse(text: &str) -> Result<Vec<Self>, InvalidLine> {
        let mut roots: Vec<Self> = Vec::new();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let text = line.trim();
            if text.is_empty() || text.starts_with('#') {
                continue;
            }

            let depth = (line.len() - line.trim_start().len()).div_ceil(2);
            if depth > MAX_DEPTH {
                return Err(InvalidLine(number));
            }

            let mut siblings = &mut roots;
            for _ in 0..depth {
                let parent = siblings.last_mut().ok_or(InvalidLine(number))?;
                siblings = &mut parent.children;
            }
            siblings.push(Self { number, ..Self::new(text, vec![]) });
        }
        Ok(roots)
    }

    pub(crate) fn invalid(&self) -> InvalidLine {
        InvalidLine(self.number)
    }

    fn write(&self, depth: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}{}", "  ".repeat(depth), self.text)?;
        self.children.iter().try_for_each(|child| child.write(depth + 1, f))
    }
}

impl fmt::Display for Outline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(0, f)
    }
}
