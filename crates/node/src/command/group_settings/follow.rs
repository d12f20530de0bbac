//! How the image reaches a replica: in the handshake, the full sync and the stream.
//!
//! The image of the handshake replaces the replica's own, whatever their stamps. Any other counts only if it is newer, because a
//! replica that restarts from older data reads its master's past changes again.

use super::Image;
use crate::{After, Node, NodeCtx, Session};
use commands::CommandError;
use replication::MasterInput;

/// Password hashes go only to a user who could read them in the stream.
pub(super) fn may_read_image(cx: &NodeCtx<'_, '_>) -> Result<(), CommandError> {
    let refusal = CommandError::new("NOPERM The group's settings need the permission to run PSYNC");
    cx.session.user.may_replicate().then_some(()).ok_or(refusal)
}

/// `REPLCONF group-settings 1`
pub(crate) fn greet(cx: &mut NodeCtx<'_, '_>, image: &Image) -> Result<After, CommandError> {
    may_read_image(cx)?;
    cx.session.handshake.greeted_with = Some(image.stamp);
    cx.reply.simple(&String::from_utf8_lossy(&image.to_line()));
    Ok(After::Done)
}

fn parse(text: &[u8]) -> Result<Image, String> {
    Image::parse(text).map_err(|why| format!("the master's group settings cannot be read: {why}"))
}

impl Node {
    /// A master without replicas may log nothing, so a change between handshake and PSYNC could be missed. All stripes are held.
    pub(crate) fn check_greeting(&self, session: &Session) -> Result<(), CommandError> {
        match session.handshake.greeted_with {
            Some(stamp) if stamp != self.access.group_settings.stamp() => Err(CommandError::new(
                "LOADING The group's settings have changed during the handshake",
            )),
            _ => Ok(()),
        }
    }

    /// A sync has succeeded in the log's `tenure`: takes the image of its handshake, or the later one in its RDB. Without either,
    /// the master does not share settings, and this node keeps its own. Called without locks, before the first acknowledgement.
    ///
    /// # Errors
    /// Why the link must be closed.
    pub fn take_master_settings(&self, aux: Option<&[u8]>, tenure: u64) -> Result<(), String> {
        let Some(greeting) = self.ha.repl().link().take_master_settings() else { return Ok(()) };
        let image = parse(aux.and_then(|aux| aux.strip_prefix(b"\0")).unwrap_or(&greeting))?;
        if self.access.group_settings.image().is_some_and(|own| *own == image) {
            return Ok(());
        }
        let _all = self.base.all_keys();
        if self.log.tenure() == tenure {
            let old = self.access.group_settings.image().unwrap_or_default().version();
            self.access.group_settings.shards().note_replacement(old, image.version());
            self.access.group_settings.install(self, image, 0)?;
            // It may be in no stream, so this node's own replicas need a new handshake.
            self.ha().master_input(self.base.now().mono(), MasterInput::DropReplicas, None);
        }
        Ok(())
    }

    /// Takes an image from the stream of the log's `tenure`. After an error its bytes must not be acknowledged.
    pub(crate) fn take_logged_image(&self, text: &[u8], tenure: u64) -> Result<(), String> {
        if !self.access.group_settings.is_on() {
            return Ok(());
        }
        let image = parse(text)?;
        let _all = self.base.all_keys();
        if self.log.tenure() == tenure && image.stamp > self.access.group_settings.stamp() {
            self.access.group_settings.install(self, image, 0)?;
        }
        Ok(())
    }
}
