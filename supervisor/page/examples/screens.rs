//! Writes every screen of the tests' stored states as HTML, so that the look can be changed without a home:
//! `cargo run -p thermidor-page --example screens -- DIR`, then open `DIR/index.html`.

#[path = "../tests/screens/states.rs"]
mod states;

use maud::html;
use std::fs;
use std::path::PathBuf;
use thermidor_model::page::PageRole;
use thermidor_page::screens::{ASSETS, Language};

const READERS: [(&str, Option<PageRole>, Language); 5] = [
    ("admin", Some(PageRole::Admin), Language::English),
    ("family", Some(PageRole::Family), Language::English),
    ("famille", Some(PageRole::Family), Language::French),
    ("familie", Some(PageRole::Family), Language::German),
    ("visitor", None, Language::English),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: screens DIR")?);
    fs::create_dir_all(&folder)?;
    for (path, _, text) in ASSETS {
        fs::write(folder.join(&path[1..]), text)?;
    }
    let mut files = Vec::new();
    for home in states::all() {
        for (reader, role, language) in READERS {
            for (path, page) in home.pages(role, language) {
                let screen =
                    if path == "/" { "home".to_owned() } else { path[1..].replace(['/', '?', '='], "-") };
                let file = format!("{}.{reader}.{screen}.html", home.name);
                // Without `data-lost` the script looks for no radiator.
                let page = page.replace(" data-lost", " data-stored");
                let beside = |page: String, (path, ..): &(&str, _, _)| {
                    page.replace(&format!("\"{path}?"), &format!("\".{path}?"))
                };
                fs::write(folder.join(&file), ASSETS.iter().fold(page, beside))?;
                files.push(file);
            }
        }
    }
    let index = html! { title { "Screens" } ul { @for file in &files { li { a href=(file) { (file) } } } } };
    fs::write(folder.join("index.html"), index.into_string())?;
    println!("{} screens: {}", files.len(), folder.join("index.html").display());
    Ok(())
}
