services:
  vaultwarden:
    image: vaultwarden/server:latest
    container_name: vaultwarden
    restart: unless-stopped
    environment:
      DOMAIN: "https://vault.example.org"
      SIGNUPS_ALLOWED: "false"
      ADMIN_TOKEN: secret:vaultwarden/admin
    volumes:
      - vaultwarden:/data/
    ports:
      - "8000:80"

volumes:
  vaultwarden:
