//! Prints responses in etcdctl's five output formats.

mod fields;
mod simple;

pub(crate) use fields::{header, lease_id};
pub(crate) use simple::{member_row, role};

use crate::failure::Failure;
use crate::go_json;
use crate::options::{Format, Globals};
use crate::program_name::is_etcdctl;
use crate::response::RawResponse;
use prost::Message;
use std::io::Write as _;

/// An output buffer, which may contain arbitrary bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Text(pub(crate) Vec<u8>);

impl Text {
    /// Adds a line.
    pub(crate) fn line(&mut self, line: impl AsRef<[u8]>) {
        self.0.extend_from_slice(line.as_ref());
        self.0.push(b'\n');
    }

    /// Writes the text to stdout. Errors are ignored, so that work with side effects is completed; see [`crate::pipe`].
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

/// Prints a line to stderr.
pub(crate) fn print_stderr(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The terminal's rows and columns, if stdout is a terminal.
pub(crate) fn terminal() -> Option<(usize, usize)> {
    let (lines, columns) = console::Term::stdout().size_checked()?;
    (columns > 0).then_some((lines.into(), columns.into()))
}

/// Renders a table in etcdctl's style. If `reevectl`'s terminal is too narrow, each row becomes a list of names and values.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let terminal = terminal().filter(|_| !is_etcdctl());
    let columns = terminal.map_or(usize::MAX, |(_, columns)| columns);
    fit_table(header, rows, columns)
}

fn fit_table(header: &[&str], rows: &[Vec<String>], columns: usize) -> String {
    let full_table = reeve_cli::table(header, rows);
    let width = full_table
        .lines()
        .next()
        .map_or(0, |line| line.chars().count());
    if width <= columns || rows.is_empty() {
        return full_table;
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

/// The minimum width at which a truncated text column is still useful.
const MIN_TEXT_WIDTH: usize = 12;

/// Renders right-aligned columns followed by a left-aligned text column, which is truncated to the terminal's width.
pub(crate) fn columns<const N: usize>(names: [&str; N], rows: &[[String; N]]) -> Text {
    let names = names.map(str::to_owned);
    let all = || std::iter::once(&names).chain(rows);
    let width = |column: usize| all().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..N).map(|column| width(column).unwrap_or(0)).collect();
    // Numeric columns are never truncated.
    let numbers: usize = widths.iter().rev().skip(1).map(|width| width + 2).sum();
    let terminal_width = terminal().map(|(_, columns)| columns);
    let max_width = terminal_width.filter(|columns| *columns >= numbers + MIN_TEXT_WIDTH);
    let max_width = max_width.unwrap_or(usize::MAX);
    let mut text = Text::default();
    for row in all() {
        let cell = |(column, cell): (usize, &String)| {
            if column + 1 == N {
                cell.clone()
            } else {
                format!("{cell:>width$}", width = widths[column])
            }
        };
        let cells: Vec<String> = row.iter().enumerate().map(cell).collect();
        text.line(truncate(&cells.join("  "), max_width));
    }
    text
}

/// Truncates a line to `max_width` characters, ending it with an ellipsis.
fn truncate(line: &str, max_width: usize) -> String {
    if line.chars().count() <= max_width {
        return line.to_owned();
    }
    let rest: String = line.chars().take(max_width.saturating_sub(1)).collect();
    rest + "…"
}

/// The output settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Display {
    pub(crate) format: Format,
    pub(crate) hex: bool,
    pub(crate) value_only: bool,
}

/// A response that supports the `simple` format.
pub(crate) trait Simple: Message + Default {
    fn simple(&self, display: &Display, text: &mut Text);
}

/// A response that supports the `fields` format.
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

    /// Prints a response in any format except `table`.
    pub(crate) fn show<T: Simple + Fields>(&self, response: &RawResponse) -> Result<(), Failure> {
        match self.format {
            Format::Fields => self.render(|text| {
                response.read::<T>()?.fields(self, text);
                Ok(())
            }),
            _ => self.show_without_fields::<T>(response),
        }
    }

    /// Prints a response that has no `fields` format in etcdctl.
    pub(crate) fn show_without_fields<T: Simple>(
        &self,
        response: &RawResponse,
    ) -> Result<(), Failure> {
        self.show_as(response, |text| {
            response.read::<T>()?.simple(self, text);
            Ok(())
        })
    }

    /// Prints a response whose `simple` format is the confirmation `done`.
    pub(crate) fn show_message<T: Fields>(
        &self,
        response: &RawResponse,
        done: &str,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Fields => self.render(|text| {
                response.read::<T>()?.fields(self, text);
                Ok(())
            }),
            _ => self.show_message_without_fields(response, done),
        }
    }

    /// Like [`Display::show_message`], for a response without a `fields` format.
    pub(crate) fn show_message_without_fields(
        &self,
        response: &RawResponse,
        done: &str,
    ) -> Result<(), Failure> {
        self.show_as(response, |text| {
            text.line(done);
            Ok(())
        })
    }

    fn show_as(
        &self,
        response: &RawResponse,
        simple: impl FnOnce(&mut Text) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.render(|text| {
            match self.format {
                Format::Simple => simple(text)?,
                Format::Json => text.line(self.json(response)?),
                Format::Protobuf => text
                    .0
                    .extend(go_json::in_order(response.path, &response.bytes)?),
                Format::Fields | Format::Table => return Err(self.unsupported()),
            }
            Ok(())
        })
    }

    fn json(&self, response: &RawResponse) -> Result<String, Failure> {
        let object = go_json::decode_response(response.path, &response.bytes)?;
        let schema = reeve_api::schema::method(response.path).map(|method| method.response);
        let schema = schema.ok_or_else(|| self.unsupported())?;
        Ok(go_json::text(&object, schema))
    }

    /// The error for an output format that the command does not support.
    pub(crate) fn unsupported(&self) -> Failure {
        let name = match self.format {
            Format::Simple => "simple",
            Format::Fields => "fields",
            Format::Json => "json",
            Format::Protobuf => "protobuf",
            Format::Table => "table",
        };
        Failure::unsupported_value(format!("{name} not supported as output format"))
    }

    /// Prints the output of `write`, or nothing if it fails.
    pub(crate) fn render(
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
        assert!(fit_table(&header, &rows, 20).starts_with('┌'));
        let narrow = "     name  m1\nis leader  true\n\n     name  m2\nis leader  \n";
        assert_eq!(fit_table(&header, &rows, 19), narrow);
        assert_eq!(truncate("löng", 4), "löng");
        assert_eq!(truncate("longer", 4), "lon…");
    }
}
