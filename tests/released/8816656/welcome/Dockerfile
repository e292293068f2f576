FROM debian:bookworm-slim
COPY page /page
CMD ["sleep", "infinity"]
