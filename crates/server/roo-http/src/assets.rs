//! The static files of the web console, embedded in the binary and served on the admin port.
//!
//! The files are written by hand and used as they are, so they need no build step. They only make
//! requests to the server that they come from.

/// A file of the console.
#[derive(Clone, Copy, Debug)]
pub(crate) struct File {
    /// The path relative to `/console/`. It's empty for `index.html`.
    pub name: &'static str,
    pub content_type: &'static str,
    pub bytes: &'static [u8],
}

impl File {
    /// The value of the `ETag` header, derived from the file's content.
    #[must_use]
    pub(crate) fn etag(&self) -> String {
        format!(
            "\"{:08x}-{:x}\"",
            crc32fast::hash(self.bytes),
            self.bytes.len()
        )
    }
}

/// Looks up a file by its path relative to `/console/`.
#[must_use]
pub(crate) fn find(path: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == path)
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

macro_rules! files {
    ($($name:literal $type:ident $file:literal,)*) => {
        /// All embedded files of the console.
        pub(crate) static FILES: &[File] = &[$(File {
            name: $name,
            content_type: $type,
            bytes: include_bytes!(concat!("../files/", $file)),
        }),*];
    };
}

files! {
    "" HTML "index.html",
    "acl.js" SCRIPT "acl.js",
    "app.js" SCRIPT "app.js",
    "backups.js" SCRIPT "backups.js",
    "change.js" SCRIPT "change.js",
    "chart.js" SCRIPT "chart.js",
    "clients.js" SCRIPT "clients.js",
    "data.js" SCRIPT "data.js",
    "dom.js" SCRIPT "dom.js",
    "ensemble.js" SCRIPT "ensemble.js",
    "events.js" SCRIPT "events.js",
    "history.js" SCRIPT "history.js",
    "hot.js" SCRIPT "hot.js",
    "i18n.js" SCRIPT "i18n.js",
    "icon.svg" SVG "icon.svg",
    "incidents.js" SCRIPT "incidents.js",
    "locks.js" SCRIPT "locks.js",
    "login.js" SCRIPT "login.js",
    "member.js" SCRIPT "member.js",
    "metrics.js" SCRIPT "metrics.js",
    "node.js" SCRIPT "node.js",
    "outline.js" SCRIPT "outline.js",
    "parts.js" SCRIPT "parts.js",
    "protobuf.js" SCRIPT "protobuf.js",
    "search.js" SCRIPT "search.js",
    "server.js" SCRIPT "server.js",
    "style.css" CSS "style.css",
    "theme.js" SCRIPT "theme.js",
    "tree.js" SCRIPT "tree.js",
    "words.js" SCRIPT "words.js",
    "zh-common.js" SCRIPT "zh-common.js",
    "zh-events.js" SCRIPT "zh-events.js",
    "zh-hot.js" SCRIPT "zh-hot.js",
    "zh-overview.js" SCRIPT "zh-overview.js",
    "zh-server.js" SCRIPT "zh-server.js",
    "zh-tree.js" SCRIPT "zh-tree.js",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_offered_and_loaded_early() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/files");
        let page = std::str::from_utf8(find("").unwrap().bytes).unwrap();
        for entry in std::fs::read_dir(directory).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name == "index.html" {
                continue;
            }
            assert!(find(&name).is_some(), "{name} isn't offered");
            assert!(
                page.contains(&format!("\"{name}\"")),
                "{name} isn't preloaded"
            );
        }
    }

    #[test]
    fn files_are_small_and_have_tags_of_their_own() {
        let size: usize = FILES.iter().map(|file| file.bytes.len()).sum();
        assert!(size < 300_000, "{size}");
        let mut tags: Vec<String> = FILES.iter().map(File::etag).collect();
        tags.sort();
        tags.dedup();
        assert_eq!(tags.len(), FILES.len());
    }
}
