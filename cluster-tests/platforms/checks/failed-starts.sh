# a command that is missing exits with 127, and one that is not executable with 126
is "$(skein run --rm --network none hello:1 missing 2>&1; echo $?)" $'*missing*\n127'
is "$(skein run --rm --network none hello:1 /etc/passwd 2>&1; echo $?)" $'*/etc/passwd*\n126'
