# Radicale, DokuWiki and WordPress of Debian 12, in one image so that they share PHP and Apache.
FROM debian:bookworm-slim
ENV DEBIAN_FRONTEND=noninteractive
RUN printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d \
 && apt-get update \
 && apt-get install --yes --no-install-recommends apache2 libapache2-mod-php radicale dokuwiki wordpress mariadb-server \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /var/lib/mysql/*
