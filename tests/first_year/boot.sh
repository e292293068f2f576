#!/bin/bash
# Runs at each start of a machine. The first time, it makes it one that has Compose and the images.
set -euo pipefail
if [ ! -e /etc/dropbear/key ]; then
  sed -i "s/10.0.2.15/$ADDRESS/" /etc/systemd/network/lan.network
  systemctl restart systemd-networkd
  # No name server listens there, so each lookup fails at once.
  echo 'nameserver 10.0.2.2' >/etc/resolv.conf
  systemctl stop docker.socket docker
  echo '/dev/vdc /var/lib/docker ext4 defaults 0 0' >>/etc/fstab
  mount --mkdir /var/lib/docker
  mkdir -p /etc/docker
  echo '{ "insecure-registries": [ "10.0.2.2:5000" ] }' >/etc/docker/daemon.json
  systemctl start docker
  mkdir -p /usr/local/lib/docker/cli-plugins /etc/dropbear
  ln -s /media/docker-compose /usr/local/lib/docker/cli-plugins/
  echo 'quiet 1; Binary::apt::DPkg::Progress-Fancy false;' >/etc/apt/apt.conf.d/plain-output
  # Only the test is in this network.
  passwd --delete root
  dropbearkey -t ed25519 -f /etc/dropbear/key
  sync --file-system /
fi
journalctl --follow --boot --no-tail --identifier thermidor &
exec dropbear -F -B -r /etc/dropbear/key
