services:
  ntfy:
    image: binwiederhier/ntfy
    container_name: ntfy
    command:
      - serve
    environment:
      - TZ=UTC
      - NTFY_BASE_URL=https://ntfy.example.org
      - NTFY_CACHE_FILE=/var/lib/ntfy/cache.db
    user: 1000:1000
    volumes:
      - ntfy:/var/lib/ntfy
    ports:
      - 8090:80
    healthcheck:
      test: ["CMD-SHELL", "wget -q --tries=1 http://localhost:80/v1/health -O - | grep -Eo '\"healthy\"\\s*:\\s*true' || exit 1"]
      interval: 60s
      timeout: 10s
      retries: 3
      start_period: 40s
    restart: unless-stopped
    init: true

volumes:
  ntfy: { size: 1g }
