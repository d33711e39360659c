//! The full-screen display of `roo top`: draws it with ratatui, and handles key presses.

use std::io::{self, IsTerminal};
use std::mem::ManuallyDrop;

use futures_util::{Stream, StreamExt};
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::crossterm::terminal::{Clear, ClearType, EnterAlternateScreen, enable_raw_mode};
use ratatui::crossterm::{cursor, execute};
use ratatui::layout::Rect;
use ratatui::{DefaultTerminal, TerminalOptions, Viewport};
use tokio::sync::mpsc;

use super::{Row, View, show};

/// The terminal's alternate screen. Dropping this restores the terminal.
// `ManuallyDrop`, because ratatui's own `drop` would panic if the terminal has been closed.
struct Screen(ManuallyDrop<DefaultTerminal>);

impl Screen {
    fn open() -> io::Result<Self> {
        let viewport = match rustix::termios::tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => Viewport::Fullscreen,
            // A serial console doesn't know its size.
            _ => Viewport::Fixed(Rect::new(0, 0, 80, 24)),
        };
        let backend = CrosstermBackend::new(io::stdout());
        let terminal = DefaultTerminal::with_options(backend, TerminalOptions { viewport })?;
        let screen = Self(ManuallyDrop::new(terminal));
        execute!(io::stdout(), EnterAlternateScreen, Clear(ClearType::All))?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Errors mean that the terminal has been closed, so there is nothing left to restore.
        let _ = execute!(io::stdout(), cursor::Show);
        let _ = ratatui::try_restore();
    }
}

/// Shows the updates until the user quits.
pub(super) async fn run(
    mut updates: impl Stream<Item = Vec<Row>> + Unpin,
    note: Option<&str>,
) -> io::Result<()> {
    let mut screen = Screen::open()?;
    let (sender, mut events) = mpsc::channel(1);
    if io::stdin().is_terminal() {
        enable_raw_mode()?;
        std::thread::spawn(move || {
            while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {}
        });
    }
    let (mut view, mut rows) = (View::default(), Vec::new());
    loop {
        tokio::select! {
            Some(update) = updates.next() => match view.is_paused {
                true => continue,
                false => rows = update,
            },
            Some(event) = events.recv() => if !handle_key(&event, &mut view) {
                return Ok(());
            },
        }
        let text = show::styled(&rows, note, view);
        screen
            .0
            .draw(|frame| frame.render_widget(text, frame.area()))?;
    }
}

/// Applies a key press to the view. Returns `false` if the user wants to quit.
fn handle_key(event: &Event, view: &mut View) -> bool {
    let Event::Key(key) = event else { return true };
    match key.code {
        // In raw mode, Ctrl-C sends no signal.
        KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => return false,
        KeyCode::Char('q' | 'Q') => return false,
        KeyCode::Char('s' | 'S') => view.sort = view.sort.next(),
        KeyCode::Char('p' | 'P' | ' ') => view.is_paused = !view.is_paused,
        KeyCode::Char('h' | 'H' | '?') => view.has_help = !view.has_help,
        _ => {}
    }
    true
}
