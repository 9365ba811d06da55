//! Finds the files of an AOF. Since Redis 7.0 a manifest lists them, in lines such as `file NAME seq 1 type b`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use crate::config::encoding;
use crate::resp::split_words;

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "manifest")
}

/// Whether the name is one that Redis gives to a file of a multi-part AOF.
pub(super) fn has_name_of_part(path: &Path) -> bool {
    let kind = Path::new(path.file_stem().unwrap_or_default()).extension();
    kind.is_some_and(|it| it == "base" || it == "incr")
}

/// Lists the manifests in a directory. Skips one that Redis is still writing, and the hidden metadata file that macOS
/// adds to an archive.
fn manifests_in(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?.flatten().filter(|entry| {
        let name = entry.file_name();
        !name.as_bytes().starts_with(b"temp-") && !name.as_bytes().starts_with(b".")
    });
    Ok(entries
        .map(|entry| entry.path())
        .filter(|path| is_manifest(path))
        .collect())
}

/// The files of a directory or manifest, in the order of loading. `None`: the path is a file that stands alone.
pub(super) fn files_of(path: &Path) -> anyhow::Result<Option<Vec<PathBuf>>> {
    if path.is_dir() {
        return match manifests_in(path)?.as_slice() {
            [manifest] => read(manifest).map(Some),
            [] => bail!(
                "the directory has no AOF manifest; name an RDB file, an AOF or Redis's appendonlydir"
            ),
            _ => bail!("the directory has several AOF manifests; name one of them"),
        };
    }
    if is_manifest(path) {
        return read(path).map(Some);
    }
    let path = std::path::absolute(path)?;
    for manifest in manifests_in(path.parent().unwrap_or(&path)).unwrap_or_default() {
        ensure!(
            !read(&manifest).is_ok_and(|files| files.contains(&path)),
            "it is only a part of an AOF; import {} instead",
            manifest.display()
        );
    }
    Ok(None)
}

fn read(manifest: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let shown = manifest.display();
    let text = encoding::read_bytes(manifest).with_context(|| format!("cannot read {shown}"))?;
    let (mut base, mut increments, mut last) = (None, Vec::new(), 0);
    for (index, line) in encoding::lines(&text).enumerate() {
        if matches!(line.trim_ascii(), [] | [b'#', ..]) {
            continue;
        }
        match entry(line, manifest) {
            Some((path, _, b'b')) if base.is_none() => base = Some(path),
            Some((path, sequence, b'i')) if sequence > last => {
                increments.push(path);
                last = sequence;
            }
            // The base file has replaced it.
            Some((_, _, b'h')) => {}
            _ => bail!(
                "{shown}:{}: the line is malformed, repeated or out of order",
                index + 1
            ),
        }
    }
    let files: Vec<PathBuf> = base.into_iter().chain(increments).collect();
    ensure!(!files.is_empty(), "{shown} lists no file");
    Ok(files)
}

/// The path, the sequence number and the type of a file.
fn entry(line: &[u8], manifest: &Path) -> Option<(PathBuf, u64, u8)> {
    let words = split_words(line)?;
    let field = |wanted: &[u8]| {
        let mut pairs = words.as_chunks::<2>().0.iter();
        pairs.find_map(|[name, value]| name.eq_ignore_ascii_case(wanted).then_some(value))
    };
    let name = field(b"file").filter(|name| !name.contains(&b'/'))?;
    let sequence = str::from_utf8(field(b"seq")?).ok()?.parse().ok()?;
    Some((
        manifest.with_file_name(OsStr::from_bytes(name)),
        sequence,
        *field(b"type")?.first()?,
    ))
}
