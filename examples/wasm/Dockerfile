FROM scratch
COPY runs.wasm /
ENTRYPOINT ["/runs.wasm"]
