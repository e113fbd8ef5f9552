//! The screen of a terminal. A job's escape sequences end here: the browser gets only runs of text with colours.

use std::num::NonZeroU16;

use serde::Serialize;
use serde_json::{Value, json};
use vt100::{Callbacks, Cell, Color, Parser};

use crate::limits::{TERMINAL_COLUMNS_MAX, TERMINAL_HISTORY_LINES, TERMINAL_ROWS_MAX};

/// The colours of `.console` in the style sheet, and the 16 named ones.
const FOREGROUND: u32 = 0xdc_e2ea;
const BACKGROUND: u32 = 0x0b_0e13;
const NAMED: [u32; 16] = [
    0x3b_4252, 0xff_7b72, 0x56_d364, 0xf0_bd5a, 0x84_b1ff, 0xd2_a8ff, 0x56_d4dd, 0xdc_e2ea, //
    0x9c_a7b6, 0xff_a198, 0x7e_e787, 0xf8_d98b, 0xa5_c8ff, 0xe2_c5ff, 0x8e_eaf0, 0xff_ffff,
];

/// Neighbouring cells of one style.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
struct Run {
    text: String,
    #[serde(flatten)]
    style: Style,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Style {
    color: u32,
    background: u32,
    is_bold: bool,
    is_underlined: bool,
}

/// The replies to a program's queries. A line editor such as Ruby's waits for them.
#[derive(Default)]
struct Replies(String);

impl Callbacks for Replies {
    fn unhandled_csi(
        &mut self,
        screen: &mut vt100::Screen,
        prefix: Option<u8>,
        _: Option<u8>,
        params: &[&[u16]],
        name: char,
    ) {
        let (row, column) = screen.cursor_position();
        match (prefix, params, name) {
            (None, [[6]], 'n') => self.0 += &format!("\x1b[{};{}R", row + 1, screen.size().1.get().min(column + 1)),
            (None, [[5]], 'n') => self.0 += "\x1b[0n",
            // The device is a VT100.
            (None, [] | [[0]], 'c') => self.0 += "\x1b[?1;2c",
            _ => {}
        }
    }
}

pub(crate) struct Screen {
    parser: Parser<Replies>,
    /// The rows that the browser has.
    sent: Vec<Vec<Run>>,
}

/// A colour as `0xRRGGBB`. Above the named ones are a cube of 6 levels and 24 greys.
fn rgb(color: Color, default: u32) -> u32 {
    let level = |step: u8| if step == 0 { 0 } else { 55 + 40 * step };
    let [red, green, blue] = match color {
        Color::Default => return default,
        Color::Idx(index @ ..16) => return NAMED[usize::from(index)],
        Color::Idx(index @ ..232) => [36, 6, 1].map(|weight| level((index - 16) / weight % 6)),
        Color::Idx(index) => [8 + 10 * (index - 232); 3],
        Color::Rgb(red, green, blue) => [red, green, blue],
    };
    u32::from_be_bytes([0, red, green, blue])
}

fn style(cell: &Cell, has_cursor: bool) -> Style {
    let colors = (rgb(cell.fgcolor(), FOREGROUND), rgb(cell.bgcolor(), BACKGROUND));
    let (color, background) = if cell.inverse() == has_cursor { colors } else { (colors.1, colors.0) };
    Style { color, background, is_bold: cell.bold(), is_underlined: cell.underline() }
}

fn bounded(rows: u16, columns: u16) -> [NonZeroU16; 2] {
    [rows.clamp(2, TERMINAL_ROWS_MAX), columns.clamp(10, TERMINAL_COLUMNS_MAX)]
        .map(|count| NonZeroU16::new(count).expect("it is clamped"))
}

impl Screen {
    pub(crate) fn new(rows: u16, columns: u16) -> Screen {
        let [rows, columns] = bounded(rows, columns);
        Screen {
            parser: Parser::new_with_callbacks(rows, columns, TERMINAL_HISTORY_LINES, Replies::default()),
            sent: Vec::new(),
        }
    }

    /// Rows and columns.
    pub(crate) fn size(&self) -> (u16, u16) {
        let (rows, columns) = self.parser.screen().size();
        (rows.get(), columns.get())
    }

    pub(crate) fn resize(&mut self, rows: u16, columns: u16) {
        let [rows, columns] = bounded(rows, columns);
        self.parser.set_size(rows, columns);
    }

    /// Shows a program's output, and returns the replies for its input.
    pub(crate) fn write(&mut self, output: &[u8]) -> String {
        self.parser.process(output);
        std::mem::take(&mut self.parser.callbacks_mut().0)
    }

    /// Moves the view towards earlier lines, or back with a negative number.
    pub(crate) fn scroll(&mut self, lines: isize) {
        let offset = self.parser.screen().scrollback().saturating_add_signed(lines);
        self.parser.screen_mut().set_scrollback(offset);
    }

    /// The bytes for a key, in the mode that the program has chosen. The view returns to the end.
    pub(crate) fn keys(&mut self, keys: &str) -> Vec<u8> {
        self.parser.screen_mut().set_scrollback(0);
        match keys.as_bytes() {
            [0x1b, b'[', key @ (b'A'..=b'D' | b'F' | b'H')] if self.parser.screen().application_cursor() => {
                vec![0x1b, b'O', *key]
            }
            bytes => bytes.to_vec(),
        }
    }

