//! Which addresses belong to a site. YaCy's own filter drops the port, and takes a page's name for a folder.

use serde::{Deserialize, Serialize};

/// How a part of a login page's address may end, as in `wp-login.php` and `users/sign_in`.
const LOGIN_SUFFIXES: [&str; 7] = ["login", "logon", "signin", "sign_in", "sign-in", "auth", "oauth2"];

/// A folder with all below it, as in `example.org:8080/docs`: by HTTP or HTTPS, with or without `www.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CrawlScope(String);

fn without_query(url: &str) -> &str {
    url.split(['?', '#']).next().unwrap_or(url)
}

/// Decodes percent signs, and returns the text in lower case, since YaCy's filters ignore the case.
fn decoded(text: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(text).map(|byte| byte.to_ascii_lowercase()).collect()
}

/// A pattern that matches a letter in both cases.
fn in_any_case(letter: char) -> String {
    if letter.is_ascii_lowercase() {
        format!("[{letter}{}]", letter.to_ascii_uppercase())
    } else {
        letter.into()
    }
}

/// A pattern that matches the percent encoding of these bytes.
fn encoded(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("%{byte:02x}").chars().map(in_any_case).collect::<String>()).collect()
}

/// A pattern that matches a character, plain or encoded. YaCy keeps a link's spelling, so both may occur.
fn spellings(letter: char) -> String {
    if letter.is_ascii_alphanumeric() {
        return in_any_case(letter);
    }
    let escape = if letter.is_ascii() { "\\" } else { "" };
    format!("({escape}{letter}|{})", encoded(letter.to_string().as_bytes()))
}

impl CrawlScope {
    /// The scope in which the whole path of the address is the folder.
    pub fn below(url: &str) -> Self {
        let (scheme, rest) = without_query(url).split_once("://").unwrap_or_default();
        let mut parts = rest.split('/').filter(|part| !part.is_empty());
        let server = parts.next().unwrap_or_default().to_ascii_lowercase();
        let server = server.trim_end_matches(if scheme == "https" { ":443" } else { ":80" });
        let server = server.strip_prefix("www.").unwrap_or(server);
        Self(parts.fold(server.to_owned(), |path, part| path + "/" + part))
    }

    /// The scope in which what follows the last slash of the address is a page.
    pub fn around(url: &str) -> Self {
        let below = Self::below(url);
        match below.0.rsplit_once('/') {
            Some((folder, _)) if !without_query(url).ends_with('/') => Self(folder.to_owned()),
            _ => below,
        }
    }

    /// The scope as far as the address alone shows it; `None` if only the page can, as for `/docs` and
    /// `/wiki/Main_Page`.
    pub fn by_name(url: &str) -> Option<Self> {
        let is_page = [".html", ".htm", ".php"].into_iter().any(|end| without_query(url).ends_with(end));
        let around = Self::around(url);
        (is_page || around == Self::below(url)).then_some(around)
    }

    /// The scope as the page's links show it. An address is a page if it has links, and none of them leads below it.
    pub fn by_links(url: &str, links: &[String]) -> Self {
        let below = Self::below(url);
        let is_folder = links.is_empty() || links.iter().any(|link| below.contains(&Self::around(link)));
        if is_folder { below } else { Self::around(url) }
    }

    /// The scope of an address whose redirects end within it.
    pub fn despite_redirect(url: &str, target: &str) -> Option<Self> {
        let own = Self::by_name(url).filter(|own| own.contains(&Self::below(target)));
        own.or_else(|| Some(Self::below(url)).filter(|own| own.contains(&Self::around(target))))
    }

    /// Whether a redirect leads to the same site in another place, and not to a stranger or a login.
    pub fn may_move_to(&self, target: &Self) -> bool {
        let is_login = |scope: &Self| {
            let is_login_part =
                |part: &str| part == "sso" || LOGIN_SUFFIXES.iter().any(|end| part.ends_with(end));
            scope.0.to_ascii_lowercase().split(['/', '.', ';']).any(is_login_part)
        };
        self.has_in_domain(target) && (is_login(self) || !is_login(target))
    }

