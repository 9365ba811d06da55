//! Rearranges the command line for clap, which cannot express these rules:
//!
//! - A first word `redis-server` is dropped, so a container's command for Redis works with our image.
//! - `--bind` takes several addresses, some of which start with `-`.
//! - Every directive of a redis.conf is a flag, and may share one word with its values.
//! - `dynamo admin -h HOST` names a host, and `-h` alone asks for help.
//! - An admin verb may be in any case, and its operands may start with `-`.
//! - The last word of `restore DIR anew` and its like may be written as a flag.
//! - Every word after a Redis command belongs to that command.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::{Arg, Command};

use crate::config::encoding::escaped;
use crate::config::{FlagValues, bind_address};
use crate::resp::split_words;

type Words = VecDeque<OsString>;

/// The verbs that take a fixed last word, each with that word.
const KEYWORDS: [(&str, &str); 5] = [
    ("backup", "node"),
    ("lost", "anyway"),
    ("restore", "anew"),
    ("restore", "if-missing"),
    ("stage", "now"),
];

/// A command line that is ready for clap.
#[derive(Debug, Default)]
pub(super) struct Arranged {
    pub(super) words: Vec<OsString>,
    /// `dynamo admin` was given `--json`, so a usage error is JSON too.
    pub(super) is_json: bool,
    /// The flags of redis-server that clap does not know, each as a name and its values.
    pub(super) directives: Vec<Vec<String>>,
}

fn text(word: &OsString) -> &str {
    word.to_str().unwrap_or_default()
}

/// Arranges the program's name and arguments. `cli` must not be built yet.
pub(super) fn arrange(cli: &Command, words: impl IntoIterator<Item = OsString>) -> Arranged {
    let mut rest: Words = words.into_iter().collect();
    let mut arranged = Arranged::default();
    arranged.words.extend(rest.pop_front());
    rest.pop_front_if(|word| matches!(text(word), "redis-server" | "valkey-server"));
    let mut command = cli;
    while let Some(word) = rest.pop_front() {
        if option(&[command], "--data-dir").is_some()
            && arranged.directive(command, &word, &mut rest)
        {
            continue;
        }
        if word == "--bind" && rest.front().is_some_and(is_address) {
            while let Some(address) = rest.pop_front_if(|it| is_address(it)) {
                arranged
                    .words
                    .push(format!("--bind={}", text(&address)).into());
            }
            continue;
        }
        let has_value = option(&[command], text(&word)) == Some(true);
        command = command.find_subcommand(&word).unwrap_or(command);
        arranged.words.push(word);
        if has_value {
            arranged.words.extend(rest.pop_front());
        } else if command.get_name() == "admin" {
            arranged.admin(command, std::mem::take(&mut rest));
        }
    }
    arranged
}

fn is_address(word: &OsString) -> bool {
    let mut addresses = text(word).split([' ', ',']);
    addresses.next().and_then(bind_address).is_some()
}

/// If a word is exactly an option of one of the commands, returns whether the next word is its value.
fn option(commands: &[&Command], word: &str) -> Option<bool> {
    let (name, has_value) = match word.split_once('=') {
        Some((name, _)) if name.starts_with("--") => (name, true),
        _ => (word, false),
    };
    let is_named = |arg: &&Arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        let mut longs = arg.get_long().into_iter().chain(aliases);
        longs.any(|long| name.strip_prefix("--") == Some(long))
            || arg.get_short().is_some_and(|it| name == format!("-{it}"))
    };
    let mut all = commands.iter().flat_map(|command| command.get_arguments());
    let found = all.find(is_named)?;
    Some(found.get_action().takes_values() && !has_value)
}

/// Whether a word is one of a command's long options.
pub(super) fn is_long_option(command: &Command, word: &str) -> bool {
    word.starts_with("--") && option(&[command], word).is_some()
}

