//! Reads the demo's commands: with line editing and history on a terminal, and line by line from anything else.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;

const PROMPT: &str = "dynamo> ";

pub(super) const HELP: &str = "\
a Redis command      runs on node 1; `$ctx` stands for the last context returned, and `$plan` for the
                     hash of the last plan
\\on 2 GET k          runs a command on node 2; `\\on all GET k` on every running node
\\partition 1,2 | 3   splits the network into groups of nodes
\\cut 1>2             drops messages from node 1 to node 2
\\heal                restores all links
\\kill 2  \\pause 2    kills a node; freezes it with its connections open
\\start 2             restarts a killed node, or resumes a paused one
\\wipe 2              restarts a node without its data, as after a disk replacement
\\add                 adds a node, which receives its share of the data; after `CONFIG SET cluster.auto_join no`,
                     only once you commit a plan that includes it
\\leave 3             makes a node hand over its data and exit
\\workload on|off     sends light traffic to every node; `off` checks that no acknowledged write was lost
\\fill 10000          writes that many keys, which \\workload off checks too
\\watch [1000]        follows layout changes and rebuilds until they finish, or for that many milliseconds
\\lag                 with --sites, shows how far the other site is behind each node
\\doctor              reports problems, as seen by every node
\\status  \\ring KEY   shows the cluster as node 1 sees it; one key as every node sees it
\\sleep 500           waits that many milliseconds
help                 shows this list; the arrow keys edit a line and recall earlier ones
exit  \\quit  Ctrl-D  stops the nodes and removes their data";

/// Whether the editor has the terminal in raw mode.
static IS_EDITING: AtomicBool = AtomicBool::new(false);

/// What the user did at the prompt.
pub(super) enum Input {
    Line(String),
    /// Ctrl-D, or the end of the input.
    End,
    /// Ctrl-C.
    Interrupt,
}

/// The source of commands.
pub(super) struct Prompt {
    editor: Option<DefaultEditor>,
}

impl Prompt {
    pub(super) fn new() -> anyhow::Result<Self> {
        let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        let editor = is_terminal.then(DefaultEditor::new).transpose()?;
        Ok(Self { editor })
    }

    pub(super) fn read(&mut self) -> anyhow::Result<Input> {
        let Some(editor) = &mut self.editor else {
            return Ok(read_plain()?);
        };
        IS_EDITING.store(true, Ordering::SeqCst);
        let line = editor.readline(PROMPT);
        IS_EDITING.store(false, Ordering::SeqCst);
        match line {
            Ok(line) => {
                editor.add_history_entry(line.as_str())?;
                Ok(Input::Line(line))
            }
            Err(ReadlineError::Eof) => Ok(Input::End),
            Err(ReadlineError::Interrupted) => Ok(Input::Interrupt),
            Err(error) => Err(error.into()),
        }
    }
}

fn read_plain() -> io::Result<Input> {
    let mut out = io::stdout();
    write!(out, "{PROMPT}")?;
    out.flush()?;
    let mut line = String::new();
    if io::stdin().read_line(&mut line)? == 0 {
        return Ok(Input::End);
    }
    if !io::stdin().is_terminal() {
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(Input::Line(line))
}

/// Makes the editor restore the terminal, from another thread that is about to exit the process. The editor treats
/// SIGINT as Ctrl-C.
pub(super) fn restore_terminal() {
    for _ in 0..200 {
        if !IS_EDITING.load(Ordering::SeqCst) || kill_process(getpid(), Signal::INT).is_err() {
            return;
        }
        sleep(Duration::from_millis(25));
    }
}
