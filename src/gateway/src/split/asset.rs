//! Recognizes assets: files whose path changes with their content, so that any release that has the
//! path has the same file.

use hyper::{Response, StatusCode};
use swell_pipeline_file::AssetGlobs;

use crate::protocol::media_type::MediaType;

/// Longer paths are never assets. This bounds the cost of matching.
const PATH_BYTES_MAX: usize = 512;

/// Directories in which Next.js, Nuxt and SvelteKit keep nothing but fingerprinted files.
const BUNDLER_DIRECTORIES: [&str; 3] = ["/_next/static/", "/_nuxt/", "/_app/immutable/"];

/// Length of the hashes of Vite, Rollup and esbuild.
const SHORT_HASH_BYTES: usize = 8;

/// The reason why a path counts as an asset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asset {
    /// It looks like a script or a style sheet with a hash.
    Code,
    /// It looks like a font or a wasm module with a hash.
    Binary,
    /// It matches the service's `assets`.
    Listed { may_be_html: bool },
}

impl Asset {
    /// Classifies a path without its query. `globs` replace the guess.
    pub fn at(path: &str, globs: Option<&AssetGlobs>) -> Option<Self> {
        if path.len() > PATH_BYTES_MAX {
            return None;
        }

        let (stem, extension) = path.rsplit_once('.').unwrap_or((path, ""));
        let asset = match globs {
            Some(globs) if globs.matches(path) => {
                let may_be_html =
                    matches!(extension, "" | "html" | "htm") || extension.contains('/');
                Self::Listed { may_be_html }
            }
            Some(_) => return None,
            None => Self::guess(stem, extension)?,
        };
        is_unambiguous(path).then_some(asset)
    }

    fn guess(stem: &str, extension: &str) -> Option<Self> {
        let asset = match extension {
            "js" | "mjs" | "css" => Self::Code,
            "woff2" | "woff" | "ttf" | "otf" | "eot" | "wasm" => Self::Binary,
            _ => return None,
        };
        has_hash(stem).then_some(asset)
    }

    /// Whether `response` shows that its release lacks the file. Single-page applications answer
    /// every unknown path with their start page.
    pub fn is_missed_by<B>(self, response: &Response<B>) -> bool {
        if !response.status().is_success() {
            return response.status() == StatusCode::NOT_FOUND;
        }
        self != Self::Listed { may_be_html: true } && MediaType::of(response.headers()).is_html()
    }

    /// Whether `response` is the file. A path that merely looks like a script may lead to an API.
    pub fn is_served_by<B>(self, response: &Response<B>) -> bool {
        let media_type = MediaType::of(response.headers());
        let has_fitting_type = match self {
            Self::Code => media_type.is_script_or_style(),
            Self::Binary => media_type.may_be_font_or_wasm(),
            Self::Listed { .. } => true,
        };

        matches!(response.status().as_u16(), 200 | 206 | 304)
            && (has_fitting_type || media_type.is_absent())
            && !self.is_missed_by(response)
    }
}

/// Whether every server reads the path as the gateway does. Otherwise `/assets/../admin` or
/// `/admin;3f9c1a.js` would reach a page that the new release has removed.
fn is_unambiguous(path: &str) -> bool {
    let is_special = |escape: &str| {
        let byte = escape.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok());
        byte.is_none_or(|byte| byte.is_ascii_control() || b"./\\;%?#".contains(&byte))
    };
    !path.contains([';', '\\'])
        && !path.split('/').any(|segment| segment == "..")
        && !path.split('%').skip(1).any(is_special)
}

/// Whether a path without its extension contains something like a hash.
fn has_hash(stem: &str) -> bool {
    stem.split(|c: char| !c.is_ascii_alphanumeric()).any(is_hash)
        || ends_in_short_hash(stem)
        || BUNDLER_DIRECTORIES.iter().any(|directory| stem.contains(directory))
}

fn is_hash(word: &str) -> bool {
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_hex && word.len() >= 6) || (digits >= 2 && word.len() >= SHORT_HASH_BYTES)
}

/// Recognizes `cart-B_x-kQza`. About one such hash in 500 looks like a word, so words count too in
/// Vite's own directory.
fn ends_in_short_hash(stem: &str) -> bool {
    let Some((name, hash)) = stem.as_bytes().split_last_chunk::<SHORT_HASH_BYTES>() else {
        return false;
    };
    let is_base64 = hash.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    let is_word = hash[1..].iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'-');
    matches!(name.last(), Some(b'-' | b'.')) && is_base64 && (!is_word || stem.contains("/assets/"))
}

#[cfg(test)]
mod tests {
    use swell_pipeline_file::ProxySettings;

    use super::*;

    #[test]
    fn files_of_common_bundlers_are_assets() {
        for path in [
            "/assets/app.3f9c1a.js",
            "/cart-B_x-kQza.css",
            "/assets/cart-qwhzkmpe.js",
            "/chunk-ZXQWKMPE.js",
            "/static/js/787.1f63e066.chunk.js",
            "/static/admin/css/base.523eb49842a7.css",
            "/_next/static/chunks/pages/%5B...slug%5D-a.js",
            "/_nuxt/DlAUqKzU.js",
            "/build/0a1b2c3d/inter.woff2",
        ] {
            assert!(Asset::at(path, None).is_some(), "{path}");
        }
    }

    #[test]
    fn pages_and_files_without_a_hash_are_not_assets() {
        for path in [
            "/",
            "/orders/3f9c1a77",
            "/invoices/3f9c1a77.pdf",
            "/assets/app.js",
            "/old-tracking.js",
            "/service-worker.js",
            "/jquery-3.7.1.min.js",
            "/bootstrap5.css",
            "/admin;3f9c1a.js",
            "/3f9c1a/../removed.js",
        ] {
            assert_eq!(Asset::at(path, None), None, "{path}");
        }
    }

    #[test]
    fn globs_replace_the_guess_and_cannot_be_escaped() {
        let assets = Some(vec!["/files/**".to_owned()]);
        let globs = ProxySettings { assets, ..ProxySettings::default() }.asset_globs();
        assert!(Asset::at("/files/a/logo.png", globs.as_ref()).is_some());

        for path in ["/app.3f9c1a.js", "/files/../a", "/files/%2E%2e/a", "/files/..%2fa"] {
            assert_eq!(Asset::at(path, globs.as_ref()), None, "{path}");
        }
    }
}
