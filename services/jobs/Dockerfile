# Batch jobs: Debian's Work Queue, and the kit that lets any image with a shell be one of its workers.
FROM debian:trixie-slim

RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      busybox-static coop-computing-tools python3-workqueue socat \
 && rm -rf /var/lib/apt/lists/*

# The programs bring their own loader and libraries, because a job's image may have others or none.
RUN mkdir -p /opt/kit/lib /srv/jobs /etc/thermidor \
 && cd /opt/kit \
 && cp -L /usr/bin/busybox /usr/bin/socat /usr/bin/work_queue_worker . \
 && ldd socat work_queue_worker | grep -o '/[^ ]*' | sort -u | xargs cp -L -t lib \
 && mv lib/ld-* loader
COPY worker.sh /opt/kit/worker
COPY task.sh /opt/kit/task
COPY jobs_server.py jobs_store.py jobs_manager.py /opt/jobs/
RUN chmod 0755 /opt/kit/worker /opt/kit/task && chmod 0644 /opt/jobs/*.py

EXPOSE 7747
ENTRYPOINT ["/usr/bin/python3", "-Bu", "/opt/jobs/jobs_server.py"]
