//! Parses the cases of long outages: what an application does with one key, and what it must read afterwards.

/// When a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Before the cut.
    Before,
    /// In the cut, before the short TTLs end.
    Early,
    /// Just before the heal.
    Late,
}

/// Where a command runs. Each history draws which zone is `A`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    A,
    B,
    Any,
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) phase: Phase,
    pub(super) side: Side,
    /// Each history draws one of these commands.
    pub(super) choices: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) command: String,
    /// The replies that the application accepts. Empty: any.
    pub(super) accepted: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    /// The key prefixes whose policies do not promise the accepted replies.
    pub(super) exempt: Vec<String>,
}

impl Case {
    /// Panics at an invalid statement.
    pub(super) fn parse_all(text: &str) -> Vec<Self> {
        text.split("\ncase ").skip(1).map(Self::parse).collect()
    }

    fn parse(text: &str) -> Self {
        let list = |text: &str| -> Vec<String> {
            text.split_terminator(" | ").map(str::to_owned).collect()
        };
        let mut lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut case = Self {
            name: lines.next().expect("a case has a name").to_owned(),
            ..Self::default()
        };
        let (mut phase, mut commands) = (Phase::Early, Vec::new());
        for line in lines {
            let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
            let mut write = |phase, side, choices| {
                case.writes.push(Write {
                    phase,
                    side,
                    choices,
                });
            };
            match verb {
                "before" => write(Phase::Before, Side::Any, list(rest)),
                "A" => write(phase, Side::A, list(rest)),
                "B" => write(phase, Side::B, list(rest)),
                "commands" => commands.extend(list(rest)),
                "random" => {
                    for _ in 0..rest.parse::<u8>().expect("a count follows `random`") {
                        write(phase, Side::Any, commands.clone());
                    }
                }
                "later" => phase = Phase::Late,
                "exempt" => case.exempt = list(rest),
                "read" => {
                    let (command, accepted) = rest.split_once(" => ").unwrap_or((rest, ""));
                    case.reads.push(Read {
                        command: command.to_owned(),
                        accepted: list(accepted),
                    });
                }
                _ => panic!("unknown statement: {line}"),
            }
        }
        case
    }
}
