//! A master's change of the image, and its record in the log.

use crate::{GroupSettings, Host, Image};
use resp::Args;

/// Each change logs the whole image.
const IMAGE_BYTES_MAX: usize = 1 << 20;
/// An image is logged as the argument of a PING, after these bytes. Other servers answer the PING and keep their offsets right.
pub const MAGIC: &[u8] = b"\xffs";

/// The image in a command of the master's stream.
#[inline]
pub fn image_in<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    args.get(1).filter(|_| args.len() == 2)?.strip_prefix(MAGIC).filter(|_| args.is(0, "ping"))
}

/// A change that is saved and in force.
pub struct Committed {
    /// The argument of the PING that must be logged.
    pub record: Vec<u8>,
    /// The connection that made the change has lost its user.
    pub ends_own: bool,
}

/// Functions get the space that users and directives leave. They take none from those, so an application cannot keep an operator
/// from changing a password. A part that does not grow is never refused.
fn outgrows_limit(old: &Image, new: &Image) -> bool {
    let sizes = |image: &Image| {
        let mut image = Image { stamp: [0; 3], offset: 0, ..image.clone() };
        let whole = image.to_line().len();
        image.libraries.clear();
        let settings = image.to_line().len();
        (settings, whole - settings)
    };
    let ((old_settings, old_functions), (settings, functions)) = (sizes(old), sizes(new));
    settings > old_settings.max(IMAGE_BYTES_MAX)
        || (functions > old_functions && settings + functions > IMAGE_BYTES_MAX)
}

impl GroupSettings {
    /// Stamps, saves and applies an image that the connection `own` has edited; `None` if that changes nothing. `ballot` is the master's
    /// generation and epoch, and `offset` the end of its log. All stripes are held.
    ///
    /// # Errors
    /// The reply. Nothing was changed.
    pub fn commit(
        &self,
        host: &impl Host,
        mut image: Image,
        ballot: [u64; 2],
        offset: u64,
        own: u64,
    ) -> Result<Option<Committed>, String> {
        const MOVING_IN: &str = "ERR Nothing was changed: the group is still moving in, and its other servers would keep the old users.";
        const TOO_LARGE: &str =
            "ERR Nothing was changed: the group's users and settings are limited to 1 MiB";
        let old = self.image().unwrap_or_default();
        if self.is_moving_in() && old.users != image.users {
            return Err(MOVING_IN.into());
        }
        let [generation, epoch, count] = image.stamp;
        // Some applications set the same value at each start. An earlier tenure's stamp must still be replaced, or a change
        // that its master made alone would outrank this acknowledged one.
        if *old == image && image.was_changed() && ballot <= [generation, epoch] {
            return Ok(None);
        }
        let [generation, epoch] = ballot.max([generation, epoch]);
        (image.stamp, image.offset) = ([generation, epoch, count + 1], offset);
        let record = [MAGIC, &image.to_line()].concat();
        if record.len() > IMAGE_BYTES_MAX && outgrows_limit(&old, &image) {
            return Err(TOO_LARGE.into());
        }
        let ends_own = self.install(host, image, own).map_err(|why| {
            host.log(3, &format!("A change was refused: {why}"));
            format!("MISCONF Nothing was changed: {why}")
        })?;
        Ok(Some(Committed { record, ends_own }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_never_keep_a_user_from_changing() {
        let image = |(rules, code): (usize, usize)| Image {
            users: [(b"u".to_vec(), vec![b'r'; rules << 10])].into(),
            libraries: [(b"l".to_vec(), vec![b'c'; code << 10])].into(),
            ..Image::default()
        };
        for (old, new, is_refused) in [
            ((1, 1022), (5, 1022), false),
            ((1, 1022), (1, 1024), true),
            ((5, 1022), (5, 1021), false),
            ((1023, 0), (1025, 0), true),
            ((1025, 0), (1025, 0), false),
        ] {
            assert_eq!(outgrows_limit(&image(old), &image(new)), is_refused, "{old:?} to {new:?}");
        }
    }
}
