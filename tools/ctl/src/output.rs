//! Answers on the standard output, in the five forms of etcdctl.

mod fields;
mod simple;

pub(crate) use fields::{header, lease_id};
pub(crate) use simple::{member_row, role};

use crate::client::Answer;
use crate::failure::Failure;
use crate::go_json;
use crate::options::{Format, Globals};
use prost::Message;
use std::io::Write as _;

/// Text that may hold any bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Text(pub(crate) Vec<u8>);

impl Text {
    /// Adds a line.
    pub(crate) fn line(&mut self, line: impl AsRef<[u8]>) {
        self.0.extend_from_slice(line.as_ref());
        self.0.push(b'\n');
    }

    /// Prints it. A closed pipe is the reader's choice.
    pub(crate) fn print(&self) {
        let mut out = std::io::stdout().lock();
        let _ = out.write_all(&self.0).and_then(|()| out.flush());
    }
}

/// Prints a line.
pub(crate) fn print(line: impl AsRef<[u8]>) {
    let mut text = Text::default();
    text.line(line);
    text.print();
}

/// Says something beside the answer.
pub(crate) fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Lines and columns of the terminal, if somebody looks at the answer there.
pub(crate) fn terminal() -> Option<(usize, usize)> {
    let (lines, columns) = console::Term::stdout().size_checked()?;
    (columns > 0).then_some((lines.into(), columns.into()))
}

/// A table as etcdctl draws it. On a terminal that is too narrow for that, each row stands as a list of its own.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let columns = terminal().map_or(usize::MAX, |(_, columns)| columns);
    fitting(header, rows, columns)
}

fn fitting(header: &[&str], rows: &[Vec<String>], columns: usize) -> String {
    let drawn = reeve_cli::table(header, rows);
    let width = drawn.lines().next().map_or(0, |line| line.chars().count());
    if width <= columns || rows.is_empty() {
        return drawn;
    }
    let longest = header.iter().map(|name| name.len()).max().unwrap_or(0);
    let listed = |row: &Vec<String>| {
        let cells = header.iter().zip(row);
        let lines = cells.map(|(name, cell)| format!("{name:>longest$}  {cell}\n"));
        lines.collect::<String>()
    };
    let listed: Vec<String> = rows.iter().map(listed).collect();
    listed.join("\n")
}

/// Letters of a text that still mean something.
const SHORTEST: usize = 12;

/// Rows under their names: numbers end below one another, and the last column, which is text, begins there. What is too long for
/// the terminal ends with dots.
pub(crate) fn columns<const N: usize>(names: [&str; N], rows: &[[String; N]]) -> Text {
    let names = names.map(str::to_owned);
    let all = || std::iter::once(&names).chain(rows);
    let width = |column: usize| all().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..N).map(|column| width(column).unwrap_or(0)).collect();
    // Numbers are never cut off.
    let numbers: usize = widths.iter().rev().skip(1).map(|width| width + 2).sum();
    let room = terminal().map(|(_, columns)| columns);
    let most = room.filter(|columns| *columns >= numbers + SHORTEST);
    let most = most.unwrap_or(usize::MAX);
    let mut text = Text::default();
    for row in all() {
        let cell = |(column, cell): (usize, &String)| match column + 1 == N {
            true => cell.clone(),
            false => format!("{cell:>width$}", width = widths[column]),
        };
        let cells: Vec<String> = row.iter().enumerate().map(cell).collect();
        text.line(shortened(&cells.join("  "), most));
    }
    text
}

/// As much of a line as there is room for.
fn shortened(line: &str, most: usize) -> String {
    if line.chars().count() <= most {
        return line.to_owned();
    }
    let rest: String = line.chars().take(most.saturating_sub(1)).collect();
    rest + "…"
}

/// How answers are written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Display {
    pub(crate) format: Format,
    pub(crate) hex: bool,
    pub(crate) value_only: bool,
}

/// An answer that can be written as plain text.
pub(crate) trait Simple: Message + Default {
    fn simple(&self, display: &Display, text: &mut Text);
}

/// An answer that can be written field by field.
pub(crate) trait Fields: Message + Default {
    fn fields(&self, display: &Display, text: &mut Text);
}

impl Display {
    pub(crate) fn new(globals: &Globals) -> Result<Self, Failure> {
        Ok(Display {
            format: globals.format()?,
            hex: globals.hex,
            value_only: false,
        })
    }

    /// Writes an answer that has all forms but a table.
    pub(crate) fn show<T: Simple + Fields>(&self, answer: &Answer) -> Result<(), Failure> {
        match self.format {
            Format::Fields => self.written(|text| {
                answer.read::<T>()?.fields(self, text);
                Ok(())
            }),
            _ => self.show_plainly::<T>(answer),
        }
    }

    /// Writes an answer that has no fields for etcdctl.
    pub(crate) fn show_plainly<T: Simple>(&self, answer: &Answer) -> Result<(), Failure> {
        self.show_as(answer, |text| {
            answer.read::<T>()?.simple(self, text);
            Ok(())
        })
    }

    /// Writes an answer whose plain text says what was asked for.
    pub(crate) fn show_done<T: Fields>(&self, answer: &Answer, done: &str) -> Result<(), Failure> {
        match self.format {
            Format::Fields => self.written(|text| {
                answer.read::<T>()?.fields(self, text);
                Ok(())
            }),
            _ => self.show_done_plainly(answer, done),
        }
    }

    /// The same without fields.
    pub(crate) fn show_done_plainly(&self, answer: &Answer, done: &str) -> Result<(), Failure> {
        self.show_as(answer, |text| {
            text.line(done);
            Ok(())
        })
    }

    fn show_as(
        &self,
        answer: &Answer,
        simple: impl FnOnce(&mut Text) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.written(|text| {
            match self.format {
                Format::Simple => simple(text)?,
                Format::Json => text.line(self.json(answer)?),
                Format::Protobuf => text
                    .0
                    .extend(go_json::in_order(answer.path, &answer.bytes)?),
                Format::Fields | Format::Table => return Err(self.unsupported()),
            }
            Ok(())
        })
    }

    fn json(&self, answer: &Answer) -> Result<String, Failure> {
        let object = go_json::answer(answer.path, &answer.bytes)?;
        let shape = reeve_api::schema::method(answer.path).map(|method| method.response);
        let shape = shape.ok_or_else(|| self.unsupported())?;
        Ok(go_json::text(&object, shape))
    }

    /// This form does not exist for the answer.
    pub(crate) fn unsupported(&self) -> Failure {
        let name = match self.format {
            Format::Simple => "simple",
            Format::Fields => "fields",
            Format::Json => "json",
            Format::Protobuf => "protobuf",
            Format::Table => "table",
        };
        Failure::feature(format!("{name} not supported as output format"))
    }

    /// Prints what is written, unless that fails.
    pub(crate) fn written(
        &self,
        write: impl FnOnce(&mut Text) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut text = Text::default();
        write(&mut text)?;
        text.print();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_fit_the_terminal() {
        let rows = [
            vec!["m1".to_owned(), "true".to_owned()],
            vec!["m2".to_owned(), String::new()],
        ];
        let header = ["name", "is leader"];
        assert!(fitting(&header, &rows, 20).starts_with('┌'));
        let narrow = "     name  m1\nis leader  true\n\n     name  m2\nis leader  \n";
        assert_eq!(fitting(&header, &rows, 19), narrow);
        assert_eq!(shortened("löng", 4), "löng");
        assert_eq!(shortened("longer", 4), "lon…");
    }
}