impl Arranged {
    /// Takes a flag of redis-server with its values. False: the word is left to clap.
    fn directive(&mut self, command: &Command, word: &OsString, rest: &mut Words) -> bool {
        let flag = text(word).strip_prefix("--").unwrap_or_default();
        let (name, attached) = flag.split_at(flag.find([' ', '=']).unwrap_or(flag.len()));
        let name = name.to_ascii_lowercase();
        let Some(values) = FlagValues::of(&name).filter(|_| !is_long_option(command, text(word)))
        else {
            return false;
        };
        if attached.starts_with(' ') {
            let Some(words) = split_words(word.as_encoded_bytes()) else {
                return false;
            };
            words
                .into_iter()
                .rev()
                .for_each(|it| rest.push_front(OsString::from_vec(it)));
            return true;
        }
        let mut words = vec![name];
        words.extend(attached.strip_prefix('=').map(str::to_owned));
        let belongs = |next: &str, is_first: bool| match values {
            _ if next.starts_with("--") || option(&[command], next).is_some() => false,
            FlagValues::One => is_first,
            FlagValues::Numbers => next.split_whitespace().all(|it| it.parse::<f64>().is_ok()),
            FlagValues::Words => true,
        };
        while let Some(next) = rest.pop_front_if(|it| belongs(text(it), words.len() == 1)) {
            words.push(escaped(next.as_encoded_bytes()));
        }
        self.directives.push(words);
        true
    }

    /// Appends `VERB OPTIONS -- OPERANDS`, or `OPTIONS -- COMMAND ARGUMENTS`.
    fn admin(&mut self, admin: &Command, mut rest: Words) {
        let find_verb = |word: &OsString| admin.find_subcommand(word.to_ascii_lowercase());
        let mut options = Vec::new();
        let mut is_escaped = false;
        while let Some(word) = rest.pop_front_if(|it| text(it).starts_with('-')) {
            if word == "--" {
                is_escaped = true;
                break;
            }
            let is_verb = |at: usize| rest.get(at).and_then(find_verb).is_some();
            let names_host = rest.len() > 1 && (!is_verb(0) || is_verb(1));
            self.take_option(&[admin], word, names_host, &mut rest, &mut options);
        }
        if let Some(verb) = rest.front().and_then(find_verb) {
            rest.pop_front();
            self.words.push(verb.get_name().into());
            if !is_escaped && !ends_with_key(verb, &rest) {
                rest = self.operands(admin, verb, rest, &mut options);
            }
        } else if rest
            .front()
            .is_some_and(|it| it.eq_ignore_ascii_case("help"))
        {
            self.words
                .extend(rest.iter().map(|it| it.to_ascii_lowercase()));
            return;
        }
        self.words.append(&mut options);
        if !rest.is_empty() {
            self.words.push("--".into());
            self.words.extend(rest);
        }
    }

    /// Moves the options among a verb's words to `options`, and returns the other words.
    fn operands(
        &mut self,
        admin: &Command,
        verb: &Command,
        mut rest: Words,
        options: &mut Vec<OsString>,
    ) -> Words {
        let has_operands = verb.get_positionals().next().is_some();
        let (mut operands, mut keyword) = (Words::new(), None);
        while let Some(word) = rest.pop_front() {
            if let Some(name) = text(&word).strip_prefix("--")
                && KEYWORDS.contains(&(verb.get_name(), name))
            {
                keyword = Some(OsString::from(name));
                continue;
            }
            let is_option = match text(&word) {
                "--" => break,
                "-h" | "--help" => true,
                word if option(&[admin, verb], word).is_some() => true,
                // A misspelled option must not become a directory.
                word if word.starts_with("--") => !takes_names(verb),
                word => word.starts_with('-') && !has_operands,
            };
            if is_option {
                self.take_option(&[admin, verb], word, true, &mut rest, options);
            } else {
                operands.push_back(word);
            }
        }
        operands.append(&mut rest);
        // Alone, it would be taken for the missing operand.
        let keyword = keyword.filter(|_| !operands.is_empty());
        operands.extend(keyword);
        operands
    }

