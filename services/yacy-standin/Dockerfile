# A STAND-IN for YaCy, for tests where no registry can be reached. It is not YaCy: standin.py lists
# what it imitates. It comes with the same files of settings and the same password.
FROM debian:trixie-slim
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends python3-minimal libpython3-stdlib \
 && rm -rf /var/lib/apt/lists/*
RUN groupadd -g 999 yacy && useradd -u 999 -g 999 -M -d /opt/yacy_search_server -s /usr/sbin/nologin yacy \
 && mkdir -p /opt/yacy_search_server/DATA && chown -R yacy:yacy /opt/yacy_search_server
COPY standin.py /opt/yacy_search_server/standin.py
COPY --chown=yacy:yacy yacy.init /opt/yacy_search_server/defaults/yacy.init
RUN chown yacy:yacy /opt/yacy_search_server/defaults \
 && echo 'exec /usr/bin/python3 /opt/yacy_search_server/standin.py' >/opt/yacy_search_server/startYACY.sh
USER yacy
EXPOSE 8090 8443
CMD ["/bin/sh", "/opt/yacy_search_server/startYACY.sh", "-f"]
