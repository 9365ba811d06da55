//! Checks that every relative link in every Markdown file leads to a file, and to a heading if it names one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

fn markdown_files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("is a directory") {
        let path = entry.expect("is readable").path();
        let is_foreign = ["target", "node_modules", ".git"]
            .iter()
            .any(|name| path.ends_with(name));
        if path.is_dir() && !is_foreign {
            markdown_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let (mut anchors, mut repeats) = (BTreeSet::new(), BTreeMap::new());
    let mut heading = String::new();
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(words) | Event::Code(words) => heading.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                let mut anchor = heading.to_lowercase().replace(' ', "-");
                anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let earlier = repeats.entry(anchor.clone()).or_insert(0);
                anchors.insert(match *earlier {
                    0 => anchor,
                    count => format!("{anchor}-{count}"),
                });
                *earlier += 1;
            }
            _ => {}
        }
    }
    anchors
}

/// Each relative link of a page, and whether its target exists.
fn links(page: &Path) -> Vec<(String, bool)> {
    let text = fs::read_to_string(page).expect("pages are UTF-8");
    let targets = Parser::new_ext(&text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url),
        _ => None,
    });
    let check = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = match file {
            "" => page.to_owned(),
            _ => page.with_file_name(file),
        };
        match anchor {
            "" => target.exists(),
            _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor)),
        }
    };
    targets
        .filter(|link| !link.contains("://"))
        .map(|link| (link.to_string(), check(&link)))
        .collect()
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut pages = Vec::new();
    markdown_files(Path::new(env!("CARGO_MANIFEST_DIR")), &mut pages);
    let (mut broken, mut checked) = (Vec::new(), 0);
    for page in pages {
        for (link, exists) in links(&page) {
            checked += 1;
            if !exists {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(checked > 100, "only {checked} links were found");
}

#[test]
fn broken_links_are_found() {
    let directory = tempfile::tempdir().expect("a directory");
    let (page, other) = (directory.path().join("a.md"), directory.path().join("b.md"));
    let headings = "# The `RING` command, 0.1\n## Twice\n## Twice\n```\n# Code\n```\n";
    fs::write(other, headings).expect("written");
    let text = "# Top\n[a](#top) [b](b.md#the-ring-command-01) [c](b.md#twice-1) [d](https://example.com)\n\n\
                | x |\n|---|\n| [e](c.md) [f](#bottom) [g](b.md#code) [h](b.md#twice-2) |\n";
    fs::write(&page, text).expect("written");
    let broken = links(&page).into_iter().filter(|(_, exists)| !exists);
    let broken: Vec<_> = broken.map(|(link, _)| link).collect();
    assert_eq!(broken, ["c.md", "#bottom", "b.md#code", "b.md#twice-2"]);
}
