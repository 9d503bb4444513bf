# a built image runs
mkdir context
printf 'FROM hello:1\nRUN echo built >/result\n' >context/Dockerfile
skein build --tag built:1 context
is "$(skein run --rm --network none built:1 cat /result)" built
