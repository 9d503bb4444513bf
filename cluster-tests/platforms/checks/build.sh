# a built image runs
mkdir context
echo built >context/file
printf 'FROM hello:1\nRUN --mount=target=/source cp /source/file /result\n' >context/Dockerfile
skein build --tag built:1 context
is "$(skein run --rm --network none built:1 cat /result)" built