    /// Whether the other is on this host or a subdomain of it, at any port.
    pub fn has_in_domain(&self, other: &Self) -> bool {
        format!(".{}", other.host()).ends_with(&format!(".{}", self.host()))
    }

    pub fn contains(&self, other: &Self) -> bool {
        decoded(&format!("{}/", other.0)).starts_with(&decoded(&format!("{}/", self.0)))
    }

    pub fn host(&self) -> &str {
        let server = self.0.split('/').next().unwrap_or_default();
        match server.rsplit_once(':') {
            Some((host, _)) if !server.ends_with(']') => host,
            _ => server,
        }
    }

    /// A regular expression that means the same to Java, for the crawler, and to Lucene, for the index.
    pub fn pattern(&self) -> String {
        let mut parts = self.0.split('/');
        let server =
            parts.next().unwrap_or_default().replace('.', r"\.").replace('[', r"\[").replace(']', r"\]");
        let mut pattern = format!(r"https?:\/\/(www\.)?{server}");

        for part in parts {
            pattern.push_str(r"\/");
            for chunk in decoded(part).utf8_chunks() {
                pattern.extend(chunk.valid().chars().map(spellings));
                pattern.push_str(&encoded(chunk.invalid()));
            }
        }
        pattern + r"((\/|\?).*)?"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_the_folder_of_its_address() {
        for (url, folder) in [
            ("http://Port.lan:8080", "port.lan:8080"),
            ("https://www.a.org:443/docs/#/start", "a.org/docs"),
            ("http://a.org/docs/index.html", "a.org/docs"),
            ("http://a.org/doku.php?id=a/b", "a.org"),
        ] {
            assert_eq!(CrawlScope::by_name(url).unwrap().0, folder);
        }
    }

    #[test]
    fn links_tell_a_folder_from_a_page() {
        let url = "http://a.org/wiki/Café";
        let with = |link: &str| CrawlScope::by_links(url, &[format!("{url}?edit"), link.to_owned()]).0;
        assert_eq!(CrawlScope::by_name(url), None);
        assert_eq!(with("http://a.org/wiki/Cafés/menu"), "a.org/wiki");
        assert_eq!(with("https://a.org/wiki/Caf%c3%a9/menu"), "a.org/wiki/Café");
    }

    #[test]
    fn a_redirect_within_the_folder_does_not_narrow_it() {
        for (url, target, kept) in [
            ("http://a.org", "https://www.a.org/en/home", Some("a.org")),
            ("http://a.org/docs", "http://a.org/docs/en/", Some("a.org/docs")),
            ("http://a.org/docs/", "http://a.org/docs", Some("a.org/docs")),
            ("http://a.org/wiki/Page", "https://a.org/wiki/Page", None),
            ("http://a.org/old", "http://a.org/new/", None),
        ] {
            assert_eq!(CrawlScope::despite_redirect(url, target).map(|it| it.0).as_deref(), kept, "{url}");
        }
    }

    #[test]
    fn a_site_moves_neither_to_a_stranger_nor_to_a_login() {
        let site = CrawlScope::below("http://www.a.org/old");
        let may = |to: &str| site.may_move_to(&CrawlScope::below(&format!("https://{to}")));
        assert_eq!(["a.org/designing/", "a.org:81/authors", "en.a.org"].map(may), [true; 3]);
        assert_eq!(
            ["ba.org/old", "a.org.b.org", "sso.a.org", "a.org/wp-login.php?to=old"].map(may),
            [false; 4]
        );
    }

    #[test]
    fn an_ipv6_address_is_a_host() {
        for scope in ["http://[fd00::80]/a:b", "http://[fd00::80]:81"].map(CrawlScope::below) {
            assert_eq!(scope.host(), "[fd00::80]");
            assert!(scope.pattern().contains(r"\[fd00::80\]"));
        }
    }

    #[test]
    fn the_pattern_has_the_port_and_every_spelling() {
        assert_eq!(
            CrawlScope::below("http://a.org:81/C+/%C3%A9%E9/").pattern(),
            r"https?:\/\/(www\.)?a\.org:81\/[cC](\+|%2[bB])\/(é|%[cC]3%[aA]9)%[eE]9((\/|\?).*)?"
        );
    }
}
