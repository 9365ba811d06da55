//! Commands over several seats, run key by key and without isolation.
//!
//! A cluster uses this path only in the middle of an upgrade, while a member lacks the capability `transactions`.

mod exec;
mod gather;
mod moves;
pub(in crate::server::connection) mod sub_transaction;

use crate::commands::{Command, blocking};
use crate::resp::OwnedArgv;
use crate::server::connection::Connection;
use crate::server::connection::await_quorum::request_of;
use crate::server::connection::blocking::is_null;

impl Connection {
    /// Runs a command that would be a transaction. A single node comes here too, for a SORT whose keys are on disk.
    pub(super) async fn without_transaction(
        &mut self,
        command: &'static Command,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        if let Some(told) = self.sort(command, words).await {
            return self.told(&told);
        }
        if let Some(reply) = self.moved(&command.full_name, words).await {
            return reply;
        }
        match command.full_name.as_str() {
            "exec" => self.exec_apart().await,
            "msetnx" => {
                let told = self.set_all_or_none(words).await;
                self.told(&told)
            }
            "lmpop" | "zmpop" => self.one_by_one(command, words).await,
            "xread" | "xreadgroup" => self.scratch(command, words).await,
            _ if command.waits => self.one_by_one(command, words).await,
            _ => self.scratch(command, words).await,
        }
    }

    /// Takes from the first of some keys that has something, whoever their seats are.
    pub(in crate::server::connection) async fn one_by_one(
        &mut self,
        command: &'static Command,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        if blocking::moves(command) {
            // The same without a `b` before and a time-out behind.
            let (_, at_once) = command.full_name.split_at(1);
            let Some((timeout, words)) = words.split_last() else {
                return Vec::new();
            };
            if let Err(error) = blocking::timeout(timeout, self.worker.node.clock.wall()) {
                return self.reply(|reply| error.write(reply));
            }
            // Looking at the source is not taking from it: the place in its line stays.
            let again = std::mem::take(&mut self.session.again);
            let reply = self.moved(at_once, words).await.unwrap_or_default();
            self.session.again = again;
            return reply;
        }
        let argv = OwnedArgv::from_words(words.iter().map(|word| &**word));
        let mut reply = Vec::new();
        for words in blocking::one_by_one(command, argv.argv()) {
            reply = self.aside(vec![request_of(words.into_iter())]).await;
            if !is_null(&reply) {
                break;
            }
        }
        reply
    }
}