    /// The bytes for pasted text. It cannot end the brackets within which a shell takes it as text.
    pub(crate) fn paste(&mut self, text: &str) -> Vec<u8> {
        let text = text.replace("\r\n", "\r").replace('\n', "\r").replace('\u{1b}', "");
        let brackets = if self.parser.screen().bracketed_paste() { ["\u{1b}[200~", "\u{1b}[201~"] } else { ["", ""] };
        self.keys(&brackets.join(&text))
    }

    fn row(&self, row: u16) -> Vec<Run> {
        let screen = self.parser.screen();
        let cursor = (!screen.hide_cursor() && screen.scrollback() == 0).then(|| screen.cursor_position());
        let cells = (0..self.size().1).filter_map(|column| Some((column, screen.cell(row, column)?)));
        let mut runs: Vec<Run> = Vec::new();
        for (column, cell) in cells.filter(|(_, cell)| !cell.is_wide_continuation()) {
            let style = style(cell, cursor == Some((row, column)));
            let text = if cell.has_contents() { cell.contents() } else { " " };
            match runs.last_mut().filter(|run| run.style == style) {
                Some(run) => run.text += text,
                None => runs.push(Run { text: text.to_owned(), style }),
            }
        }
        // A copy of the text should not have the blanks at the ends of its lines.
        if let Some(last) = runs.last_mut().filter(|run| run.style.background == BACKGROUND) {
            last.text.truncate(last.text.trim_end().len());
        }
        runs
    }

    /// The number of rows, and those that have changed since the last call, each with its index.
    pub(crate) fn changes(&mut self) -> Value {
        let rows = Vec::from_iter((0..self.size().0).map(|row| self.row(row)));
        let changed = Vec::from_iter(rows.iter().enumerate().filter(|(index, row)| self.sent.get(*index) != Some(row)));
        let changes = json!({ "count": rows.len(), "rows": changed });
        self.sent = rows;
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_gets_the_text_and_colours_of_changed_rows() {
        let mut screen = Screen::new(3, 20);
        screen.write(b"\x1b[?25l\x1b]0;title\x07<b>\x1b[38;5;196mred\x1b[m");
        let first = screen.changes();
        let runs = &first["rows"][0][1];
        assert_eq!(
            [&runs[0]["text"], &runs[1]["text"], &runs[1]["color"]],
            [&json!("<b>"), &json!("red"), &json!(0xff_0000)]
        );
        screen.write(b"\r\nnext");
        let second = screen.changes();
        assert_eq!((&second["rows"][0][0], &second["rows"][1]), (&json!(1), &Value::Null));
        screen.write(b"\r\n\r\n");
        screen.scroll(50);
        assert_eq!(screen.row(0)[0].text, "<b>");
    }

    #[test]
    fn input_follows_the_modes_of_the_program() {
        let mut screen = Screen::new(3, 20);
        assert_eq!([screen.keys("\x1b[A"), screen.paste("a\nb")], [b"\x1b[A", b"a\rb"]);
        screen.write(b"\x1b[?1h\x1b[?2004h");
        assert_eq!(screen.keys("\x1b[A"), b"\x1bOA");
        assert_eq!(screen.paste("a\x1b[201~"), b"\x1b[200~a[201~\x1b[201~");
    }

    #[test]
    fn program_gets_replies_to_its_queries() {
        let mut screen = Screen::new(3, 20);
        assert_eq!(screen.write(b"\r\nab\x1b[6n\x1b[c"), "\x1b[2;3R\x1b[?1;2c");
        assert_eq!(screen.write(b"text"), "");
    }

    /// A panic would end the dashboard for everybody.
    #[test]
    fn fuzz_no_output_breaks_a_screen() {
        let texts = [
            "a",
            "漢",
            "😀",
            "\u{301}",
            "\r",
            "\n",
            "\t",
            "\u{8}",
            "\x1b7",
            "\x1b8",
            "\x1bM",
            "\x1bc",
            "\x1b[?1049h",
            "\x1b[?1049l",
            "\x1b[?6h",
            "\x1b[?47h",
            "\x1b[6n",
        ];
        for seed in 0..300 {
            let mut rng = stdx::Rng::new(seed);
            let mut screen = Screen::new(0, 0);
            for _ in 0..400 {
                let [a, b] = [(); 2].map(|()| [0, 1, 2, 3, 9, 10, 11, 14, 300][rng.index(9)]);
                match rng.index(20) {
                    0 => screen.resize(a.min(14), b.min(14)),
                    1 => screen.scroll(isize::try_from(a).unwrap() - 3),
                    2 => drop(screen.changes()),
                    3..10 => drop(screen.write(
                        format!("\x1b[{a};{b}{}", char::from(b"@ABCDEFGHJKLMPSTXdmr"[rng.index(20)])).as_bytes(),
                    )),
                    _ => drop(screen.write(texts[rng.index(texts.len())].repeat(1 + rng.index(6)).as_bytes())),
                }
            }
            assert_eq!(screen.changes()["count"], screen.size().0, "seed {seed}");
        }
    }
}
