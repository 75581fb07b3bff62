//! The files of the page, which are part of the program.

macro_rules! files {
    ($($name:literal)*) => {
        [$(($name, include_str!(concat!("page/", $name)))),*]
    };
}

static FILES: &[(&str, &str)] = &files! {
    "console.css"
    "details.js"
    "dom.js"
    "feeds.js"
    "flow.js"
    "format.js"
    "graph.js"
    "index.html"
    "layers.js"
    "layout.js"
    "lists.js"
    "main.js"
    "route.js"
    "shards.js"
    "store.js"
    "theme.js"
    "tiles.js"
    "topology.css"
    "topology.js"
    "widgets.js"
};

/// Returns the content type and the content of the file at a URL's path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    let kind = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Some((kind, content))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_file_of_the_page_is_served() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/console/page");
        for file in std::fs::read_dir(folder).unwrap() {
            let path = format!("/{}", file.unwrap().file_name().display());
            assert!(super::find(&path).is_some(), "{path}");
        }
    }
}
