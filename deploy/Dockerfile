# drey as a container image. At the top of the repository:
#
#   docker build -t drey -f deploy/Dockerfile .
#   docker run --hostname drey -e DREY_INSECURE=true -p 127.0.0.1:9000:9000 -v drey:/data drey
#
# The second command starts a single node for this machine only. compose.yaml starts a cluster of
# three.

# The base image needs a C library, and a C++ library unless deploy/dist built the program. It needs
# no shell.
ARG BASE=gcr.io/distroless/cc-debian12:nonroot

FROM rust:1.100-bookworm AS build
WORKDIR /drey
COPY . .
# `drey --version` shows it: --build-arg DREY_COMMIT=$(git rev-parse --short=8 HEAD)
ARG DREY_COMMIT
RUN CARGO_PROFILE_DIST_STRIP=debuginfo cargo build --profile dist -p drey-server \
 && mkdir -p /image/root \
 && mkdir -m 700 /image/root/data \
 && cp target/dist/drey /image/ \
 && deploy/notices >/image/THIRD-PARTY-NOTICES

FROM ${BASE}
COPY --from=build /image/drey /usr/local/bin/drey
COPY --from=build /image/THIRD-PARTY-NOTICES /usr/share/doc/drey/
# A new volume takes its owner and its mode from /data. COPY keeps the mode only of what is inside
# the source.
COPY --from=build --chown=65532:65532 /image/root /
USER 65532:65532
VOLUME /data
EXPOSE 9000
# A published port does not reach the container's loopback, so the node listens on all addresses.
# That requires a cluster secret, or DREY_INSECURE.
ENV DREY_DATA_DIR=/data DREY_LISTEN=0.0.0.0:9000
HEALTHCHECK --interval=10s --start-period=30s CMD ["drey", "node"]
ENTRYPOINT ["drey"]
CMD ["start"]
