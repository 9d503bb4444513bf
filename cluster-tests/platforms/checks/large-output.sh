# an attached client receives all of a large output, even if it reads late
bytes=$(skein run --rm --network none --log-driver none hello:1 head -c 20000000 /dev/zero | { sleep 2; wc -c; })
is "$bytes" 20000000