    /// Moves an option and its value to `options`. `names_host`: `-h` may mean `--host` here.
    fn take_option(
        &mut self,
        commands: &[&Command],
        mut word: OsString,
        names_host: bool,
        rest: &mut Words,
        options: &mut Vec<OsString>,
    ) {
        if word == "-h" && names_host && rest.front().is_some_and(|it| !text(it).starts_with('-')) {
            word = "--host".into();
        }
        self.is_json |= word == "--json";
        let has_value = option(commands, text(&word)) == Some(true);
        options.push(word);
        options.extend(rest.pop_front_if(|_| has_value));
    }
}

/// Whether a verb's operands are keys or node names, which may be any text.
fn takes_names(verb: &Command) -> bool {
    verb.get_positionals().any(Arg::is_allow_hyphen_values_set)
}

/// Whether the last word has to be the operand that the verb requires, as in `owners --json`.
fn ends_with_key(verb: &Command, words: &Words) -> bool {
    let words: Vec<&str> = words.iter().map(text).collect();
    match *words {
        [.., "-h" | "--help"] => false,
        [_] => takes_names(verb) && verb.get_positionals().any(Arg::is_required_set),
        [first, _] => verb.get_name() == "repair" && first.eq_ignore_ascii_case("key"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn a_directive_takes_only_its_own_values() {
        for (typed, directives, others) in [
            ("--save,60,1,--hz,5,a.conf", "save,60,1 hz,5", "a.conf"),
            (
                "check,--save,--hz=5,--save,,a.conf",
                "save hz,5 save,",
                "check,a.conf",
            ),
            ("redis-server,a.conf,--hz,5", "hz,5", "a.conf"),
            ("--user,a,-@all,-p,1", "user,a,-@all", "-p,1"),
            ("--save 60 1,--port 1", "save,60,1", "--port,1"),
            (
                "--requirepass,--hz,--seeed,n1",
                "",
                "--requirepass,--hz,--seeed,n1",
            ),
            ("admin,map,--user,a", "", "admin,map,--user,a"),
        ] {
            let words = format!("dynamo,{typed}");
            let arranged = arrange(&Cli::command(), words.split(',').map(OsString::from));
            let taken: Vec<_> = arranged.directives.iter().map(|it| it.join(",")).collect();
            assert_eq!(taken.join(" "), directives);
            assert_eq!(arranged.words[1..].join(",".as_ref()), others);
        }
    }

    #[test]
    fn each_line_is_arranged_into_one_that_clap_accepts() {
        for (typed, wanted) in [
            ("--bind ::1 -::2 a.conf", "--bind=::1 --bind=-::2 a.conf"),
            ("--dir admin -p 1", "--dir admin -p 1"),
            ("server --requirepass --bind", "server --requirepass --bind"),
            ("admin -p 1 STATUS --json", "admin status -p 1 --json"),
            ("admin -h n1 map -h n2", "admin map --host n1 --host n2"),
            ("admin -a status map -p1", "admin map -a status -p1"),
            ("admin --cert c map --key k", "admin map --cert c --key k"),
            (
                "admin -h n1 SET -p --json",
                "admin --host n1 -- SET -p --json",
            ),
            ("admin owners --json", "admin owners -- --json"),
            ("admin owners --", "admin owners -- --"),
            ("admin owners -app --json", "admin owners --json -- -app"),
            ("admin owners --k --pass=x", "admin owners --pass=x -- --k"),
            ("admin owners -- --help", "admin owners -- --help"),
            ("admin -- Owners -h", "admin owners -- -h"),
            ("admin repair KEY --tls", "admin repair -- KEY --tls"),
            ("admin repair all --tls", "admin repair --tls -- all"),
            ("admin restore --anew d", "admin restore -- d anew"),
            (
                "admin restore d --if-missing",
                "admin restore -- d if-missing",
            ),
            ("admin stage leave n3 --now", "admin stage -- leave n3 now"),
            ("admin drain --json", "admin drain --json"),
            ("admin backup d -p 1 NODE", "admin backup -p 1 -- d NODE"),
        ] {
            let words = format!("dynamo {typed}");
            let words = arrange(&Cli::command(), words.split(' ').map(OsString::from)).words;
            assert_eq!(words[1..].join(" ".as_ref()), wanted);
            Cli::try_parse_from(words).expect(typed);
        }
    }
}
