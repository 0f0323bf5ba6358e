//! The links, anchors and source paths in the manual exist, and so do the pages that code names.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const SOURCE_FOLDERS: [&str; 6] = ["console/", "protocol/", "raft/", "scripts/", "src/", "tests/"];

/// The project's own text files, with their content.
fn files() -> Vec<(PathBuf, String)> {
    let roots = SOURCE_FOLDERS.iter().chain(&["README.md", "SECURITY.md", "docs"]);
    let mut pending: Vec<_> = roots.map(|name| Path::new(ROOT).join(name)).collect();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        let name = path.file_name().unwrap().to_string_lossy();
        if name.starts_with('.') || matches!(&*name, "node_modules" | "target" | "vendor") {
            continue;
        }
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if let Ok(text) = fs::read_to_string(&path) {
            files.push((path, text));
        }
    }
    files
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn without_code_blocks(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// Whether GitHub gives a heading of `page` this anchor.
fn has_anchor(page: &str, anchor: &str) -> bool {
    without_code_blocks(page).lines().filter(|line| line.starts_with('#')).any(|heading| {
        let title = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).eq(anchor.chars())
    })
}

/// The relative links in `text`, the content of `page`, whose file or heading does not exist.
fn broken_links(page: &Path, text: &str) -> Vec<String> {
    let resolves = |link: &str| match link.split_once('#') {
        None => page.with_file_name(link).exists(),
        Some(("", anchor)) => has_anchor(text, anchor),
        Some((file, anchor)) => {
            fs::read_to_string(page.with_file_name(file)).is_ok_and(|target| has_anchor(&target, anchor))
        }
    };
    let prose = without_code_blocks(text);
    let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.contains("://") && !resolves(link)).map(str::to_owned).collect()
}

/// The words of `text` that could be paths.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c)).map(|word| word.trim_end_matches('.'))
}

#[test]
fn a_missing_file_or_heading_is_a_broken_link() {
    let text = "# `a=b`, C\n```\n# code\n```\n[](#ab-c) [](#code) [](gone.md) [](README.md#rookery) [](README.md#gone)";
    assert_eq!(broken_links(&Path::new(ROOT).join("page.md"), text), ["#code", "gone.md", "README.md#gone"]);
}

#[test]
fn links_and_paths_resolve_and_the_index_lists_every_page() {
    let root = Path::new(ROOT);
    let index = fs::read_to_string(root.join("docs/README.md")).unwrap();
    let mut problems = Vec::new();
    for (file, text) in files() {
        let mut missing = if is_page(&file) { broken_links(&file, &text) } else { Vec::new() };
        let mut named = Vec::new();
        // Tests also name the pages of earlier releases.
        if !file.starts_with(root.join("tests/it/released")) {
            named.extend(paths(&text).filter(|path| path.starts_with("docs/") && is_page(Path::new(path))));
        }
        if let Ok(page) = file.strip_prefix(root.join("docs"))
            && is_page(page)
        {
            named.extend(paths(&text).filter(|path| SOURCE_FOLDERS.iter().any(|folder| path.starts_with(folder))));
            if text != index && !index.contains(&format!("]({})", page.display())) {
                missing.push("its entry in the index".to_owned());
            }
        }
        missing.extend(named.into_iter().filter(|path| !root.join(path).exists()).map(str::to_owned));
        problems.extend(missing.iter().map(|what| format!("{}: {what} does not exist", file.display())));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
