//! Compares texts with the files in which they are kept.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};

/// The lines that differ, without those that both texts have at their beginning and end.
pub fn difference(kept: &str, now: &str) -> String {
    let kept: Vec<&str> = kept.lines().collect();
    let now: Vec<&str> = now.lines().collect();

    let same = |pair: &(&&str, &&str)| pair.0 == pair.1;
    let begin = kept.iter().zip(&now).take_while(same).count();
    let end = kept[begin..].iter().rev().zip(now[begin..].iter().rev()).take_while(same).count();

    let removed = kept[begin..kept.len() - end].iter().map(|line| format!("-{line}\n"));
    let added = now[begin..now.len() - end].iter().map(|line| format!("+{line}\n"));
    format!("@@ line {} @@\n{}", begin + 1, removed.chain(added).collect::<String>())
}

/// Returns how the texts differ from their files. With `UPDATE_EXPECT` set, it writes the files instead.
pub fn compare(texts: &BTreeMap<PathBuf, String>) -> String {
    let mut differences = String::new();
    for (file, now) in texts {
        if env::var_os("UPDATE_EXPECT").is_some() {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, now).unwrap();
            continue;
        }

        let kept = fs::read_to_string(file).unwrap_or_default();
        if kept != *now {
            differences += &format!("{}\n{}\n", file.display(), difference(&kept, now));
        }
    }
    differences
}
