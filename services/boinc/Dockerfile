# Volunteer computing: Debian's BOINC client, which runs only as long as Thermidor renews its lease.
FROM debian:trixie-slim

RUN groupadd -g 5010 volunteer && useradd -u 5010 -g 5010 -d /srv/boinc -M -s /usr/sbin/nologin volunteer

# Many projects' programs need libgomp.
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends boinc-client libgomp1 \
 && rm -rf /var/lib/apt/lists/*

COPY cc_config.xml global_prefs_override.xml /usr/share/thermidor/
COPY entrypoint /usr/local/bin/entrypoint
RUN chmod 0755 /usr/local/bin/entrypoint && mkdir -p /srv/boinc /etc/thermidor

USER 5010:5010
ENTRYPOINT ["/usr/local/bin/entrypoint"]
