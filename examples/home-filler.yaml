# Useful work for every watt. Batch jobs come first, then each image of `filler:` in its turn.
# An image runs as an ordinary user, reaches the internet but not the LAN, and can write only to /tmp and to `data`.

home: maison

radiators:
  salon: { heats: room, power: 250, sensor: { file: /run/sensors/salon }, comfort: { target: 20 } }
  bureau: { heats: room, power: 120, sensor: { file: /run/sensors/bureau }, comfort: { target: 19 } }

services:
  jobs: { recipe: jobs, volumes: [ jobs ] }

volumes:
  jobs: { size: 100g, replicas: 2 }

filler:
  # A CI runner. It has no Docker, so the steps of a workflow run in its own container.
  - name: runner
    image: data.forgejo.org/forgejo/runner:12
    data: /data
    environment: { FORGE: "https://forge.example.org", TOKEN: "secret:runner-token" }
    command:
      - sh
      - -c
      - |
        cd /data
        [ -e .runner ] || forgejo-runner register --no-interactive --instance "$$FORGE" --token "$$TOKEN" --labels heat:host
        exec forgejo-runner daemon

  # Folding@home always has work, so nothing after it gets any while it runs.
  - name: folding
    image: foldingathome/fah-gpu:latest
    data: /fah
    command: [ --user=Anonymous, --team=0, --gpu=false, --power=full ]

  # A miner, from an image that you have built.
  - name: miner
    image: my/xmrig
    environment: { WALLET: "secret:wallet" }
    command: [ sh, -c, 'exec xmrig --url pool.example.org:443 --tls --user "$$WALLET"' ]
