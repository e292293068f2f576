# Debian's programs that stand in for the images of examples/apps/. lab/src/stand_ins.rs gives this image their names.
FROM debian:trixie-slim
RUN mkdir -p /etc/postgresql-common/createcluster.d /usr/share/man/man1 /usr/share/man/man7 \
 && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/none.conf \
 && printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      postgresql-17 redis-server nginx php8.4-fpm php8.4-pgsql php8.4-redis dnsmasq-base mosquitto mosquitto-clients python3 \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /usr/share/doc /usr/share/man /usr/share/locale /usr/lib/postgresql/17/lib/bitcode
RUN perl -e 'print pack("H*", "@PROGRAM@")' > /usr/local/bin/stand-in && chmod +x /usr/local/bin/stand-in && stand-in install
ENV PATH=/usr/lib/postgresql/17/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
