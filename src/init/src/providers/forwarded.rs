//! Finds the calls that a front end's server for development forwards to an API, and lets nginx
//! forward them in its place.

use crate::{
    project::Project,
    text::{captures, matches, regex, shell},
};

/// A whole `setupProxy.js` with one route. Any further option could limit who gets through.
const ONE_ROUTE: &str = concat!(
    r#"\A(?:const|var)[{}\w]+=require\('http-proxy-middleware'\);?"#,
    r"module\.exports=(?:function\(app\)|\(?app\)?=>)\{app\.use\('(?<prefix>(?:/[\w-]+)+)',\w+\(\{",
    r"target:'(?<target>http://[\w-]+(?::\d+)?)/?'(?:,changeOrigin:true)?",
    r"(?:,pathRewrite:\{'\^(?<removed>[\w/-]+)':'',?\})?,?\}\),?\);?\};?\z",
);

/// Whether the server for development in `context` forwards any calls.
pub fn exist(context: &Project<'_>) -> bool {
    let settings = context.code(r"^(package\.json|vite\.config\.\w+|src/setupProxy\.js)$");
    matches(r#"\bproxy"?:|ProxyMiddleware|http-proxy"#, &settings)
}

/// The command with which the last stage of `dockerfile` forwards the same calls. None unless they
/// are understood, and that stage is nginx with its default settings.
pub fn command(context: &Project<'_>, dockerfile: &str) -> Option<Vec<String>> {
    let base = captures(r"(?i)^FROM +(\S+)", dockerfile).pop()?;
    let is_plain = matches(r"\Anginx(:|\z)", &base)
        && dockerfile.contains("/usr/share/nginx/html")
        && !dockerfile.contains("/etc/nginx");
    if !is_plain {
        return None;
    }
    let code = context.code(r"^src/setupProxy\.js$").replace('"', "'");
    let code = code.replace(char::is_whitespace, "");
    let route = regex(ONE_ROUTE).captures(&code)?;
    let prefix = &route["prefix"];
    let rewrite = match route.name("removed") {
        None => String::new(),
        Some(removed) if removed.as_str() == prefix => {
            format!("rewrite ^{prefix}/?(.*) /$1 break; ")
        }
        Some(_) => return None,
    };
    Some(shell(&format!(
        "cat >/etc/nginx/conf.d/default.conf <<'END'\n\
         server {{\n  listen 80;\n  root /usr/share/nginx/html;\n  client_max_body_size 0;\n  \
         location / {{ try_files $uri /index.html; }}\n  \
         location ~ ^{prefix}(/|$) {{ {rewrite}proxy_pass {}; proxy_http_version 1.1; }}\n}}\n\
         END\nexec nginx -g 'daemon off;'\n",
        &route["target"]
    )))
}
