//! Hands each of Python's commands to the connection of its call.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use crate::runtime::core::{Connection, Core, Outbound};
use crate::runtime::mutex::lock;
use crate::runtime::outbound::Command;

const SPARE_ARENA_BYTES_MAX: usize = 4 << 20;

/// Runs until the runtime ends.
pub async fn dispatch(core: Rc<Core>) {
    let mut work = Outbound::default();
    let mut dirty: Vec<Rc<dyn Connection>> = Vec::new();
    loop {
        core.shared.outbound_arrived.notified().await;
        std::mem::swap(&mut work, &mut lock(&core.shared.outbound));
        for command in work.commands.drain(..) {
            if !matches!(command, Command::Run) {
                perform(&core, command, &work.arena, &mut dirty);
            } else if let Some(task) = work.tasks.pop_front() {
                task(&core);
            }
        }
        work.arena.clear();
        if work.arena.capacity() > SPARE_ARENA_BYTES_MAX {
            work.arena = Vec::new();
        }
        for conn in dirty.drain(..) {
            conn.is_dirty().set(false);
            conn.flush(&core);
        }
    }
}

fn perform(core: &Rc<Core>, command: Command, arena: &[u8], dirty: &mut Vec<Rc<dyn Connection>>) {
    let call = match &command {
        Command::Reply { call, .. }
        | Command::ReplyPieces { call, .. }
        | Command::Fail { call, .. }
        | Command::Send { call, .. }
        | Command::SendPieces { call, .. }
        | Command::HttpReply { call, .. }
        | Command::HttpStart { call, .. }
        | Command::Finish { call }
        | Command::Abort { call }
        | Command::Consume { call, .. }
        | Command::Hold { call, .. }
        | Command::Cancel { call }
        | Command::Overfull { call } => *call,
        Command::Resume => return core.resume(),
        Command::Run => return,
    };
    let owner = core.calls.borrow_mut().owner(call);
    match owner {
        Some(owner) => {
            if owner.conn.perform(core, owner.stream, call, command, arena)
                && !owner.conn.is_dirty().replace(true)
            {
                dirty.push(owner.conn);
            }
        }
        None => {
            let harmless = matches!(
                command,
                Command::Consume { .. }
                    | Command::Hold { .. }
                    | Command::Cancel { .. }
                    | Command::Overfull { .. }
            );
            if core.early_command(call, command, arena) || harmless {
                return;
            }
            core.stats().stale_replies.fetch_add(1, Relaxed);
        }
    }
}
