# A test service that appends each received line to its volume, fsyncs, then answers. An acknowledged line must never be
# lost. It is written in Perl, which is in Debian's smallest base image.
FROM debian:trixie-slim
RUN perl -e 'print pack("H*", "@PROGRAM@")' > /usr/local/bin/record
EXPOSE 7000
CMD ["/usr/bin/perl", "/usr/local/bin/record"]
