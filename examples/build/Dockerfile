# Any image with BusyBox will do. hello:1 is the demo image, which needs no registry.
ARG BASE=hello:1

# This stage runs on the platform of the machine that builds, whatever the target platform is.
FROM --platform=$BUILDPLATFORM ${BASE} AS build
ARG VERSION=dev
COPY greeter.sh /work/
RUN sh -n /work/greeter.sh && \
    sed "s/@VERSION@/${VERSION}/" /work/greeter.sh > /work/index.cgi && \
    chmod 755 /work/index.cgi

# This stage has no RUN instruction, so building it for another platform needs no emulation.
FROM ${BASE}
COPY serve.sh /app/
COPY --from=build /work/index.cgi /app/www/cgi-bin/
USER 65534
CMD ["sh", "/app/serve.sh"]
