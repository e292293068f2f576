#!/bin/bash
# Writes the images that lent-jobs.sh needs to standard output. It runs on a machine of the lab.
set -euo pipefail
mapfile -t jobs < <(docker images --format '{{.Repository}}:{{.Tag}}' thermidor/jobs)
docker save debian:trixie-slim "${jobs[@]}"
