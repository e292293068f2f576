# The same apps in the versions of Debian 13.
FROM thermidor/real-apps:12
RUN sed -i s/bookworm/trixie/ /etc/apt/sources.list \
 && apt-get update \
 && apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-confnew radicale dokuwiki wordpress \
 && apt-get clean && rm -rf /var/lib/apt/lists/*
