//! The steps of each app, with its own tools and interfaces.

/// The steps of one app. A step that is a `&str` is a shell script on a client, with the app at `$URL`. A list is
/// the arguments of `thermidor`.
pub struct Guide {
    pub app: &'static str,
    pub port: u16,
    /// More keys for home.yaml.
    pub keys: &'static str,
    /// The image without its tag.
    pub image: &'static str,
    /// One-off commands without which the app does not work.
    pub prepare: &'static [&'static [&'static str]],
    pub install: &'static str,
    /// Stores `$NOTE`, and fails unless the app confirms that.
    pub write: &'static str,
    /// Prints all notes, and fails on an error page.
    pub read: &'static str,
    pub settings_file: &'static str,
    pub show_setting: &'static str,
    /// A one-off command that prints the first note.
    pub export: &'static [&'static str],
    pub version: &'static [&'static str],
    /// What a new version needs, if anything.
    pub migrate: Option<&'static str>,
    pub destroy: &'static [&'static str],
    pub restore: &'static [&'static str],
}

pub const GUIDES: [Guide; 3] = [RADICALE, DOKUWIKI, WORDPRESS];

const RADICALE: Guide = Guide {
    app: "contacts",
    port: 5232,
    keys: "",
    image: "debian/radicale",
    prepare: &[&["run", "contacts", "htpasswd", "-bcm", "/etc/radicale/users", "anne", "warm"]],
    install: r#"curl -u anne:warm -X MKCOL $URL/anne/book --data '<create xmlns="DAV:"><set><prop><resourcetype>
        <collection/><addressbook xmlns="urn:ietf:params:xml:ns:carddav"/></resourcetype></prop></set></create>'"#,
    write: r"printf 'BEGIN:VCARD\nVERSION:3.0\nUID:%s\nFN:%s\nN:;;;;\nEND:VCARD\n' $NOTE $NOTE |
        curl -u anne:warm -X PUT -H 'Content-Type: text/vcard' --data-binary @- $URL/anne/book/$NOTE.vcf",
    read: "curl -u anne:warm $URL/anne/book/",
    settings_file: "config/config",
    show_setting: "curl --no-fail --include $URL/anne/",
    export: &["run", "contacts", "sh", "-c", "radicale --verify-storage && tar -c /var/lib/radicale"],
    version: &["exec", "contacts", "radicale", "--version"],
    migrate: None,
    destroy: &["exec", "contacts", "rm", "-r", "/var/lib/radicale/collections/collection-root/anne"],
    restore: &["restore", "contacts", "/var/lib/radicale/collections/collection-root/anne"],
};

const DOKUWIKI: Guide = Guide {
    app: "wiki",
    port: 8081,
    keys: "",
    image: "debian/dokuwiki",
    prepare: &[],
    install: "curl $URL/doku.php",
    write: "curl --include $URL/doku.php -d id=notes:$NOTE -d do=save -d wikitext=$NOTE -d prefix=. | grep '^HTTP.* 302'",
    read: r#"index=$(curl "$URL/doku.php?do=index&idx=notes")
        for page in $(echo "$index" | grep -o 'notes:[a-z0-9-]*' | sort -u); do
            curl "$URL/doku.php?do=export_raw&id=$page"
        done"#,
    settings_file: "local.php",
    show_setting: "curl $URL/doku.php",
    export: &[
        "run",
        "--user=www-data",
        "--workdir=/usr/share/dokuwiki",
        "wiki",
        "sh",
        "-c",
        "bin/indexer.php && bin/render.php < /var/lib/dokuwiki/data/pages/notes/first-note.txt",
    ],
    version: &["exec", "wiki", "cat", "/usr/share/dokuwiki/VERSION"],
    migrate: None,
    destroy: &["exec", "wiki", "rm", "-r", "/var/lib/dokuwiki/data/pages/notes"],
    restore: &["restore", "wiki", "/var/lib/dokuwiki/data/pages/notes"],
};

const CREATE_DATABASE: &str = r#"echo "FLUSH PRIVILEGES;
    CREATE DATABASE wordpress;
    GRANT ALL ON wordpress.* TO wordpress IDENTIFIED BY 'warm';" > /tmp/more.sql
    find /var/lib/mysql -mindepth 1 -delete
    mariadb-install-db --user=mysql --skip-test-db --skip-name-resolve --innodb-log-file-size=8M
    mariadbd --user=mysql --innodb-log-file-size=8M --bootstrap < /tmp/more.sql"#;

pub const WORDPRESS: Guide = Guide {
    app: "blog",
    port: 8080,
    keys: "environment: { MOTTO: 'secret:motto' }",
    image: "debian/wordpress",
    prepare: &[&["stop", "blog"], &["run", "blog/db", "sh", "-ec", CREATE_DATABASE], &["start", "blog"]],
    install: r#"curl "$URL/wp-admin/install.php?step=2" -d weblog_title=Blog -d user_name=anne -d admin_password=warm \
        -d admin_password2=warm -d admin_email=anne@example.org | grep -E 'Success!|Already Installed'"#,
    write: r#"curl $URL/xmlrpc.php --data "<methodCall><methodName>wp.newPost</methodName><params>
        <param><value>1</value></param><param><value>anne</value></param><param><value>warm</value></param>
        <param><value><struct><member><name>post_title</name><value>$NOTE</value></member>
        <member><name>post_status</name><value>publish</value></member></struct></value></param>
        </params></methodCall>" | grep '<params>'"#,
    read: r#"curl "$URL/?rest_route=/wp/v2/posts&per_page=100&_fields=title""#,
    settings_file: "config/config-default.php",
    show_setting: r#"curl "$URL/?rest_route=/&_fields=home""#,
    export: &["run", "blog/db", "mariadb-dump", "-hdb", "-uwordpress", "-pwarm", "wordpress", "wp_posts"],
    version: &[
        "exec",
        "blog/wordpress",
        "grep",
        "^.wp_version",
        "/usr/share/wordpress/wp-includes/version.php",
    ],
    migrate: Some(r#"curl "$URL/wp-admin/upgrade.php?step=1" | grep 'Update Complete'"#),
    destroy: &["exec", "blog/db", "mariadb", "-e", "DROP DATABASE wordpress"],
    restore: &["restore", "blog", "--yes"],
};
