# The image that `cargo xtask dist` writes, for those who build with a container engine:
#   docker build --tag coffer:0.2.0 .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo xtask dist --image-root /image

FROM scratch
COPY --from=build /image/ /
ENV PATH=/usr/local/bin
USER 65532:65532
WORKDIR /home/nonroot
ENTRYPOINT ["/usr/local/bin/coffer"]
