# containers are confined by AppArmor
is "$(skein run --rm --network none hello:1 cat /proc/self/attr/current)" '*-default (enforce)'
