//! The built files of the web console, which a gateway serves. `npm run build` writes them.

/// Path, media type and content.
pub const FILES: [(&str, &str, &str); 5] = [
    ("/console/", "text/html; charset=utf-8", include_str!("dist/index.html")),
    ("/console/console.js", "text/javascript; charset=utf-8", include_str!("dist/console.js")),
    ("/console/console.css", "text/css; charset=utf-8", include_str!("dist/console.css")),
    ("/console/icon.svg", "image/svg+xml", include_str!("dist/icon.svg")),
    ("/console/licenses.txt", "text/plain; charset=utf-8", include_str!("dist/licenses.txt")),
];
