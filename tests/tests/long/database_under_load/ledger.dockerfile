FROM debian:trixie-slim
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends sqlite3 \
 && rm -rf /var/lib/apt/lists/*
RUN perl -e 'print pack("H*", "@PROGRAM@")' > /usr/local/bin/ledger
CMD ["/bin/sh", "/usr/local/bin/ledger"]
