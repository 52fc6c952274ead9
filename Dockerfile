# docker build -t localhost/millrace:0.3.0 .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
ARG MILLRACE_COMMIT
ARG PACKAGE_OPTIONS
RUN rustup component add llvm-tools && scripts/package rootfs $PACKAGE_OPTIONS --out /out

# `scripts/package image` runs this stage too.
FROM scratch
LABEL org.opencontainers.image.title="Millrace" org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /out/rootfs/ /
COPY --from=build --chown=10001:10001 /out/rootfs/var/empty/ /var/lib/millrace/
USER 10001:10001
# The default data directory is millrace-data in here. A variable for it would override log.dirs in a settings file.
WORKDIR /var/lib/millrace
VOLUME /var/lib/millrace
EXPOSE 9092 5672 15672 1883
ENTRYPOINT ["/usr/bin/millrace"]
CMD ["serve"]
