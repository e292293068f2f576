# A site of one's own, built from the folder beside the file.
services:
  site:
    build:
      context: ./site
      args:
        HUGO: "0.140"
    ports:
      - target: 80
        published: 8081
        mode: host
    cpus: 0.5
    mem_limit: 128m
    restart: on-failure:3
    place: { only: [salon, bureau] }
