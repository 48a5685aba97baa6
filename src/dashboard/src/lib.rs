//! The files of the dashboard, which the build script generates from `ui/`. This crate must not
//! depend on how they are served.

/// Name and uncompressed bytes of each file, ordered by name. Every name but `index.html` contains
/// a hash of the content.
pub static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::FILES;

    #[test]
    fn index_refers_only_to_embedded_files() {
        let file =
            |wanted: &str| FILES.iter().find(|(name, _)| *name == wanted).map(|(_, bytes)| *bytes);
        let index = str::from_utf8(file("index.html").unwrap()).unwrap();
        let assets: Vec<&str> =
            index.split('"').filter_map(|value| value.strip_prefix("/ui/assets/")).collect();
        assert!(assets.iter().any(|name| name.ends_with(".js")), "{index}");
        assert!(
            assets.iter().all(|name| file(name).is_some_and(|bytes| !bytes.is_empty())),
            "{index}"
        );
    }
}
