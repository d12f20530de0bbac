//! Where an archive is: a directory, or a prefix in an S3 bucket.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// Where an archive is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A local directory.
    Directory(PathBuf),
    /// `s3://bucket/prefix`. The endpoint and the credentials come from the `AWS_*` variables.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// Without a slash at either end; may be empty.
        prefix: String,
    },
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Location, String> {
        match text.split_once("://") {
            None if !text.is_empty() && !text.starts_with("s3:") => {
                Ok(Location::Directory(text.into()))
            }
            Some(("file", path)) if path.starts_with('/') => Ok(Location::Directory(path.into())),
            Some(("s3", rest)) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
                if bucket.is_empty() || !bucket.bytes().all(is_name) {
                    return Err("expected s3://BUCKET/PREFIX, with credentials and endpoint in the AWS_* variables".into());
                }
                Ok(Location::S3 { bucket: bucket.into(), prefix: prefix.trim_matches('/').into() })
            }
            _ => Err("expected a directory or s3://BUCKET/PREFIX".into()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => path.display().fmt(f),
            Location::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
