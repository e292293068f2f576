FROM debian:trixie-slim
RUN mkdir -p /etc/postgresql-common/createcluster.d /usr/share/man/man1 /usr/share/man/man7 \
 && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/none.conf \
 && printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends sqlite3 postgresql-17 mariadb-server \
    redis-server \
 && apt-get clean \
 && rm -rf /var/lib/apt/lists/* /var/lib/mysql /usr/share/doc /usr/share/man /usr/lib/postgresql/17/lib/bitcode
RUN perl -e 'print pack("H*", "@PROGRAM@")' > /usr/local/bin/database && chmod +x /usr/local/bin/database
ENV PATH=/usr/lib/postgresql/17/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
CMD ["database", "serve"]
